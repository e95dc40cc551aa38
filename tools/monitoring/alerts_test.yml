# Run with `promtool test rules tools/monitoring/alerts_test.yml`. A cluster is healthy for 20 minutes, then has every problem at once.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="distdb",instance="a"}', values: 1x120 }
      - { series: 'up{job="distdb",instance="b"}', values: 1x20 0x99 }
      - { series: 'transport_connects_failed_total{instance="a",peer="b"}', values: 3x20 4+9x99 }
      - { series: 'distdb_replicas_ailing{instance="a"}', values: 0x20 2x99 }
      - { series: 'distdb_disk_full{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_damaged_files{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_replica_repairs_total{instance="a"}', values: 1x20 2+1x99 }
      - { series: 'distdb_trouble{instance="a",problem="p",remedy="r"}', values: _x20 1x99 }
      - { series: 'distdb_certificate_expiry_timestamp_seconds{instance="a"}', values: 9000000x20 90000x99 }
      - { series: 'distdb_certificate_reload_failed{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_backup_last_success_timestamp_seconds{instance="a"}', values: -90000x120 }
      - { series: 'distdb_slot_lag_limit_seconds{instance="a"}', values: 86400x120 }
      - { series: 'distdb_slot_lag_seconds{instance="a",slot="s"}', values: 10x20 9000x99 }
      - { series: 'distdb_slot_invalid{instance="a",slot="t"}', values: 0x20 1x99 }
      - { series: 'distdb_write_throttled_seconds_total{instance="a"}', values: 0+1x20 50+30x99 }
      - { series: 'distdb_statement_seconds_count{instance="a"}', values: 0+60000x120 }
      - { series: 'distdb_statement_errors_total{instance="a"}', values: 0+600x20 20000+6000x99 }
      - { series: 'distdb_partitions_unavailable{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_partitions_under_replicated{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_zones_critical{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_divergent_rows{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_replication_paused{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_hints{instance="a"}', values: 0x20 1x99 }
      - { series: 'distdb_replication_lag_operations{instance="a"}', values: 300x20 50000x99 }
      - { series: 'distdb_op_log_operations{instance="a"}', values: 9000x20 2000000x99 }
      - { series: 'distdb_busy_seconds_total{instance="a",class="query"}', values: 0+30x20 640+40x99 }
      - { series: 'distdb_busy_seconds_total{instance="a",class="log"}', values: 0+18x120 }
      - { series: 'distdb_queued_tasks{instance="a"}', values: 8x20 400x99 }
      - { series: 'distdb_stalls_total{instance="a"}', values: 0+1x20 50+30x99 }
      - { series: 'distdb_log_sync_seconds_count{instance="a"}', values: 0+600x120 }
      - { series: 'distdb_log_sync_seconds_sum{instance="a"}', values: 0+1x20 70+50x99 }
      - { series: 'distdb_memory_limit_bytes{instance="a"}', values: 1000000000x120 }
      - { series: 'process_resident_memory_bytes{instance="a"}', values: 1100000000x20 2000000000x99 }
      - { series: 'distdb_disk_size_bytes{instance="a"}', values: 1000x120 }
      - { series: 'distdb_disk_free_bytes{instance="a"}', values: 200x20 50x99 }
      - { series: 'distdb_clock_offset_seconds{instance="a"}', values: 0.01x20 -2x99 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 19m, exp_samples: [] }
      - expr: count(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 100m
        exp_samples: [{ labels: "{}", value: 31 }]
  # On a small disk, the reserve is reached before 90 % are used.
  - interval: 1m
    input_series:
      - { series: 'distdb_disk_size_bytes{instance="a",directory="data"}', values: 1000x40 }
      - { series: 'distdb_disk_free_bytes{instance="a",directory="data"}', values: 600x20 400x19 }
      - { series: 'distdb_disk_reserve_bytes{instance="a"}', values: 250x40 }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="DistdbDiskSpaceLow"}', eval_time: 19m, exp_samples: [] }
      - expr: count(ALERTS{alertname="DistdbDiskSpaceLow",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: "{}", value: 1 }]
