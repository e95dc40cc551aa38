# Prometheus alert rules for distdb. docs/monitoring.md has a section for each, and shows how to scrape the nodes.
# They expect the job name "distdb". Several clusters need a target label "cluster" that tells them apart.
groups:
  - name: distdb
    rules:
      - alert: DistdbNodeDown
        expr: up{job="distdb"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: docs/monitoring.md#distdbnodedown

      - alert: DistdbMajorityDown
        expr: avg by (job, cluster) (up{job="distdb"}) <= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Half or more of the nodes do not answer"
          runbook: docs/monitoring.md#distdbmajoritydown

      - alert: DistdbPeerUnreachable
        expr: sum by (job, instance, peer) (rate(transport_connects_failed_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot connect to {{ $labels.peer }}"
          runbook: docs/monitoring.md#distdbpeerunreachable

      - alert: DistdbReplicasUnhealthy
        expr: max by (job, cluster) (distdb_replicas_ailing) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Replicas are behind or unreachable"
          runbook: docs/monitoring.md#distdbreplicasunhealthy

      - alert: DistdbDiskFull
        expr: max by (job, instance) (distdb_disk_full) > 0
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          runbook: docs/monitoring.md#distdbdiskfull

      - alert: DistdbDamagedFiles
        expr: sum by (job, instance) (distdb_damaged_files) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has damaged files that were not repaired"
          runbook: docs/monitoring.md#distdbdamagedfiles

      - alert: DistdbRepeatedRepairs
        expr: sum by (job, instance) (increase(distdb_replica_repairs_total[1d])) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps finding damaged replicas"
          runbook: docs/monitoring.md#distdbrepeatedrepairs

      - alert: DistdbNodeProblem
        expr: max by (job, instance, problem, remedy) (distdb_trouble) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.problem }}"
          runbook: docs/monitoring.md#distdbnodeproblem

      - alert: DistdbCertificateExpiring
        expr: distdb_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 30 days"
          runbook: docs/monitoring.md#distdbcertificateexpiring

      - alert: DistdbCertificateAboutToExpire
        expr: distdb_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 3 days, or has expired"
          runbook: docs/monitoring.md#distdbcertificateabouttoexpire

      - alert: DistdbCertificateReloadFailed
        expr: distdb_certificate_reload_failed > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses its new {{ $labels.certificate }} certificate"
          runbook: docs/monitoring.md#distdbcertificatereloadfailed

      - alert: DistdbBackupOverdue
        expr: time() - max by (job, cluster) (max_over_time(distdb_backup_last_success_timestamp_seconds[7d])) > 26 * 3600
        labels:
          severity: warning
        annotations:
          summary: "The last backup is older than 26 hours"
          runbook: docs/monitoring.md#distdbbackupoverdue

      - alert: DistdbSlotLagging
        expr: >-
          max by (job, cluster, slot) (distdb_slot_lag_seconds / ignoring (slot) group_left distdb_slot_lag_limit_seconds) > 0.1
          or max by (job, cluster, slot) (distdb_slot_retained_bytes / ignoring (slot) group_left distdb_slot_retained_limit_bytes) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The reader of slot {{ $labels.slot }} is far behind"
          runbook: docs/monitoring.md#distdbslotlagging

      - alert: DistdbSlotInvalid
        expr: max by (job, cluster, slot) (distdb_slot_invalid) > 0
        labels:
          severity: warning
        annotations:
          summary: "Slot {{ $labels.slot }} has lost its changes"
          runbook: docs/monitoring.md#distdbslotinvalid

      - alert: DistdbWritesThrottled
        expr: max by (job, instance) (rate(distdb_write_throttled_seconds_total[5m])) > 0.2
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Writes on {{ $labels.instance }} wait for flushes and compactions"
          runbook: docs/monitoring.md#distdbwritesthrottled

      - alert: DistdbStatementsFailing
        expr: >-
          sum by (job, instance) (rate(distdb_statement_errors_total[5m]))
          > 1 + 0.05 * sum by (job, instance) (rate(distdb_statement_seconds_count[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "More than 5 % of the statements on {{ $labels.instance }} fail"
          runbook: docs/monitoring.md#distdbstatementsfailing

      - alert: DistdbPartitionsUnavailable
        expr: max by (job, instance) (distdb_partitions_unavailable) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot serve {{ $value }} tablets"
          runbook: docs/monitoring.md#distdbpartitionsunavailable

      - alert: DistdbPartitionsUnderReplicated
        expr: max by (job, cluster) (distdb_partitions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} tablets lack a replica"
          runbook: docs/monitoring.md#distdbpartitionsunderreplicated

      - alert: DistdbZoneCritical
        expr: max by (job, cluster) (distdb_zones_critical) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The cluster would not survive the loss of one of {{ $value }} zones"
          runbook: docs/monitoring.md#distdbzonecritical

      - alert: DistdbDivergentRows
        expr: max by (job, cluster) (distdb_divergent_rows) > 0
        labels:
          severity: critical
        annotations:
          summary: "Acknowledged writes were lost: {{ $value }} divergent rows"
          runbook: docs/monitoring.md#distdbdivergentrows

      - alert: DistdbReplicationPaused
        expr: max by (job, instance) (distdb_replication_paused) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Replication is paused on {{ $labels.instance }}"
          runbook: docs/monitoring.md#distdbreplicationpaused

      - alert: DistdbReplicationLag
        expr: max by (job, instance) (distdb_replication_lag_operations) > 10000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A replica lacks {{ $value }} writes of {{ $labels.instance }}"
          runbook: docs/monitoring.md#distdbreplicationlag

      - alert: DistdbOpLogLarge
        expr: sum by (job, instance) (distdb_op_log_operations) > 1000000
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value }} operations for other replicas"
          runbook: docs/monitoring.md#distdboploglarge

      - alert: DistdbHintsPending
        expr: sum by (job, instance) (distdb_hints) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} holds writes for a replica that it cannot reach"
          runbook: docs/monitoring.md#distdbhintspending

      - alert: DistdbCoreSaturated
        expr: sum by (job, instance, shard) (rate(distdb_busy_seconds_total[5m])) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Core {{ $labels.shard }} of {{ $labels.instance }} is over 90 % busy"
          runbook: docs/monitoring.md#distdbcoresaturated

      - alert: DistdbTasksQueued
        expr: min_over_time(distdb_queued_tasks[5m]) > 100
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Tasks queue on core {{ $labels.shard }} of {{ $labels.instance }}"
          runbook: docs/monitoring.md#distdbtasksqueued

      - alert: DistdbCoreStalls
        expr: rate(distdb_stalls_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Core {{ $labels.shard }} of {{ $labels.instance }} keeps stalling"
          runbook: docs/monitoring.md#distdbcorestalls

      - alert: DistdbSlowSyncs
        expr: rate(distdb_log_sync_seconds_sum[5m]) > 0.05 * rate(distdb_log_sync_seconds_count[5m])
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Log syncs on {{ $labels.instance }} take over 50 ms on average"
          runbook: docs/monitoring.md#distdbslowsyncs

      - alert: DistdbMemoryHigh
        expr: process_resident_memory_bytes > 1.25 * distdb_memory_limit_bytes + 128 * 2 ^ 20
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses much more memory than its budget"
          runbook: docs/monitoring.md#distdbmemoryhigh

      - alert: DistdbDiskSpaceLow
        expr: >-
          distdb_disk_free_bytes < 0.1 * distdb_disk_size_bytes
          or distdb_disk_free_bytes < ignoring (directory) group_left 2 * distdb_disk_reserve_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.directory }} disk of {{ $labels.instance }} is over 90 % full, or near its reserve"
          runbook: docs/monitoring.md#distdbdiskspacelow

      - alert: DistdbClockOffset
        expr: abs(distdb_clock_offset_seconds) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value }} s"
          runbook: docs/monitoring.md#distdbclockoffset
