# promtool test rules rules_test.yml
# Each alert's input is healthy for an hour, when the alert must be silent, and then turns bad.
rule_files: [rules.yml]
group_eval_order: [streamdiff-recording, streamdiff-alerts]
evaluation_interval: 5m
tests:
  - interval: 1m
    input_series:
      - {series: streamdiff_peer_connection_failures_total, values: 0+120x10}
    promql_expr_test:
      - {expr: peer_discovery_fail_rate, eval_time: 10m, exp_samples: [{labels: peer_discovery_fail_rate, value: 2}]}

  - interval: 1m
    input_series:
      - {series: 'up{instance="a",job="streamdiff"}', values: 1x60 0x90}
    alert_rule_test:
      - {alertname: StreamDiffDown, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffDown",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_has_leader{instance="a",job="streamdiff"}', values: 1x60 0x90}
    alert_rule_test:
      - {alertname: StreamDiffNoLeader, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffNoLeader",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_leader_changes_total{instance="a",job="streamdiff"}', values: 1x60 2+1x90}
    alert_rule_test:
      - {alertname: StreamDiffFrequentElections, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffFrequentElections",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_member_up{instance="a",job="streamdiff",member="3"}', values: 1x60 0x90}
    alert_rule_test:
      - {alertname: StreamDiffMemberUnreachable, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMemberUnreachable",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_member_lag_seconds{instance="a",job="streamdiff",member="3"}', values: 2x60 45x90}
      - {series: 'streamdiff_member_up{instance="a",job="streamdiff",member="3"}', values: 1x151}
    alert_rule_test:
      - {alertname: StreamDiffMemberLagging, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMemberLagging",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_commit_duration_seconds_bucket{instance="a",job="streamdiff",le="0.4096"}', values: 0+60x60 3600x90}
      - {series: 'streamdiff_commit_duration_seconds_bucket{instance="a",job="streamdiff",le="0.8192"}', values: 0+60x151}
      - {series: 'streamdiff_commit_duration_seconds_bucket{instance="a",job="streamdiff",le="+Inf"}', values: 0+60x151}
    alert_rule_test:
      - {alertname: StreamDiffSlowCommits, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffSlowCommits",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_log_sync_duration_seconds_bucket{instance="a",job="streamdiff",le="0.4096"}', values: 0+60x60 3600x90}
      - {series: 'streamdiff_log_sync_duration_seconds_bucket{instance="a",job="streamdiff",le="0.8192"}', values: 0+60x151}
      - {series: 'streamdiff_log_sync_duration_seconds_bucket{instance="a",job="streamdiff",le="+Inf"}', values: 0+60x151}
    alert_rule_test:
      - {alertname: StreamDiffSlowDisk, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffSlowDisk",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_rpc_calls_total{instance="a",job="streamdiff",code="OK"}', values: 0+100x151}
      - {series: 'streamdiff_rpc_calls_total{instance="a",job="streamdiff",code="NOT_FOUND"}', values: 0+50x151}
      - {series: 'streamdiff_rpc_calls_total{instance="a",job="streamdiff",code="INTERNAL"}', values: 0x60 5+5x90}
    alert_rule_test:
      - {alertname: StreamDiffFailingCalls, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffFailingCalls",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_disk_free_bytes{instance="a",job="streamdiff"}', values: 1000x60 1000-5x90}
      - {series: 'streamdiff_disk_floor_bytes{instance="a",job="streamdiff"}', values: 100x151}
    alert_rule_test:
      - {alertname: StreamDiffDiskFilling, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffDiskFilling",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_read_only{instance="a",job="streamdiff"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffReadOnly, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffReadOnly",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_roots_differ{instance="a",job="streamdiff"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffRootsDiffer, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffRootsDiffer",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_reads_damaged_total{instance="a",job="streamdiff"}', values: 0x120 1x30}
    alert_rule_test:
      - {alertname: StreamDiffCorruptData, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCorruptData",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_repairing{instance="a",job="streamdiff"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffLongRepair, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffLongRepair",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_snapshot_breaker_state{instance="a",job="streamdiff",state="closed"}', values: 1x60 0x90}
    alert_rule_test:
      - {alertname: StreamDiffSnapshotsFailing, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffSnapshotsFailing",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_tls_certificate_seconds_left{instance="a",job="streamdiff"}', values: 2598000-60x151}
    alert_rule_test:
      - {alertname: StreamDiffCertificateExpiring, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCertificateExpiring",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_member_weight{instance="a",job="streamdiff",zone="a"}', values: 1x60 0x90}
    alert_rule_test:
      - {alertname: StreamDiffZoneDegraded, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffZoneDegraded",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_tls_certificate_seconds_left{instance="a",job="streamdiff"}', values: 23000-60x151}
      - {series: 'streamdiff_tls_certificate_lifetime_seconds{instance="a",job="streamdiff"}', values: 86400x151}
    alert_rule_test:
      - {alertname: StreamDiffCertificateExpiring, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCertificateExpiring",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_tls_certificate_unfit{instance="a",job="streamdiff"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffCertificateUnfit, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCertificateUnfit",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_tls_ca_seconds_left{instance="a",job="streamdiff"}', values: 126000-60x151}
      - {series: 'streamdiff_tls_ca_lifetime_seconds{instance="a",job="streamdiff"}', values: 604800x151}
    alert_rule_test:
      - {alertname: StreamDiffCAExpiring, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCAExpiring",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_tls_ca_seconds_left{instance="a",job="streamdiff"}', values: 15558000-60x151}
    alert_rule_test:
      - {alertname: StreamDiffCAExpiring, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCAExpiring",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_watches_out_of_range_total{instance="a",job="streamdiff"}', values: 0x60 1+1x90}
    alert_rule_test:
      - {alertname: StreamDiffWatchersLoseHistory, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffWatchersLoseHistory",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_build_info{instance="a",job="streamdiff",version="1"}', values: 1x151}
      - {series: 'streamdiff_build_info{instance="b",job="streamdiff",version="2"}', values: _x61 1x90}
    alert_rule_test:
      - {alertname: StreamDiffMixedVersions, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMixedVersions",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_migration_stalled{instance="a",job="streamdiff",keyspace="k"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffMigrationStalled, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMigrationStalled",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",problem="mirror_lag"}', values: _x61 1x90}
    alert_rule_test:
      - {alertname: StreamDiffMirrorLagging, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMirrorLagging",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_alarms{instance="a",job="streamdiff",level="critical"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffCriticalAlarm, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffCriticalAlarm",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_backup_age_seconds{instance="a",job="streamdiff"}', values: 0+60x150}
      - {series: 'streamdiff_backup_age_seconds{instance="b",job="streamdiff"}', values: 9000+60x150}
      - {series: 'streamdiff_backup_interval_seconds{instance="a",job="streamdiff"}', values: 1800x150}
    alert_rule_test:
      - {alertname: StreamDiffBackupOverdue, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffBackupOverdue",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_repository_backup_age_seconds{instance="a",job="streamdiff",repository="followed"}', values: 5x60 60+60x90}
      - {series: 'streamdiff_repository_backup_interval_seconds{instance="a",job="streamdiff",repository="followed"}', values: 10x150}
      - {series: 'streamdiff_repository_backup_age_seconds{instance="a",job="streamdiff",repository="nightly"}', values: 169200+60x150}
      - {series: 'streamdiff_repository_backup_failing{instance="a",job="streamdiff",repository="nightly"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffRepositoryBackupOverdue, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffRepositoryBackupOld, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffRepositoryBackupFailing, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffRepositoryBackupOverdue",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffRepositoryBackupOld",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffRepositoryBackupFailing",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_backup_failing{instance="a",job="streamdiff"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffBackupFailing, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffBackupFailing",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  - interval: 1m
    input_series:
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="failed"}', values: _x61 1x90}
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="unhealthy"}', values: _x61 1x90}
      - {series: 'streamdiff_rollout_problems{instance="b",job="streamdiff",keyspace="k",channel="c",problem="failed"}', values: _x61 1x90}
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="silent"}', values: _x61 1x90}
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="dropped_version"}', values: _x61 1x90}
      - {series: 'streamdiff_event_hook_failures_total{instance="a",job="streamdiff"}', values: 0x60 1+1x90}
      - {series: 'streamdiff_rollout_certificates_expiring{instance="a",job="streamdiff",keyspace="k"}', values: 0x60 1x90}
    alert_rule_test:
      - {alertname: StreamDiffMachinesFailed, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffMachinesSilent, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffMachineCertificatesExpiring, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffFleetNeedsAttention, eval_time: 1h, exp_alerts: []}
      - {alertname: StreamDiffEventHookFailing, eval_time: 1h, exp_alerts: []}
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffFleetNeedsAttention",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffEventHookFailing",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffMachinesFailed",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffMachinesSilent",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="StreamDiffMachineCertificatesExpiring",alertstate="firing"})
        eval_time: 150m
        exp_samples: [{labels: "{}", value: 1}]

  # Two machines stall for half an hour. Both members report them, and that makes one alert.
  - interval: 1m
    input_series:
      - {series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="stalled"}', values: _x61 2x30 stale}
      - {series: 'streamdiff_rollout_problems{instance="b",job="streamdiff",keyspace="k",channel="c",problem="stalled"}', values: _x61 2x30 stale}
    alert_rule_test:
      - {alertname: StreamDiffMachinesStalled, eval_time: 1h, exp_alerts: []}
      - alertname: StreamDiffMachinesStalled
        eval_time: 75m
        exp_alerts:
          - exp_labels: {severity: warning, job: streamdiff, keyspace: k, channel: c}
            exp_annotations:
              summary: 2 machines have been behind k for ten minutes without progress.
              description: Run `streamdiff health k` for their names, and read their logs.
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMachinesStalled",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: "{}", value: 1}]
      - {expr: ALERTS, eval_time: 2h, exp_samples: []}

  # A pod keeps dying. It is silent while Kubernetes waits, and has failed during its short attempts.
  - interval: 1m
    input_series:
      - series: 'streamdiff_rollout_problems{instance="a",job="streamdiff",keyspace="k",channel="c",problem="silent"}'
        values: _x61 1x3 stale _ 1x5 stale _ 1x7 stale _ 1x7 stale _ 1x7 stale
    promql_expr_test:
      - expr: count(ALERTS{alertname="StreamDiffMachinesSilent",alertstate="firing"})
        eval_time: 100m
        exp_samples: [{labels: "{}", value: 1}]
      - {expr: ALERTS, eval_time: 2h, exp_samples: []}

  # A rollout advances for an hour, with the candidate's machines behind. Then it halts, until a release removes its series.
  - interval: 1m
    input_series:
      - {series: 'streamdiff_rollout_machines{instance="a",job="streamdiff",keyspace="k",channel="c",state="behind"}', values: 1+1x60 0x60}
      - {series: 'streamdiff_rollout_halted{instance="a",job="streamdiff",keyspace="k",channel="c"}', values: 0x60 1x30 stale}
      - {series: 'streamdiff_rollout_halted{instance="b",job="streamdiff",keyspace="k",channel="c"}', values: 0x60 1x30 stale}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1h, exp_samples: []}
      - expr: count(ALERTS{alertname="StreamDiffRolloutHalted",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: "{}", value: 1}]
      - {expr: ALERTS, eval_time: 2h, exp_samples: []}
