{{- $external := .Values.external }}
{{- if and $external.nodePort $external.loadBalancer }}
{{- fail "external: set either nodePort or loadBalancer" }}
{{- end }}
{{- if and $external.nodePort (gt (int .Values.replicas) 10) }}
{{- fail "external.nodePort has ports for 10 replicas; use external.loadBalancer" }}
{{- end }}
{{- if or $external.nodePort $external.loadBalancer }}
{{- $hostname := "external-dns.alpha.kubernetes.io/hostname" }}
# The first address for clients outside Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-external
  labels: {{ include "millstream.labels" . }}
  annotations: {{ merge (ternary (dict) (dict $hostname $external.loadBalancer) (empty $external.loadBalancer)) $external.annotations | toJson }}
spec:
  type: {{ empty $external.nodePort | ternary "LoadBalancer" "NodePort" }}
  selector: {{ include "millstream.selector" . }}
  ports:
    - {name: kafka, port: 9092, targetPort: 9094{{ if $external.nodePort }}, nodePort: {{ add $external.firstPort 10 }}{{ end }}}
    - {name: https, port: 9080{{ if $external.nodePort }}, nodePort: {{ add $external.firstPort 11 }}{{ end }}}
    - {name: postgres, port: 5432{{ if $external.nodePort }}, nodePort: {{ add $external.firstPort 12 }}{{ end }}}
{{- range $index := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" $.Release.Name $index }}
---
# Kafka's clients connect to each node by its own address.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  labels: {{ include "millstream.labels" $ }}
  annotations: {{ merge (ternary (dict) (dict $hostname (print $pod "." $external.loadBalancer)) (empty $external.loadBalancer)) $external.annotations | toJson }}
spec:
  type: {{ empty $external.nodePort | ternary "LoadBalancer" "NodePort" }}
  # A node leads partitions before it is ready, and while it hands them over.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $pod }}}
  ports:
    - {name: kafka, port: 9092, targetPort: 9094{{ if $external.nodePort }}, nodePort: {{ add $external.firstPort $index }}{{ end }}}
{{- end }}
{{- end }}
