# Prometheus alert rules for Millstream. Thresholds are starting points: adapt lag and latency to your load.
groups:
  - name: millstream
    rules:
      - alert: MillstreamDown
        expr: up{job="millstream"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus cannot read /metrics. Look at the process and its log."
      - alert: MillstreamPartitionsOffline
        expr: kafka_controller_kafkacontroller_offlinepartitionscount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Clients cannot read or write them. `millstream doctor` checks the data folders."
      - alert: MillstreamUnderReplicated
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync"
          description: "`millstream cluster status` names the node, and the table system.replicas has its lag."
      - alert: MillstreamDataFolderOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $value }} data folders"
          description: "The node log names the folder and the error. The partitions come back when the disk does."
      - alert: MillstreamDamagedBatches
        expr: millstream_log_damaged_batches > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} damaged batches on {{ $labels.instance }}"
          description: "The node log names file and offset. Check the disk before you repair the log."
      - alert: MillstreamGroupLagGrows
        expr: sum by (consumergroup, topic) (kafka_consumergroup_lag) > 10000 and sum by (consumergroup, topic) (deriv(kafka_consumergroup_lag[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} falls behind on {{ $labels.topic }}"
          description: "It is {{ $value }} records behind and the distance grows."
      - alert: MillstreamTaskFailed
        expr: sum by (kind, name) (millstream_tasks{state="failed"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} has failed tasks"
          description: "`millstream {{ $labels.kind }} describe {{ $labels.name }}` shows the error."
      - alert: MillstreamPausedAfterError
        expr: max by (kind, name) (millstream_task_last_error_time_seconds) unless sum by (kind, name) (millstream_tasks{state!="paused"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} has had an error and does not run"
          description: "Its author may have lost a right. `millstream {{ $labels.kind }} describe {{ $labels.name }}` shows the reason."
      - alert: MillstreamRecordsFail
        expr: sum by (kind, name) (increase(millstream_task_records_failed_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} fails on records"
          description: "{{ $value }} records in ten minutes. `millstream {{ $labels.kind }} logs {{ $labels.name }}` shows why."
      - alert: MillstreamColdStorageBehind
        expr: sum by (topic) (millstream_tier_lag_bytes) > 10e9
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of {{ $labels.topic }} wait for the object store"
          description: "`millstream tier status` shows the error."
      - alert: MillstreamBackupBehind
        expr: millstream_tier_backup_age_seconds > 900 or millstream_tier_backup_age_seconds < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The backup is missing or older than 15 minutes"
          description: "`millstream tier status` shows the error."
