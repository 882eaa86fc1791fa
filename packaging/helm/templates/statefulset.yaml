{{- $name := .Release.Name }}
{{- if gt (len $name) 52 }}
{{- fail "the release's name has over 52 characters, so Kubernetes would create no pods" }}
{{- end }}
{{- $secret := .Values.secret | default $name }}
{{- $domain := include "millstream.domain" . }}
{{- $rack := ternary "" .Values.rack .Values.sharedMachines }}
{{- /* Only the first three nodes are listed, so that adding more restarts none. */}}
{{- $seeds := list }}
{{- range until (int (min 3 .Values.replicas)) }}
{{- $seeds = append $seeds (printf "%s-%d.%s:9093" $name . $domain) }}
{{- end }}
{{- $listeners := "SASL_SSL://0.0.0.0:9092" }}
{{- $advertised := printf "SASL_SSL://$(POD).%s:9092" $domain }}
{{- with .Values.external }}
{{- if or .nodePort .loadBalancer }}
{{- $listeners = print $listeners ",EXTERNAL://0.0.0.0:9094" }}
{{- /* The pod's index is the last digit of its node port. */}}
{{- $nodePort := printf "%s:%d$(POD_INDEX)" .nodePort (div .firstPort 10) }}
{{- $advertised = print $advertised ",EXTERNAL://" (empty .nodePort | ternary (printf "$(POD).%s:9092" .loadBalancer) $nodePort) }}
{{- end }}
{{- end }}
{{- $own := dict
  "data.dir" "/data/node"
  "cluster.join" (join "," $seeds)
  "cluster.listener" "0.0.0.0:9093"
  "cluster.advertised.listener" (printf "$(POD).%s:9093" $domain)
  "listeners" $listeners
  "advertised.listeners" $advertised
  "listener.security.protocol.map" "SASL_SSL:SASL_SSL,EXTERNAL:SASL_SSL"
  "http.listener" "0.0.0.0:9080"
  "http.probe.listener" "0.0.0.0:9081"
  "postgres.listener" "0.0.0.0:5432"
  "ssl.keystore.location" "/etc/millstream/tls"
  "sasl.users.file" "/etc/millstream/login/users" }}
{{- if .Values.live }}
{{- $_ := set $own "live.listener" "0.0.0.0:9082" }}
{{- end }}
{{- if eq $rack "machine" }}
{{- $_ := set $own "broker.rack" "$(MACHINE)" }}
{{- end }}
{{- $options := dict }}
{{- include "millstream.flatten" (dict "options" .Values.options "prefix" "" "into" $options) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "millstream.labels" . }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready without a majority. Updates still restart one node after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "millstream.selector" . }}
  template:
    metadata:
      labels: {{ merge (include "millstream.labels" . | fromJson) .Values.podLabels | toJson }}
      annotations: {{ merge (dict) .Values.podAnnotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9081") | toJson }}
    spec:
      {{- include "millstream.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 120
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          {{- if .Values.sharedMachines }}
          whenUnsatisfiable: ScheduleAnyway
          {{- else }}
          whenUnsatisfiable: DoNotSchedule
          # While fewer than three machines accept pods, as during a drain, each gets at most one.
          minDomains: 3
          {{- end }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ include "millstream.selector" . }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ include "millstream.selector" . }}
      {{- if eq $rack "zone" }}
      # Only this container has a token for Kubernetes. The image has OpenSSL, but no client for HTTP.
      initContainers:
        - name: zone
          {{- include "millstream.container" . | nindent 10 }}
          command: [tini, -g, --, sh, -ec]
          args:
            - |
              printf 'GET /api/v1/nodes/%s HTTP/1.0\r\nAuthorization: Bearer %s\r\n\r\n' "$MACHINE" "$(cat /api/token)" |
                timeout 60 openssl s_client -quiet -verify_quiet -verify_return_error -CAfile /api/ca.crt \
                  -verify_ip "$KUBERNETES_SERVICE_HOST" -host "$KUBERNETES_SERVICE_HOST" -port "$KUBERNETES_SERVICE_PORT" >/tmp/machine || true
              sed -n 's|.*"topology.kubernetes.io/zone": *\("[^"]*"\).*|"broker.rack" = \1|p' /tmp/machine >/tmp/rack.toml
              [ -s /tmp/rack.toml ] || { echo "found no label topology.kubernetes.io/zone on $MACHINE: $(head -1 /tmp/machine)"; exit 1; }
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: api, mountPath: /api}
            - {name: tmp, mountPath: /tmp}
      {{- end }}
      containers:
        - name: millstream
          {{- include "millstream.container" . | nindent 10 }}
          args:
            - serve
            - --log-format={{ .Values.logFormat }}
            {{- if eq $rack "zone" }}
            - --config=/tmp/rack.toml
            {{- end }}
            {{- /* A node refuses a misspelled flag, but not a misspelled variable. */}}
            {{- range $option, $value := $options }}
            - {{ printf "--set=%s=%s" $option $value | quote }}
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: MILLSTREAM_CLUSTER_JOIN_TOKEN, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: join-token}}}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
            # Commands in the container need no flags: these variables are their login, and the options for `doctor`.
            - {name: MILLSTREAM_HTTP, value: "{{ include "millstream.scheme" . }}://$(POD).{{ $domain }}:9080"}
            - {name: MILLSTREAM_CA_FILE, value: /etc/millstream/tls/ca.crt}
            - {name: MILLSTREAM_LOGIN_FILE, value: /etc/millstream/login/users}
            {{- range $option, $value := merge (dict) $options $own }}
            - {name: {{ include "millstream.variable" $option | quote }}, value: {{ quote $value }}}
            {{- end }}
          envFrom: {{ toJson .Values.envFrom }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9093}
            - {name: https, containerPort: 9080}
            - {name: metrics, containerPort: 9081}
            - {name: postgres, containerPort: 5432}
            {{- if .Values.live }}
            - {name: live, containerPort: 9082}
            {{- end }}
          # Allows an hour for the other nodes to start and for the recovery of large logs.
          startupProbe:
            httpGet: {path: /healthz, port: 9081}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: 9081}
            timeoutSeconds: 5
            failureThreshold: 6
          # After a start, a node is ready once it is in sync. It stays ready while it can serve.
          readinessProbe:
            httpGet: {path: /readyz, port: 9081}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: tls, mountPath: /etc/millstream/tls}
            - {name: login, mountPath: /etc/millstream/login}
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: tls
          secret: {secretName: {{ .Values.tlsSecret | default (print $name "-tls") }}, defaultMode: 0440}
        - name: login
          secret: {secretName: {{ $secret }}, defaultMode: 0440}
        {{- if eq $rack "zone" }}
        - name: api
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
