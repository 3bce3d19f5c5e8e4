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
