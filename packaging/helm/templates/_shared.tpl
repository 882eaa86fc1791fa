{{- /* Selects the pods of the nodes. Kubernetes allows no change of these labels. */}}
{{- define "millstream.selector" -}}
{{ dict "app.kubernetes.io/name" "millstream" "app.kubernetes.io/instance" .Release.Name | toJson }}
{{- end }}

{{- define "millstream.labels" -}}
{{ merge (include "millstream.selector" . | fromJson) .Values.labels | toJson }}
{{- end }}

{{- /* The labels of the project's job, which the selector of the nodes must not match. */}}
{{- define "millstream.projectSelector" -}}
{{ dict "app.kubernetes.io/name" "millstream-project" "app.kubernetes.io/instance" .Release.Name | toJson }}
{{- end }}

{{- /* A node's name is POD.DOMAIN. */}}
{{- define "millstream.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "millstream.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary .Release.Name "default" .Values.serviceAccount.create) }}
{{- end }}

{{- /* The fields that the pods of the nodes and of the project's job share. */}}
{{- define "millstream.pod" -}}
# A node would read variables such as MILLSTREAM_PORT as options.
enableServiceLinks: false
automountServiceAccountToken: false
serviceAccountName: {{ include "millstream.serviceAccount" . | quote }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
priorityClassName: {{ quote .Values.priorityClassName }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- end }}

{{- define "millstream.container" -}}
image: {{ required "image is empty; build the Dockerfile, push the image, and add --set image=NAME" .Values.image | quote }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}

{{- /* An empty keystore turns off TLS for HTTP, for example behind an Ingress. */}}
{{- define "millstream.scheme" }}
{{- $options := dict }}
{{- include "millstream.flatten" (dict "options" .Values.options "prefix" "" "into" $options) }}
{{- dig "listener.name.http.ssl.keystore.location" "secret" $options | empty | ternary "http" "https" }}
{{- end }}

{{- /* The variable of an option. */}}
{{- define "millstream.variable" -}}
MILLSTREAM_{{ . | upper | replace "." "_" }}
{{- end }}

{{- /* Turns the tree `options` into a flat map of texts in `into`. `--set options.a.b=1` gives such a tree. */}}
{{- define "millstream.flatten" }}
{{- range $key, $value := .options }}
{{- $name := print $.prefix $key }}
{{- if kindIs "map" $value }}
{{- include "millstream.flatten" (dict "options" $value "prefix" (print $name ".") "into" $.into) }}
{{- else if kindIs "invalid" $value }}
{{- else if hasKey $.into $name }}
{{- fail (printf "options: %s is set twice, as one key and as nested keys; to replace the one key, use --set 'options.%s=VALUE'" $name (replace "." "\\." $name)) }}
{{- else if has $name (list "cluster.join.token" "oidc.client.secret" "sasl.users" "tier.store.access.key.id" "tier.store.options" "tier.store.secret.access.key") }}
{{- fail (printf "options: %s is secret, and everyone who sees the pods could read it; put %s into a Secret, and name that in envFrom" $name (include "millstream.variable" $name)) }}
{{- else if and (eq $name "postgres.listener") (kindIs "bool" $value) (not $value) }}
{{- /* Helm reads `off` as false. */}}
{{- $_ := set $.into $name "off" }}
{{- else if kindIs "float64" $value }}
{{- /* Helm reads each number of a file as a float. Only toJson prints it without an exponent. */}}
{{- if ge $value 9007199254740992.0 }}
{{- fail (printf "options: Helm would round the value of %s; put it in quotes" $name) }}
{{- end }}
{{- $_ := set $.into $name (toJson $value) }}
{{- else }}
{{- $_ := set $.into $name (toString $value) }}
{{- end }}
{{- end }}
{{- end }}
