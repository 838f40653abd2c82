# Prometheus rules for StreamDiff. Scrape each group as one job whose name contains "streamdiff".
groups:
  - name: streamdiff-recording
    rules:
      # Seconds.
      - record: consensus_commit_latency_99
        expr: histogram_quantile(0.99, rate(streamdiff_commit_duration_seconds_bucket[5m]))
      # Failed or broken connections to other members, per second.
      - record: peer_discovery_fail_rate
        expr: rate(streamdiff_peer_connection_failures_total[5m])

  - name: streamdiff-alerts
    rules:
      - alert: StreamDiffDown
        expr: up{job=~".*streamdiff.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: Check that the server runs with --http, and read its log.
      - alert: StreamDiffNoLeader
        expr: streamdiff_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader."
          description: Start or reconnect a majority of the voters.
      - alert: StreamDiffFrequentElections
        expr: increase(streamdiff_leader_changes_total[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw four or more elections in 15 minutes."
          description: Check disk and network latency, or raise --election.
      - alert: StreamDiffMemberUnreachable
        expr: max by (job, member) (streamdiff_member_up == 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is unreachable for at least one member."
          description: Start it or check the network. Remove it if it is lost for good.
      - alert: StreamDiffMemberLagging
        expr: streamdiff_member_lag_seconds > 30 and streamdiff_member_up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is more than 30 s behind its leader."
          description: Check its disk, and its link with streamdiff status --sessions.
      - alert: StreamDiffSlowCommits
        expr: consensus_commit_latency_99 > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the commits on {{ $labels.instance }} take more than 500 ms."
          description: Compare with the log sync time and the round-trip times of the members.
      - alert: StreamDiffSlowDisk
        expr: histogram_quantile(0.99, rate(streamdiff_log_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the log syncs on {{ $labels.instance }} take more than 500 ms."
          description: Move other load off the disk, or use a faster one.
      - alert: StreamDiffFailingCalls
        expr: |
          sum without (code) (rate(streamdiff_rpc_calls_total{code=~"UNKNOWN|INTERNAL|DATA_LOSS|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED"}[5m]))
          / sum without (code) (rate(streamdiff_rpc_calls_total[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the calls to {{ $labels.instance }} fail."
          description: Look at the status codes on the dashboard, and read the server's log.
      - alert: StreamDiffDiskFilling
        expr: predict_linear(streamdiff_disk_free_bytes[1h], 4 * 3600) < streamdiff_disk_floor_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will refuse new data within four hours."
          description: Add disk space, or delete data and run streamdiff compact.
      - alert: StreamDiffReadOnly
        expr: streamdiff_read_only == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes."
          description: streamdiff status gives the reason, usually disk space.
      - alert: StreamDiffRootsDiffer
        expr: streamdiff_roots_differ == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports members with different states."
          description: Run streamdiff verify --group.
      - alert: StreamDiffCorruptData
        expr: increase(streamdiff_reads_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has read corrupt data."
          description: Check the disk, and run streamdiff verify --deep.
      - alert: StreamDiffLongRepair
        expr: streamdiff_repairing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been repairing its state for 30 minutes."
          description: streamdiff status shows an alarm if the repair makes no progress.
      - alert: StreamDiffBackupOverdue
        expr: min by (job) (streamdiff_backup_age_seconds) > 2 * max by (job) (streamdiff_backup_interval_seconds)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "No member of {{ $labels.job }} has made a backup for two intervals."
          description: streamdiff status gives the reason. streamdiff snapshot create makes a backup now.
      - alert: StreamDiffBackupFailing
        expr: streamdiff_backup_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The snapshot hook of {{ $labels.instance }} has failed."
          description: The server's log has the hook's output. Remove the cause, then run streamdiff snapshot create.
      - alert: StreamDiffRepositoryBackupOverdue
        expr: >-
          min by (job, repository) (streamdiff_repository_backup_age_seconds)
          > 2 * max by (job, repository) (streamdiff_repository_backup_interval_seconds) + 300
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The continuous backup of {{ $labels.job }} to {{ $labels.repository }} has stopped."
          description: Check that streamdiff repo backup --follow is running. streamdiff status shows its last failure.
      - alert: StreamDiffRepositoryBackupOld
        expr: >-
          min by (job, repository) (streamdiff_repository_backup_age_seconds) > 2 * 86400
          unless on (job, repository) streamdiff_repository_backup_interval_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.repository }} has had no backup of {{ $labels.job }} for two days."
          description: Run streamdiff repo backup. If the repository is no longer used, run streamdiff status --forget-repository.
      - alert: StreamDiffRepositoryBackupFailing
        expr: max by (job, repository) (streamdiff_repository_backup_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup of {{ $labels.job }} to {{ $labels.repository }} has failed."
          description: streamdiff status gives the reason.
      - alert: StreamDiffSnapshotsFailing
        expr: streamdiff_snapshot_breaker_state{state="closed"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stopped taking snapshots."
          description: Remove the cause that streamdiff status names, then run streamdiff snapshot reset.
      - alert: StreamDiffCertificateExpiring
        # With "unless", the rule also covers a release that does not export the lifetime.
        expr: >-
          streamdiff_tls_certificate_seconds_left < 30 * 86400
          unless streamdiff_tls_certificate_seconds_left >= streamdiff_tls_certificate_lifetime_seconds / 5
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: Replace the file. The server reloads it by itself.
      - alert: StreamDiffCertificateUnfit
        expr: streamdiff_tls_certificate_unfit == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The other members would refuse the certificate in the file of {{ $labels.instance }}."
          description: Correct what streamdiff status names before you restart any member.
      - alert: StreamDiffCAExpiring
        expr: >-
          streamdiff_tls_ca_seconds_left < 180 * 86400
          unless streamdiff_tls_ca_seconds_left >= streamdiff_tls_ca_lifetime_seconds / 5
        labels: {severity: warning}
        annotations:
          summary: "A CA that {{ $labels.instance }} trusts expires in {{ $value | humanizeDuration }}."
          description: Add a new CA to the CA file, then reissue the certificates.
      - alert: StreamDiffZoneDegraded
        expr: streamdiff_member_weight{zone!=""} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} in zone {{ $labels.zone }} has no good connection to a quorum."
          description: Check the zone's network, or raise degraded-latency if the distance is expected.
      - alert: StreamDiffWatchersLoseHistory
        expr: rate(streamdiff_watches_out_of_range_total[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Watchers of {{ $labels.instance }} keep falling behind its history and have to scan again."
          description: Raise --watch-history, or make the watchers read faster.
      # Every member judges the machines of the whole group, as `streamdiff health NAME` does.
      - alert: StreamDiffMirrorLagging
        expr: min by (job, keyspace) (streamdiff_rollout_problems{problem="mirror_lag"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The mirror of {{ $labels.keyspace }} is more than five minutes behind."
          description: Check that `mirror --follow` runs and reaches both groups, or detach the keyspace.
      - alert: StreamDiffMachinesFailed
        expr: >-
          max by (job, keyspace, channel)
          (sum without (problem) (streamdiff_rollout_problems{problem=~"failed|unhealthy|held"})) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} machines have failed to deploy {{ $labels.keyspace }}, or fail their health check."
          description: Run `streamdiff health {{ $labels.keyspace }}` for their names, the causes and the remedies.
      # The server has already waited for ten minutes.
      - alert: StreamDiffMachinesStalled
        expr: max by (job, keyspace, channel) (streamdiff_rollout_problems{problem="stalled"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} machines have been behind {{ $labels.keyspace }} for ten minutes without progress."
          description: Run `streamdiff health {{ $labels.keyspace }}` for their names, and read their logs.
      - alert: StreamDiffFleetNeedsAttention
        expr: max by (job, keyspace, problem) (streamdiff_rollout_problems{problem=~"dropped_version|incomplete_list"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.keyspace }} has the problem {{ $labels.problem }}."
          description: Run `streamdiff health {{ $labels.keyspace }}` for the cause and the remedy.
      - alert: StreamDiffEventHookFailing
        expr: increase(streamdiff_event_hook_failures_total[1h]) > 0 or increase(streamdiff_event_hook_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The event hook of {{ $labels.instance }} has missed an event."
          description: The server's log has the event and the hook's output.
      # Machines that have returned from a dropped candidate count as current, so no other alert shows a halt.
      - alert: StreamDiffRolloutHalted
        expr: max by (job, keyspace, channel) (streamdiff_rollout_halted) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The rollout to {{ $labels.keyspace }}:{{ $labels.channel }} has halted."
          description: Run `streamdiff status {{ $labels.keyspace }}` for the cause. The next release clears this alert.
      # A pod that keeps dying reports after each restart. The range bridges attempts that are too short for StreamDiffMachinesFailed.
      - alert: StreamDiffMachinesSilent
        expr: max by (job, keyspace) (sum without (channel) (max_over_time(streamdiff_rollout_problems{problem="silent"}[6m]))) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} followers of {{ $labels.keyspace }} have stopped reporting."
          description: Run `streamdiff rollout status` for their names, and `streamdiff rollout forget` for retired machines.
      - alert: StreamDiffMachineCertificatesExpiring
        expr: max by (job, keyspace) (streamdiff_rollout_certificates_expiring) > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificates of {{ $value }} followers of {{ $labels.keyspace }} expire soon."
          description: Run `streamdiff rollout status` for their names, and renew the certificates.
      - alert: StreamDiffMixedVersions
        expr: count by (job) (count by (job, version) (streamdiff_build_info)) > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The members of {{ $labels.job }} run different releases."
          description: Finish the upgrade.
      - alert: StreamDiffMigrationStalled
        expr: streamdiff_migration_stalled == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The migration of keyspace {{ $labels.keyspace }} is not copying."
          description: Run `streamdiff migrate status` for the cause.
      - alert: StreamDiffCriticalAlarm
        expr: streamdiff_alarms{level="critical"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs an operator."
          description: Its status page names the problem and the remedy.
