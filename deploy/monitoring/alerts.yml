# Alerts for Prometheus. docs/operate/monitoring.md says for each what to do.
# Aggregates keep the labels `cluster` and `namespace`, either of which tells the clusters of one Prometheus apart.
groups:
  - name: ottla
    rules:
      - alert: OttlaServerDown
        expr: up{job=~"ottla-(broker|coordinator)"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} does not answer"
      - alert: OttlaOfflinePartitions
        expr: max by (cluster, namespace) (ottla_broker_offline_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have no leader"
      - alert: OttlaBelowMinIsr
        expr: sum by (cluster, namespace) (ottla_broker_under_min_isr_partitions) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions refuse acks=all: too few replicas are in sync"
      - alert: OttlaUnderReplicated
        expr: sum by (cluster, namespace) (ottla_broker_under_replicated_partitions) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} partitions have replicas that are not in sync"
      - alert: OttlaUncleanElection
        expr: sum by (cluster, namespace) (increase(ottla_broker_unclean_leader_elections_total[1h])) > 0
        labels:
          severity: critical
        annotations:
          summary: "A replica that was not in sync became a leader: records may be lost"
      - alert: OttlaReplicaRefetched
        # The counter usually rises before a broker's first scrape.
        expr: >-
          increase(ottla_broker_refetched_records_total[1h]) > 0
          or (ottla_broker_refetched_records_total > 0 unless ottla_broker_refetched_records_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.instance }} has moved committed records to its trash, and fetches them again"
      - alert: OttlaRecordsLost
        expr: max by (cluster, namespace) (ottla_broker_partitions_with_lost_records) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have lost records, and nobody has acknowledged that"
      - alert: OttlaTransactionUndecided
        expr: max by (cluster, namespace) (ottla_broker_undecided_transactions) > 0
        labels:
          severity: critical
        annotations:
          summary: "The outcome of a transaction may be lost: read_committed consumers wait before it"
      - alert: OttlaReplicasDiffer
        expr: sum by (cluster, namespace) (ottla_broker_differing_replicas) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} replicas differ from another one, and no majority says which is right"
      - alert: OttlaCoordinatorsWithoutLeader
        expr: max by (cluster, namespace) (ottla_coordinator_knows_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The coordinators have no leader"
      - alert: OttlaBrokerWithoutCoordinator
        expr: ottla_broker_coordinator_contact_age_seconds > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Broker {{ $labels.instance }} cannot reach the coordinators"
      - alert: OttlaCoordinatorStalled
        expr: ottla_coordinator_stalled > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Coordinator {{ $labels.instance }} does not keep up with the others, and takes no clients"
      - alert: OttlaBrokerImpaired
        expr: ottla_broker_wrong_clock + ottla_broker_unreachable_brokers + ottla_broker_unreadable_replicas > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.instance }} has a wrong clock, or cannot reach a broker or read a replica"
      - alert: OttlaDiskHung
        expr: ottla_broker_stalled_log_dirs > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A disk of {{ $labels.instance }} hangs"
      - alert: OttlaDiskSlow
        expr: ottla_broker_slow_log_dirs > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Fsyncs on a disk of {{ $labels.instance }} take a second or more"
      - alert: OttlaDiskFull
        expr: ottla_broker_full_log_dirs > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A disk of {{ $labels.instance }} is full, and stores no records"
      - alert: OttlaDiskFilling
        # With retention.min.ms, a healthy disk stays near 15 % free. Below 10 %, early deletion does not keep up.
        expr: >-
          ottla_broker_disk_free_bytes / ottla_broker_disk_size_bytes < 0.15
          unless ((ottla_broker_disk_free_bytes + ottla_broker_disk_expendable_bytes) / ottla_broker_disk_size_bytes >= 0.15
          and ottla_broker_disk_free_bytes / ottla_broker_disk_size_bytes >= 0.1)
          unless (ottla_broker_disk_free_bytes + ottla_broker_disk_reclaimable_bytes) / ottla_broker_disk_size_bytes >= 0.15
          or ottla_broker_disk_free_inodes / ottla_broker_disk_inodes < 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.dir }} on {{ $labels.instance }} has only {{ $value | humanizePercentage }} of its space or of its inodes free"
      - alert: OttlaConsumerGroupStalled
        expr: >-
          max by (cluster, namespace, group, topic) (min_over_time(ottla_broker_consumer_group_lag[10m]) > 0
          and changes(ottla_broker_consumer_group_offset[10m]) == 0
          and count_over_time(ottla_broker_consumer_group_lag[3m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} has unread records of {{ $labels.topic }} and commits nothing"
      - alert: OttlaGroupNearRetention
        expr: max by (cluster, namespace, group, topic) (ottla_broker_group_partitions_at_risk) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Retention will soon delete records of {{ $labels.topic }} that group {{ $labels.group }} has not read"
      - alert: OttlaGroupLostRecords
        expr: max by (cluster, namespace, group, topic) (ottla_broker_group_lost_offsets and ottla_broker_group_loss_age_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} has lost {{ $value | humanize }} unread offsets of {{ $labels.topic }}"
      - alert: OttlaRetentionHeld
        expr: sum by (cluster, namespace, cause) (ottla_broker_retention_held_partitions) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Old records pile up for a group in retention.groups ({{ $labels.cause }})"
      - alert: OttlaLagUnknown
        expr: ottla_broker_unknown_lags > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot check {{ $value }} offsets of its groups for lag or loss"
      - alert: OttlaSeriesLeftOut
        expr: ottla_broker_series_left_out > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} omits or sums up {{ $value }} series beyond metrics.series.max"
      - alert: OttlaMetricsIncomplete
        expr: avg_over_time(ottla_broker_metrics_incomplete[5m]) > 0.1
        labels:
          severity: warning
        annotations:
          summary: "A slow disk keeps most metrics of {{ $labels.instance }} from Prometheus, so other alerts may not fire"
      - alert: OttlaOpenFilesNearLimit
        # From 60 % on, a broker may be refusing clients.
        expr: process_open_fds{job=~"ottla-.*"} / process_max_fds > 0.6
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files"
      - alert: OttlaCertificateExpiring
        expr: >-
          (ottla_broker_tls_certificate_expiry_timestamp_seconds
          or ottla_coordinator_tls_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: OttlaBucketFailing
        expr: ottla_broker_bucket_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a problem with the bucket; its /health names it"
      - alert: OttlaBackupOld
        expr: ottla_broker_bucket_backup_age_seconds > 30 or ottla_broker_bucket_metadata_age_seconds > 30
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "A restore would lack the last {{ $value | humanizeDuration }} of {{ $labels.instance }}"
      - alert: OttlaMirrorStopped
        expr: sum by (cluster, namespace, link) (ottla_mirror_stopped_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Mirror {{ $labels.link }} has stopped copying {{ $value }} partitions"
      - alert: OttlaMirrorWithoutSource
        expr: max by (cluster, namespace, link) (ottla_mirror_source_silence_seconds) > 10
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Mirror {{ $labels.link }} gets no answer from its source"
      - alert: OttlaMirrorLagging
        expr: >-
          sum by (cluster, namespace, link) (ottla_mirror_lag_records)
          > 60 * sum by (cluster, namespace, link) (rate(ottla_mirror_copied_records_total[5m]))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.link }} lacks {{ $value }} records, more than it copies in a minute"
