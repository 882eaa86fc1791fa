{{- define "millstream.labels" -}}
{app.kubernetes.io/name: millstream, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}
