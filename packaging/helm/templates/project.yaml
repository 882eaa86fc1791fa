{{- if .Values.project.configMap }}
{{- $labels := merge (include "millstream.projectSelector" . | fromJson) .Values.labels }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-project
  labels: {{ toJson $labels }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    # Helm prints the plan that has failed.
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ merge (dict) $labels .Values.podLabels | toJson }}
    spec:
      {{- include "millstream.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "millstream.container" . | nindent 10 }}
          command: [tini, -g, --, sh, -ec]
          args:
            - |
              millstream cluster status --wait 1 >/dev/null
              # New topics should have all nodes. A topic with one replica would never end this wait.
              millstream cluster status --wait {{ .Values.replicas }} --timeout 60 >/dev/null || true
              exec millstream apply --project /project --no-wait "$@"
            - apply
            {{- with .Values.project.vars }}
            - {{ print "--vars=/project/" . | quote }}
            {{- end }}
          env:
            # The nodes' own names are the only ones that every certificate has.
            {{- $urls := list }}
            {{- range until (int (min 3 .Values.replicas)) }}
            {{- $urls = append $urls (printf "%s://%s-%d.%s:9080" (include "millstream.scheme" $) $.Release.Name . (include "millstream.domain" $)) }}
            {{- end }}
            - {name: MILLSTREAM_HTTP, value: {{ join "," $urls | quote }}}
            - {name: MILLSTREAM_CA_FILE, value: /etc/millstream/tls/ca.crt}
            - {name: MILLSTREAM_LOGIN_FILE, value: /etc/millstream/login/users}
          resources: {{ toJson .Values.project.resources }}
          volumeMounts:
            - {name: project, mountPath: /project}
            - {name: tmp, mountPath: /tmp}
            - {name: tls, mountPath: /etc/millstream/tls}
            - {name: login, mountPath: /etc/millstream/login}
      volumes:
        - {name: project, configMap: {name: {{ quote .Values.project.configMap }}}}
        - {name: tmp, emptyDir: {}}
        - name: tls
          secret: {secretName: {{ .Values.tlsSecret | default (print .Release.Name "-tls") }}, items: [{key: ca.crt, path: ca.crt}]}
        - name: login
          secret: {secretName: {{ .Values.secret | default .Release.Name }}, items: [{key: users, path: users}], defaultMode: 0440}
{{- end }}
