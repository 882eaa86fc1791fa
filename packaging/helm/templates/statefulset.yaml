{{- $name := .Release.Name }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $domain := printf "%s-nodes.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
{{- /* Only the first three nodes are listed, so that adding more restarts none. */}}
{{- $seeds := list }}
{{- range until (int (min 3 .Values.replicas)) }}
{{- $seeds = append $seeds (printf "%s-%d.%s:9093" $name . $domain) }}
{{- end }}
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
    matchLabels: {{ include "millstream.labels" . }}
  template:
    metadata:
      labels: {{ include "millstream.labels" . }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9081"
    spec:
      # A node would read variables such as MILLSTREAM_PORT as options.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      serviceAccountName: {{ .Values.serviceAccountName }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: {{ eq . "kubernetes.io/hostname" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ include "millstream.labels" $ }}
        {{- end }}
      containers:
        - name: millstream
          image: {{ required "image is empty; build the Dockerfile, push the image, and add --set image=NAME" .Values.image | quote }}
          args:
            - serve
            - --data-dir=/data/node
            - --join={{ join "," $seeds }}
            - --set=cluster.listener=0.0.0.0:9093
            - --set=cluster.advertised.listener=$(POD).{{ $domain }}:9093
            - --set=listeners=SASL_SSL://0.0.0.0:9092
            - --set=advertised.listeners=SASL_SSL://$(POD).{{ $domain }}:9092
            - --set=http.listener=0.0.0.0:9080
            - --set=http.hosts={{ $name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ .Values.clusterDomain }}
            - --set=http.probe.listener=0.0.0.0:9081
            - --set=postgres.listener=0.0.0.0:5432
            - --set=ssl.keystore.location=/etc/millstream/node.pem
            - --set=sasl.users.file=/etc/millstream/users
            {{- range $option, $value := .Values.options }}
            - {{ printf "--set=%s=%v" $option $value | quote }}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: MILLSTREAM_CLUSTER_JOIN_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ .Values.secret | default $name }}, key: join-token}
          envFrom: {{ toJson .Values.envFrom }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9093}
            - {name: https, containerPort: 9080}
            - {name: metrics, containerPort: 9081}
            - {name: postgres, containerPort: 5432}
          # Allows an hour for the other nodes to start and for the recovery of large logs.
          startupProbe:
            httpGet: {path: /healthz, port: 9081}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /healthz, port: 9081}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: 9081}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /etc/millstream, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: {{ .Values.secret | default $name }}, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
