{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "millstream.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "millstream.selector" . }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {{ include "millstream.selector" . }}}
    - from:
        - podSelector: {matchLabels: {{ include "millstream.projectSelector" . }}}
      ports: [{port: 9080}, {port: 9092}]
    - from: {{ toJson .Values.networkPolicy.clients }}
      ports: [{port: 9080}, {port: 9092}, {port: 9094}, {port: 5432}{{ if .Values.live }}, {port: 9082}{{ end }}]
    - from: {{ toJson .Values.networkPolicy.metrics }}
      ports: [{port: 9081}]
{{- end }}
