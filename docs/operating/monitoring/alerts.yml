# Prometheus alert rules for Millstream. Thresholds are starting points: adapt them to your load.
# `millstream_problems` has the list of `millstream cluster status`, so two rules cover all its kinds.
groups:
  - name: millstream
    rules:
      - alert: MillstreamDown
        expr: up{job="millstream"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus cannot read /metrics. The process has ended, or it waits at its start: read its log. See docs/troubleshooting.md#node_down."
      - alert: MillstreamCriticalProblem
        expr: max without (instance, pod) (millstream_problems{severity="critical"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.kind }}"
          description: "`millstream cluster status` describes the problem, and docs/troubleshooting.md#{{ $labels.kind }} says what to do."
      - alert: MillstreamProblem
        expr: max without (instance, pod) (millstream_problems{severity="warning"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.kind }}"
          description: "`millstream cluster status` describes the problem, and docs/troubleshooting.md#{{ $labels.kind }} says what to do."
      - alert: MillstreamGroupLagGrows
        expr: sum by (consumergroup, topic) (kafka_consumergroup_lag) > 10000 and sum by (consumergroup, topic) (deriv(kafka_consumergroup_lag[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} falls behind on {{ $labels.topic }}"
          description: "It is {{ $value }} records behind and the distance grows. See docs/troubleshooting.md#consumer-lag-grows."
      - alert: MillstreamRecordsFail
        expr: sum by (kind, name) (increase(millstream_task_records_failed_total[10m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} fails on records"
          description: "{{ $value }} records in ten minutes. `millstream {{ $labels.kind }} logs {{ $labels.name }}` shows why. See docs/troubleshooting.md#dead_letters."
      - alert: MillstreamColdStorageBehind
        expr: sum by (topic) (millstream_tier_lag_bytes) > 0 and sum by (topic) (deriv(millstream_tier_lag_bytes[30m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B of {{ $labels.topic }} wait for the object store, and they grow"
          description: "Uploads fail, or are slower than the producers. See `millstream tier status` and docs/troubleshooting.md#bucket_failing."
      - alert: MillstreamSourceRetainsLog
        expr: max by (name) (millstream_source_retained_bytes) > 100e6 and max by (name) (deriv(millstream_source_retained_bytes[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The database keeps {{ $value | humanize1024 }}B of its log for connector {{ $labels.name }}, and they grow"
          description: "Its disk can fill up, also while the connector is paused. Resume or delete the connector. See docs/troubleshooting.md#log_retained."
