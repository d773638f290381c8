# Run with `promtool test rules alerts.test.yml`. Each case lists every alert that fires.
rule_files:
  - alerts.yml

tests:
  - name: PortcullisDown
    interval: 1m
    input_series:
      # Without any node, PortcullisNoMetrics would fire too.
      - &healthy
        series: 'portcullis_ready{job="healthy",instance="z"}'
        values: 1x120
      - series: 'up{job="portcullis",instance="a"}'
        values: 0x60
      - series: 'up{job="portcullis",instance="b"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="PortcullisDown"}', value: 1 }]
  - name: PortcullisAllNodesDown
    interval: 1m
    input_series:
      - *healthy
      - series: 'up{job="portcullis",instance="a"}'
        values: 0x60
      - series: 'up{job="portcullis",instance="b"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="PortcullisAllNodesDown"}', value: 1 }]
  - name: PortcullisNotReady
    interval: 1m
    input_series:
      - series: 'portcullis_ready{job="portcullis",instance="a"}'
        values: 0x60
      - series: 'portcullis_ready{job="portcullis",instance="b"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="PortcullisNotReady"}', value: 1 }]
  - name: PortcullisNoReadyNode
    interval: 1m
    input_series:
      - series: 'portcullis_ready{job="portcullis",instance="a"}'
        values: 0x60
      - series: 'portcullis_ready{job="portcullis",instance="b"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="PortcullisNoReadyNode"}', value: 1 }]
  - name: PortcullisShardUnavailable
    interval: 1m
    input_series:
      - series: 'portcullis_ready{job="portcullis",instance="a"}'
        values: 1x60
      - series: 'portcullis_shard_ready{job="portcullis",instance="a",shard="root"}'
        values: 1x60
      - series: 'portcullis_shard_ready{job="portcullis",instance="a",shard="eu"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{ labels: '{alertname="PortcullisShardUnavailable"}', value: 1 }]
  - name: PortcullisFrequentElections
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_raft_term{job="portcullis",instance="a"}'
        values: 1+1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="PortcullisFrequentElections"}', value: 1 }]
  - name: PortcullisCriticalAlarm
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_alarm{job="portcullis",instance="a",alarm="DISK_RESERVE"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisCriticalAlarm"}', value: 1 }]
    alert_rule_test:
      - alertname: PortcullisCriticalAlarm
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: portcullis, instance: a, alarm: DISK_RESERVE }
            exp_annotations: { summary: a has raised DISK_RESERVE., runbook: "docs/runbook.md#disk_reserve" }
  - name: PortcullisAlarm
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_alarm{job="portcullis",instance="a",alarm="CLOCK_ERROR"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisAlarm"}', value: 1 }]
  - name: PortcullisServerErrors
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="unary",code="OK"}'
        values: 0+90x60
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="unary",code="UNAVAILABLE"}'
        values: 0+10x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="PortcullisServerErrors"}', value: 1 }]
  - name: PortcullisSlowChecks
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_rpc_duration_seconds_bucket{job="portcullis",instance="a",method="Check",le="0.1"}'
        values: 0+90x60
      - series: 'portcullis_rpc_duration_seconds_bucket{job="portcullis",instance="a",method="Check",le="0.25"}'
        values: 0+100x60
      - series: 'portcullis_rpc_duration_seconds_bucket{job="portcullis",instance="a",method="Check",le="+Inf"}'
        values: 0+100x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="PortcullisSlowChecks"}', value: 1 }]
  - name: PortcullisSlowWrites
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_write_seconds_sum{job="portcullis",instance="a"}'
        values: 0+20x60
      - series: 'portcullis_write_seconds_count{job="portcullis",instance="a"}'
        values: 0+10x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="PortcullisSlowWrites"}', value: 1 }]
  - name: PortcullisDiskFilling
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="a"}'
        values: 1000-1x120
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: [{ labels: '{alertname="PortcullisDiskFilling"}', value: 1 }]
  - name: PortcullisDiskFullInAWeek
    interval: 4m
    input_series:
      - series: 'portcullis_ready{job="healthy",instance="z"}'
        values: 1x400
      # Six days are left, and both shards report the same disk.
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="a",group="0"}'
        values: 2550-1x400
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="a",group="1"}'
        values: 2550-1x400
      # Eight days are left.
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="b"}'
        values: 3270-1x400
      # The node is new.
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="c"}'
        values: _x300 2000-1x100
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples: [{ labels: '{alertname="PortcullisDiskFullInAWeek"}', value: 1 }]
  - name: PortcullisFileDescriptors
    interval: 1m
    input_series:
      - *healthy
      - series: 'process_open_fds{job="portcullis",instance="a"}'
        values: 900x60
      - series: 'process_max_fds{job="portcullis",instance="a"}'
        values: 1000x60
      - series: 'portcullis_build_info{job="portcullis",instance="a",id="1"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="PortcullisFileDescriptors"}', value: 1 }]
  - name: PortcullisStorageErrors
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_rocksdb_background_errors_total{job="portcullis",instance="a",db="state"}'
        values: 0 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="PortcullisStorageErrors"}', value: 1 }]
  - name: PortcullisStorageStalled
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_rocksdb_write_stalled{job="portcullis",instance="a",db="state"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisStorageStalled"}', value: 1 }]
  - name: PortcullisBackupOverdue
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_backup_last_success_timestamp_seconds{job="portcullis",instance="a"}'
        values: 60x60
      - series: 'portcullis_backup_interval_seconds{job="portcullis",instance="a"}'
        values: 600x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{ labels: '{alertname="PortcullisBackupOverdue"}', value: 1 }]
  - name: PortcullisArchiveLagging
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_archive_lag_seconds{job="portcullis",instance="a"}'
        values: 0+60x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="PortcullisArchiveLagging"}', value: 1 }]
  - name: PortcullisReloadFailed
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_config_last_reload_successful{job="portcullis",instance="a"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisReloadFailed"}', value: 1 }]
  - name: PortcullisWebhookLagging
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_webhook_lag_seconds{job="portcullis",instance="a"}'
        values: 0+60x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{alertname="PortcullisWebhookLagging"}', value: 1 }]
  - name: PortcullisDecisionsDropped
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_decision_log_dropped_total{job="portcullis",instance="a"}'
        values: 0 0 5x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PortcullisDecisionsDropped"}', value: 1 }]
  - name: PortcullisDecisionsEvicted
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_decision_log_evicted_total{job="portcullis",instance="a"}'
        values: 0 0 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PortcullisDecisionsEvicted"}', value: 1 }]
  - name: PortcullisDetectionLagging
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_detection_lag_seconds{job="portcullis",instance="a"}'
        values: 90x10 1x50
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisDetectionLagging"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  - name: PortcullisDetectionDropped
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_detection_dropped_total{job="portcullis",instance="a",reason="expired"}'
        values: 0 0 5x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PortcullisDetectionDropped"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  - name: detection drops a change before the first scrape
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_detection_dropped_total{job="portcullis",instance="a",reason="expired"}'
        values: 5x60
      - series: 'process_start_time_seconds{job="portcullis",instance="a"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PortcullisDetectionDropped"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  - name: PortcullisWebhookGaveUp
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_webhook_deliveries_total{job="portcullis",instance="a",result="given-up"}'
        values: 0 0 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PortcullisWebhookGaveUp"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
  - name: all targets of one cluster vanish, and return with other addresses
    interval: 1m
    input_series:
      - *healthy
      - series: 'up{job="authz",instance="a"}'
        values: 1x10 stale
      - series: 'portcullis_ready{job="authz",instance="a"}'
        values: 1x10 stale
      - series: 'portcullis_ready{job="authz",instance="b"}'
        values: _x60 1x10
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: [{ labels: '{alertname="PortcullisNodesMissing"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples: [{ labels: '{alertname="PortcullisNodesMissing"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples: []
  - name: the only cluster stays away for more than a day
    interval: 1m
    input_series:
      - series: 'portcullis_ready{job="authz",instance="a"}'
        values: 1x10 stale
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 23h
        exp_samples: [{ labels: '{alertname="PortcullisNodesMissing"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples: [{ labels: '{alertname="PortcullisNoMetrics"}', value: 1 }]
  - name: no node was ever scraped
    interval: 1m
    input_series:
      - series: 'up{job="authz",instance="a"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisNoMetrics"}', value: 1 }]
  - name: the job has another name, and other targets
    interval: 1m
    input_series:
      - series: 'up{job="authz",instance="a"}'
        values: 1x10 0x60
      - series: 'portcullis_ready{job="authz",instance="a"}'
        values: 1x10 stale
      - series: 'up{job="authz",instance="proxy"}'
        values: 1x70
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PortcullisAllNodesDown"}', value: 1 }
          - { labels: '{alertname="PortcullisDown"}', value: 1 }
  - name: the time of the last backup is missing
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_backup_interval_seconds{job="authz",instance="a"}'
        values: 86400x60
      - series: 'portcullis_backup_last_success_timestamp_seconds{job="authz",instance="a"}'
        values: _x40 2400x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: [{ labels: '{alertname="PortcullisBackupMissing"}', value: 1 }]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 41m
        exp_samples: []
  - name: the alarms of recovery are critical
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_alarm{job="authz",instance="a",alarm="ARCHIVE_FAILED"}'
        values: 1x60
      - series: 'portcullis_alarm{job="authz",instance="a",alarm="BACKUP_FAILED"}'
        values: 1x60
      - series: 'portcullis_alarm{job="authz",instance="a",alarm="CLUSTER_SPLIT"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisCriticalAlarm"}', value: 3 }]
  - name: a healthy cluster with one short restart, beside another job that is failing
    interval: 1m
    input_series:
      - series: 'up{job="portcullis",instance="a"}'
        values: 1x10 0 1x120
      - series: 'portcullis_ready{job="portcullis",instance="a"}'
        values: 1x10 0 1x120
      - series: 'portcullis_raft_term{job="portcullis",instance="a"}'
        values: 1x10 2x120
      - series: 'portcullis_alarm{job="portcullis",instance="a",alarm="MEMBER_UNREACHABLE"}'
        values: _x10 1 1 stale
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="unary",code="OK"}'
        values: 0+90x130
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="unary",code="PERMISSION_DENIED"}'
        values: 0+90x130
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="unary",code="UNAVAILABLE"}'
        values: 0+1x130
      - series: 'portcullis_rpc_requests_total{job="portcullis",instance="a",type="stream",code="UNAVAILABLE"}'
        values: 0+90x130
      - series: 'portcullis_rpc_duration_seconds_bucket{job="portcullis",instance="a",method="Check",le="0.1"}'
        values: 0+100x130
      - series: 'portcullis_rpc_duration_seconds_bucket{job="portcullis",instance="a",method="Check",le="+Inf"}'
        values: 0+100x130
      - series: 'portcullis_write_seconds_sum{job="portcullis",instance="a"}'
        values: 0+1x130
      - series: 'portcullis_write_seconds_count{job="portcullis",instance="a"}'
        values: 0+10x130
      - series: 'portcullis_disk_free_bytes{job="portcullis",instance="a"}'
        values: 100000-1x130
      - series: 'process_open_fds{job="other",instance="a"}'
        values: 900x130
      - series: 'process_max_fds{job="other",instance="a"}'
        values: 1000x130
      - series: 'up{job="other",instance="a"}'
        values: 0x130
      - series: 'portcullis_rocksdb_background_errors_total{job="portcullis",instance="a"}'
        values: 0x130
      - series: 'portcullis_rocksdb_write_stalled{job="portcullis",instance="a"}'
        values: 0x10 1 0x120
      - series: 'portcullis_backup_last_success_timestamp_seconds{job="portcullis",instance="a"}'
        values: 0+60x130
      - series: 'portcullis_backup_last_success_timestamp_seconds{job="portcullis",instance="b"}'
        values: 0x130
      - series: 'portcullis_backup_interval_seconds{job="portcullis",instance="a"}'
        values: 600x130
      - series: 'portcullis_archive_lag_seconds{job="portcullis",instance="a"}'
        values: 2x130
      - series: 'portcullis_config_last_reload_successful{job="portcullis",instance="a"}'
        values: 1x130
      - series: 'portcullis_webhook_lag_seconds{job="portcullis",instance="a"}'
        values: 3x130
      - series: 'portcullis_decision_log_dropped_total{job="portcullis",instance="a"}'
        values: 5x130
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[2h])
        eval_time: 2h
        exp_samples: []
  - name: A sync process that never started is not taken for a node
    interval: 1m
    input_series:
      - *healthy
      - series: 'up{job="portcullis-sync",instance="a"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="PortcullisSyncStopped"}', value: 1 }]
  - name: The sync processes have disappeared
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="a"}'
        values: 1x5
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="a"}'
        values: 1x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: [{ labels: '{alertname="PortcullisSyncStopped"}', value: 1 }]
  - name: The active sync process cannot work
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="a"}'
        values: 1x60
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="a"}'
        values: 0x60
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="b"}'
        values: 0x60
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="b"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="PortcullisSyncStopped"}', value: 1 }]
  - name: PortcullisSyncUnready
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="a"}'
        values: 1x60
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="a"}'
        values: 1x60
      - series: 'up{job="portcullis-sync",instance="b"}'
        values: 0x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisSyncUnready"}', value: 1 }]
  - name: PortcullisSyncLagging
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_oldest_change_age_seconds{job="portcullis-sync",instance="a"}'
        values: 0+60x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{ labels: '{alertname="PortcullisSyncLagging"}', value: 1 }]
  - name: PortcullisSyncNeedsRepair
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_needs_repair{job="portcullis-sync",instance="a"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="PortcullisSyncNeedsRepair"}', value: 1 }]
  - name: PortcullisSyncBlocked
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_blocked{job="portcullis-sync",instance="a"}'
        values: 1x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="PortcullisSyncBlocked"}', value: 1 }]
  - name: PortcullisSyncRowsHeld
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_held_changes{job="portcullis-sync",instance="a"}'
        values: 2x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisSyncRowsHeld"}', value: 1 }]
  - name: PortcullisSyncDrift
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_drift_rows{job="portcullis-sync",instance="a"}'
        values: 2x60
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="PortcullisSyncDrift"}', value: 1 }]
  - name: A takeover and a briefly held row raise nothing
    interval: 1m
    input_series:
      - *healthy
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="a"}'
        values: 1x5 0x60
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="a"}'
        values: 1x60
      - series: 'portcullis_sync_active{job="portcullis-sync",instance="b"}'
        values: 0x6 1x60
      - series: 'portcullis_sync_ready{job="portcullis-sync",instance="b"}'
        values: 1x60
      - series: 'portcullis_sync_held_changes{job="portcullis-sync",instance="b"}'
        values: 0x10 1 1 0x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []
