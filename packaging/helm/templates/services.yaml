# Gives each node its name. Nodes are not ready before they have found each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{ include "millstream.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "millstream.selector" . }}
  ports:
    - {name: cluster, port: 9093}
    - {name: metrics, port: 9081}
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "millstream.labels" . }}
  annotations: {{ toJson .Values.serviceAnnotations }}
spec:
  selector: {{ include "millstream.selector" . }}
  ports:
    - {name: kafka, port: 9092}
    - {name: https, port: 9080}
    - {name: postgres, port: 5432}
    {{- if .Values.live }}
    - {name: live, port: 9082}
    {{- end }}
