# Alert rules for Portcullis. Each `runbook` names an entry of the documentation.
# The latency thresholds are starting points: set them to your own objectives.
groups:
  - name: portcullis
    rules:
      # A target is a node if its job is named so, or if it has reported a node's metrics within a day.
      - alert: PortcullisDown
        expr: |
          (
            up{job=~".*portcullis.*",job!~"portcullis-sync.*"} or up and on (job, instance) last_over_time(portcullis_ready[1d])
          ) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook: "docs/runbook.md#portcullisdown"
      - alert: PortcullisAllNodesDown
        expr: |
          max by (namespace, job) (
            up{job=~".*portcullis.*",job!~"portcullis-sync.*"} or up and on (job, instance) last_over_time(portcullis_ready[1d])
          ) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}."
          runbook: "docs/runbook.md#portcullisallnodesdown"
      # Service discovery drops the target of a deleted pod, so `up` ends instead of becoming 0.
      - alert: PortcullisNodesMissing
        expr: |
          group by (namespace, job) (last_over_time(portcullis_ready[1d]))
            unless on (namespace, job) portcullis_ready
            unless on (namespace, job) ALERTS{alertname="PortcullisAllNodesDown",alertstate="firing"}
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "All nodes of {{ $labels.job }} have disappeared from Prometheus."
          runbook: "docs/runbook.md#portcullisnodesmissing"
      - alert: PortcullisNoMetrics
        expr: absent(portcullis_ready) unless on () ALERTS{alertname=~"PortcullisAllNodesDown|PortcullisNodesMissing",alertstate="firing"}
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no metrics of any Portcullis node."
          runbook: "docs/runbook.md#portcullisnometrics"
      - alert: PortcullisNotReady
        expr: portcullis_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot answer linearizable checks."
          runbook: "docs/runbook.md#portcullisnotready"
      - alert: PortcullisNoReadyNode
        expr: max by (namespace, job) (portcullis_ready) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} can answer linearizable checks."
          runbook: "docs/runbook.md#portcullisnoreadynode"
      - alert: PortcullisShardUnavailable
        expr: |
          max by (namespace, job, shard) (portcullis_shard_ready) == 0
            and on (namespace, job) max by (namespace, job) (portcullis_ready) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} can serve the shard {{ $labels.shard }}."
          runbook: "docs/runbook.md#portcullisshardunavailable"
      - alert: PortcullisFrequentElections
        expr: max by (namespace, job) (changes(portcullis_raft_term[15m])) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has had more than five elections in 15 minutes."
          runbook: "docs/runbook.md#portcullisfrequentelections"
      - alert: PortcullisCriticalAlarm
        expr: portcullis_alarm{alarm=~"DISK_RESERVE|COMMITS_STALLED|LOG_REVERTED|ROOT_REVERTED|TIME_UNCONFIRMED|TIME_AHEAD|JWKS_UNAVAILABLE|CERTIFICATE_ENDS|SERVING_CERTIFICATE_ENDS|INVARIANT_BROKEN|ARCHIVE_FAILED|BACKUP_FAILED|CLUSTER_SPLIT"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has raised {{ $labels.alarm }}."
          runbook: "docs/runbook.md#{{ $labels.alarm | toLower }}"
      - alert: PortcullisAlarm
        expr: portcullis_alarm{alarm!~"DISK_RESERVE|COMMITS_STALLED|LOG_REVERTED|ROOT_REVERTED|TIME_UNCONFIRMED|TIME_AHEAD|JWKS_UNAVAILABLE|CERTIFICATE_ENDS|SERVING_CERTIFICATE_ENDS|INVARIANT_BROKEN|ARCHIVE_FAILED|BACKUP_FAILED|CLUSTER_SPLIT"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has raised {{ $labels.alarm }}."
          runbook: "docs/runbook.md#{{ $labels.alarm | toLower }}"
      - alert: PortcullisServerErrors
        expr: |
          sum by (namespace, job) (rate(portcullis_rpc_requests_total{type="unary",code=~"UNKNOWN|DEADLINE_EXCEEDED|INTERNAL|UNAVAILABLE|DATA_LOSS"}[5m]))
            / sum by (namespace, job) (rate(portcullis_rpc_requests_total{type="unary",service!~"grpc[.].*"}[5m])) > 0.05
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "More than 5% of the calls to {{ $labels.job }} fail on the server."
          runbook: "docs/runbook.md#portcullisservererrors"
      - alert: PortcullisSlowChecks
        expr: |
          histogram_quantile(0.99, sum by (namespace, job, instance, le) (
            rate(portcullis_rpc_duration_seconds_bucket{method=~"Check|CheckPermission|evaluation"}[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 of checks at {{ $labels.instance }} exceeds 100 ms."
          runbook: "docs/runbook.md#portcullisslowchecks"
      - alert: PortcullisSlowWrites
        expr: rate(portcullis_write_seconds_sum[5m]) / rate(portcullis_write_seconds_count[5m]) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Writes at {{ $labels.instance }} take more than a second on average."
          runbook: "docs/runbook.md#portcullisslowwrites"
      - alert: PortcullisDiskFilling
        expr: predict_linear(portcullis_disk_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day at the current rate."
          runbook: "docs/runbook.md#portcullisdiskfilling"
      - alert: PortcullisDiskFullInAWeek
        # Two days even out compactions and the daily load. A node needs a day of samples, or its first snapshot would look like a trend.
        expr: >-
          min by (job, instance) (predict_linear(portcullis_disk_free_bytes[2d], 7 * 24 * 3600)
          and last_over_time(portcullis_disk_free_bytes[1d] offset 1d) and portcullis_disk_free_bytes) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a week at the current rate."
          runbook: "docs/runbook.md#portcullisdiskfullinaweek"
      - alert: PortcullisFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) portcullis_build_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its file descriptors."
          runbook: "docs/runbook.md#portcullisfiledescriptors"
      - alert: PortcullisStorageErrors
        expr: portcullis_rocksdb_background_errors_total > 0
        labels:
          severity: critical
        annotations:
          summary: "A flush or compaction of the {{ $labels.db }} database has failed at {{ $labels.instance }}."
          runbook: "docs/runbook.md#portcullisstorageerrors"
      - alert: PortcullisStorageStalled
        expr: avg_over_time(portcullis_rocksdb_write_stalled[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "RocksDB is delaying writes to the {{ $labels.db }} database at {{ $labels.instance }}."
          runbook: "docs/runbook.md#portcullisstoragestalled"
      - alert: PortcullisBackupOverdue
        expr: |
          time() - max by (namespace, job, group) (portcullis_backup_last_success_timestamp_seconds)
            > 2 * max by (namespace, job, group) (portcullis_backup_interval_seconds)
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "The newest backup of {{ $labels.job }} is older than two intervals."
          runbook: "docs/runbook.md#portcullisbackupoverdue"
      - alert: PortcullisBackupMissing
        expr: |
          group by (namespace, job, group) (portcullis_backup_interval_seconds)
            unless on (namespace, job, group) portcullis_backup_last_success_timestamp_seconds
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has a backup schedule, but no node reports a backup."
          runbook: "docs/runbook.md#portcullisbackupmissing"
      - alert: PortcullisArchiveLagging
        expr: portcullis_archive_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The change archive of {{ $labels.job }} is more than a minute behind."
          runbook: "docs/runbook.md#portcullisarchivelagging"
      - alert: PortcullisReloadFailed
        expr: portcullis_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not reload its configuration, and still uses the previous one."
          runbook: "docs/runbook.md#portcullisreloadfailed"
      - alert: PortcullisWebhookLagging
        expr: portcullis_webhook_lag_seconds > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A webhook event of {{ $labels.job }} has waited for more than five minutes."
          runbook: "docs/runbook.md#portculliswebhooklagging"
      - alert: PortcullisDecisionsDropped
        expr: increase(portcullis_decision_log_dropped_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped decisions from its decision log."
          runbook: "docs/runbook.md#portcullisdecisionsdropped"
      - alert: PortcullisDecisionsEvicted
        expr: increase(portcullis_decision_log_evicted_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has deleted decisions before their time, for lack of room."
          runbook: "docs/runbook.md#portcullisdecisionsevicted"
      - alert: PortcullisDetectionLagging
        expr: portcullis_detection_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The detection rules of {{ $labels.instance }} are more than a minute behind."
          runbook: "docs/runbook.md#portcullisdetectionlagging"
      # The second part covers a loss between a node's start and its first scrape.
      - alert: PortcullisDetectionDropped
        expr: |
          increase(portcullis_detection_dropped_total[10m]) > 0
            or (portcullis_detection_dropped_total > 0 and on (namespace, job, instance) time() - process_start_time_seconds < 600)
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} may have missed security alerts ({{ $labels.reason }})."
          runbook: "docs/runbook.md#portcullisdetectiondropped"
      - alert: PortcullisWebhookGaveUp
        expr: increase(portcullis_webhook_deliveries_total{result="given-up"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has given up delivering a webhook event."
          runbook: "docs/runbook.md#portculliswebhookgaveup"
  # The sync processes of one database share a job, whose name starts with `portcullis-sync`.
  - name: portcullis-sync
    rules:
      - alert: PortcullisSyncStopped
        expr: |
          group by (namespace, job) (up{job=~"portcullis-sync.*"} or last_over_time(portcullis_sync_ready[1d]))
            unless on (namespace, job) (portcullis_sync_active == 1 and portcullis_sync_ready == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No process of {{ $labels.job }} is working, so removals do not reach the cluster."
          runbook: "docs/runbook.md#portcullissyncstopped"
      - alert: PortcullisSyncUnready
        expr: up{job=~"portcullis-sync.*"} == 0 or portcullis_sync_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The sync process {{ $labels.instance }} is down or cannot work."
          runbook: "docs/runbook.md#portcullissyncunready"
      - alert: PortcullisSyncLagging
        expr: max by (namespace, job) (portcullis_sync_oldest_change_age_seconds) > 30
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A change has waited in the queue of {{ $labels.job }} for more than 30 s."
          runbook: "docs/runbook.md#portcullissynclagging"
      - alert: PortcullisSyncNeedsRepair
        expr: max by (namespace, job) (portcullis_sync_needs_repair) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The table of {{ $labels.job }} may differ from the cluster, and needs `sync repair`."
          runbook: "docs/runbook.md#portcullissyncneedsrepair"
      - alert: PortcullisSyncBlocked
        expr: max by (namespace, job) (portcullis_sync_blocked) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A possible ban of {{ $labels.job }} is not in force, and holds back other changes."
          runbook: "docs/runbook.md#portcullissyncblocked"
      - alert: PortcullisSyncRowsHeld
        expr: max by (namespace, job) (portcullis_sync_held_changes) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster refuses rows of {{ $labels.job }}."
          runbook: "docs/runbook.md#portcullissyncrowsheld"
      - alert: PortcullisSyncDrift
        expr: max by (namespace, job) (portcullis_sync_drift_rows) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Another writer has changed relationships that {{ $labels.job }} owns."
          runbook: "docs/runbook.md#portcullissyncdrift"
