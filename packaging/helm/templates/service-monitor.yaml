{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ merge (include "millstream.labels" . | fromJson) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels: {{ include "millstream.selector" . }}
  # Only the service of the nodes has this port.
  endpoints:
    - {port: metrics, interval: {{ .Values.serviceMonitor.interval }}}
{{- end }}
