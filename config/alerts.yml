# Alerting rules for Prometheus. `rule_files` in prometheus.yml names this file; docs/src/cluster.md explains the cluster.
groups:
  - name: tollgate
    rules:
      - alert: TollgateNodeDown
        # A job belongs to Tollgate if its name says so, or if one of its nodes was scraped in the last day.
        expr: |
          up{job=~".*tollgate.*"} == 0
            or (up == 0 and on (job) group by (job) (last_over_time(tollgate_build_info[1d])))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Start it, or see its log. If it runs, its listener may not serve `metrics`."

      - alert: TollgateClusterGone
        # Service discovery drops a node that is gone, and `up` with it.
        expr: group by (job) (last_over_time(tollgate_build_info[1h])) unless group by (job) (up)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no nodes any more"
          description: "Start them. If the cluster was removed on purpose, this alert ends after an hour."

      - alert: TollgateAuditNotWritten
        expr: tollgate_audit_ready == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit trail"
          description: "Calls are denied until it can. Make room on the disk, or repair the sink."

      - alert: TollgateReloadRejected
        expr: tollgate_config_last_reload_success == 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejected its changed configuration"
          description: "The former one stays active. `tollgate status` shows the first error."

  - name: tollgate-cluster
    rules:
      - alert: TollgateNoLeader
        expr: tollgate_ledger_leader == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: "No quota can be leased. `tollgate cluster status` names the voters to start."

      - alert: TollgateQuotaUnreachable
        # The second half finds a series that was above 0 when it was first scraped, in which `increase` sees no rise.
        expr: |
          sum without (reason) (
            increase(tollgate_unreachable_total{reason!="allowed"}[5m]) > 0
              or (
                tollgate_unreachable_total{reason!="allowed"} > 0
                  unless last_over_time(tollgate_unreachable_total[1d] offset 5m)
              )
          )
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} denies calls because it cannot obtain quota"
          description: "`tollgate cluster status` on this node shows why."

      - alert: TollgateClockWaits
        expr: tollgate_clock_waits == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not trust its clock"
          description: "Correct the clocks of the voters. If the present time is right, run `tollgate cluster accept-clock`."

      - alert: TollgateVoterOffline
        # The nodes of a cluster are the instances of one job.
        expr: max by (job) (tollgate_ledger_members{of="voters_reachable"}) < max by (job) (tollgate_ledger_members{of="voters"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A voter of {{ $labels.job }} is offline"
          description: "`tollgate cluster status` names it. Start it, or replace it if it is lost."

      - alert: TollgateGrantsStale
        expr: tollgate_control_age_seconds > 2
        for: 10s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is cut off from the cluster's grants"
          description: "It rejects them once they are older than `cluster.freshness_max`."

      - alert: TollgateLeaderUnstable
        expr: increase(tollgate_raft_elections_total[10m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} stands for election again and again"
          description: "Check the disks of the voters and the network between them."

      - alert: TollgateClockDrifts
        expr: abs(tollgate_clock_offset_seconds) > 0.25
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of the other voters"
          description: "Check its NTP service."

      - alert: TollgateDiskSlow
        expr: histogram_quantile(0.99, rate(tollgate_raft_fsync_seconds_bucket[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: "The first call of a counter waits for it."

      - alert: TollgateLimitsDiffer
        expr: tollgate_ledger_conflicts > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Nodes define a limit differently"
          description: "The smallest `max` of a voter applies. `tollgate cluster status` names the limit; finish the rollout."

      - alert: TollgateFilesDiffer
        # The digest of a node without grants, policies and servers in its files is 0.
        expr: min by (job) (tollgate_files_digest != 0) != max by (job) (tollgate_files_digest)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} have different grants, policies or servers in their files"
          description: "`tollgate cluster status` on a voter names the difference. Give all nodes the same files, and reload them."

      - alert: TollgateResourcesInactive
        expr: tollgate_control_unresolved > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot activate some of the cluster's grants, policies or servers"
          description: "`tollgate cluster status` on a voter names them and says what this node lacks, such as a secret's file."

      - alert: TollgateBackupFailed
        # A voter tries again every minute.
        expr: tollgate_backup_last_success == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot make its scheduled backup"
          description: "Its log says why. Check that `cluster.backups.dir` has room, and that the gateway's user can write to it."
