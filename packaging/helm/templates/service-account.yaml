{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "millstream.serviceAccount" . | quote }}
  labels: {{ include "millstream.labels" . }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- end }}
{{- if and (eq .Values.rack "zone") (not .Values.sharedMachines) }}
{{- $role := printf "%s.%s.zone" .Release.Name .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{ include "millstream.labels" . }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{ include "millstream.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "millstream.serviceAccount" . | quote }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
