# Cases for `promtool test rules` that alerts.py does not produce with a real fault.
rule_files: [../../deploy/monitoring/alerts.yml]
tests:
  - name: A disk is filling if it lacks inodes, or space that it cannot reclaim without a loss.
    interval: 1m
    input_series:
      - {series: 'ottla_broker_disk_size_bytes{dir="healthy"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_bytes{dir="healthy"}', values: 50x10}
      - {series: 'ottla_broker_disk_inodes{dir="healthy"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_inodes{dir="healthy"}', values: 50x10}
      - {series: 'ottla_broker_disk_size_bytes{dir="few-inodes"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_bytes{dir="few-inodes"}', values: 50x10}
      - {series: 'ottla_broker_disk_reclaimable_bytes{dir="few-inodes"}', values: 20x10}
      - {series: 'ottla_broker_disk_inodes{dir="few-inodes"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_inodes{dir="few-inodes"}', values: 5x10}
      - {series: 'ottla_broker_disk_size_bytes{dir="tiered"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_bytes{dir="tiered"}', values: 8x10}
      - {series: 'ottla_broker_disk_reclaimable_bytes{dir="tiered"}', values: 40x10}
      - {series: 'ottla_broker_disk_size_bytes{dir="little-tiered"}', values: 100x10}
      - {series: 'ottla_broker_disk_free_bytes{dir="little-tiered"}', values: 8x10}
      - {series: 'ottla_broker_disk_reclaimable_bytes{dir="little-tiered"}', values: 2x10}
    promql_expr_test:
      - expr: count by (dir) (ALERTS{alertname="OttlaDiskFilling", alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{dir="few-inodes"}', value: 1}
          - {labels: '{dir="little-tiered"}', value: 1}
  - name: A healthy cluster does not hide the trouble of another, and an alert says whose it is.
    interval: 1m
    input_series:
      - {series: 'ottla_coordinator_knows_leader{namespace="well", instance="1", zone="a"}', values: 1x20}
      - {series: 'ottla_coordinator_knows_leader{namespace="well", instance="2", zone="b"}', values: 0x20}
      - {series: 'ottla_coordinator_knows_leader{namespace="ill", instance="1"}', values: 0x20}
      - {series: 'ottla_coordinator_knows_leader{cluster="also-ill", instance="1"}', values: 0x20}
      - {series: 'ottla_broker_offline_partitions{namespace="well"}', values: 0x20}
      - {series: 'ottla_broker_offline_partitions{namespace="ill"}', values: 2x20}
      - {series: 'ottla_mirror_lag_records{namespace="well", link="a"}', values: 0x20}
      - {series: 'ottla_mirror_copied_records_total{namespace="well", link="a"}', values: 0+1000x20}
      - {series: 'ottla_mirror_lag_records{namespace="ill", link="a"}', values: 100x20}
      - {series: 'ottla_mirror_copied_records_total{namespace="ill", link="a"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, cluster, namespace) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="OttlaCoordinatorsWithoutLeader", namespace="ill"}', value: 1}
          - {labels: '{alertname="OttlaCoordinatorsWithoutLeader", cluster="also-ill"}', value: 1}
          - {labels: '{alertname="OttlaOfflinePartitions", namespace="ill"}', value: 1}
          - {labels: '{alertname="OttlaMirrorLagging", namespace="ill"}', value: 1}
