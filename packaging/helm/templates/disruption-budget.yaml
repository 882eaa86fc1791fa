apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "millstream.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "millstream.selector" . }}
