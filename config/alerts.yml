# Alerting rules for Prometheus. `rule_files` in prometheus.yml names this file; docs/src/cluster.md explains the cluster.
# Each kind of `tollgate_trouble` has a rule. Where a rule also reads another metric, that one warns sooner.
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
        expr: |
          tollgate_audit_ready == 0
            or max without (kind) (tollgate_trouble{kind="audit"}) == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit trail"
          description: "Calls are denied until it can. Make room on the disk, or repair the sink."

      - alert: TollgateDiskNearlyFull
        expr: max without (kind) (tollgate_trouble{kind="disk_full"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of the audit trail of {{ $labels.instance }} is nearly full"
          description: "Calls are denied when it is full. Make room on the disk, or lower `keep`."

      - alert: TollgateReloadRejected
        expr: |
          tollgate_config_last_reload_success == 0
            or max without (kind) (tollgate_trouble{kind="reload"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejected its changed configuration"
          description: "The former one stays active. `tollgate status` shows the first error."

      - alert: TollgateRestartNeeded
        expr: max without (kind) (tollgate_trouble{kind="restart"}) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs a restart for changes in its files"
          description: "`tollgate status` names the keys. Until then, their earlier values stay in force."

      - alert: TollgateCommandCannotStart
        expr: max without (kind) (tollgate_trouble{kind="command"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot start the command of a server"
          description: "`tollgate status` names the server and the remedy."

      - alert: TollgateStopsNotStored
        expr: max without (kind) (tollgate_trouble{kind="stops"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot store the stops that are in force"
          description: "After a restart it would serve stopped grants until it hears a leader. Repair its data directory."

      - alert: TollgateIssuerFailing
        expr: max without (kind) (tollgate_trouble{kind="issuer"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a problem with an identity provider"
          description: "`tollgate status` says why. Known keys and valid tokens stay in use, but sign-ins, refreshes, exchanges or tokens of a new key may fail."

      - alert: TollgateDeciderFailing
        expr: max without (kind) (tollgate_trouble{kind="decider"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets no answer from a decision server or a scanner"
          description: "The calls that need it are denied, or their results withheld. `tollgate status` names it."

      - alert: TollgateCertificateEnds
        expr: max without (kind) (tollgate_trouble{kind="certificate"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires soon, or has expired"
          description: "`tollgate status` names the file. The gateway serves a renewed one without a restart."

  - name: tollgate-cluster
    rules:
      - alert: TollgateNoLeader
        expr: |
          tollgate_ledger_leader == 0
            or max without (kind) (tollgate_trouble{kind="no_leader"}) == 1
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
        expr: |
          tollgate_clock_waits == 1
            or max without (kind) (tollgate_trouble{kind="clock_waits"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not trust its clock"
          description: "Correct the clocks of the voters. If the present time is right, run `tollgate cluster accept-clock`."

      - alert: TollgateVoterOffline
        # The nodes of a cluster are the instances of one job.
        expr: |
          max by (job) (tollgate_ledger_members{of="voters_reachable"}) < max by (job) (tollgate_ledger_members{of="voters"})
            or max by (job) (tollgate_trouble{kind="voter_offline"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A voter of {{ $labels.job }} is offline"
          description: "`tollgate cluster status` names it. Start it, or replace it if it is lost."

      - alert: TollgateGrantsStale
        expr: |
          tollgate_control_age_seconds > 2
            or max without (kind) (tollgate_trouble{kind="unconfirmed"}) == 1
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
        expr: |
          abs(tollgate_clock_offset_seconds) > 0.25
            or max without (kind) (tollgate_trouble{kind="wrong_clock"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of the other voters"
          description: "Check its NTP service."

      - alert: TollgateDiskSlow
        expr: |
          histogram_quantile(0.99, rate(tollgate_raft_fsync_seconds_bucket[5m])) > 0.05
            or max without (kind) (tollgate_trouble{kind="slow_disk"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: "The first call of a counter waits for it."

      - alert: TollgateLimitsDiffer
        expr: |
          tollgate_ledger_conflicts > 0
            or max without (kind) (tollgate_trouble{kind="limits_differ"}) == 1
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

      - alert: TollgateOldNode
        expr: tollgate_trouble{kind="old_node"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A node of {{ $labels.job }} has a release that is too old to serve"
          description: "`tollgate status` names the node. Upgrade it, or remove it from the cluster and the load balancer."

      - alert: TollgateBudgetNearlySpent
        expr: max by (job, grant) (tollgate_budget_spent_ratio) >= 0.8
        labels: { severity: warning }
        annotations:
          summary: "The grant {{ $labels.grant }} has spent {{ $value | humanizePercentage }} of its budget"
          description: "`tollgate usage --by person,tool --grant {{ $labels.grant }}` says where it went. Its priced calls are denied when nothing is left."

      # A node knows only the last state of a server that gets no calls, so both rules also need recent failures.
      - alert: TollgateServerDown
        expr: |
          max by (job, server) (
            (tollgate_server_health{state="failing"} == 1 or tollgate_server_health{state="silent"} == 1)
              and ignoring (state) sum without (code) (increase(tollgate_upstream_errors_total[5m])) >= 2
          )
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The server {{ $labels.server }} fails the calls of {{ $labels.job }}"
          description: "`tollgate server show {{ $labels.server }}` says why, and `tollgate server test {{ $labels.server }}` tries it again."

      - alert: TollgateServerThrottled
        expr: |
          max by (job, server) (
            tollgate_server_health{state="throttled"} == 1
              and ignoring (state) sum without (code) (increase(tollgate_upstream_errors_total[2m])) > 0
          )
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "The server {{ $labels.server }} keeps answering {{ $labels.job }} with 429"
          description: "`tollgate audit --since 10m --server {{ $labels.server }} --by grant` shows who calls it most. Limit those, or raise its quota."

      - alert: TollgateServerAtItsLimit
        expr: sum by (job, server) (increase(tollgate_server_busy_total[2m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "A limit of the server {{ $labels.server }} keeps denying the calls of {{ $labels.job }}"
          description: "The server's page in the dashboard shows which limit is full, and who uses most of it. Limit those callers, or raise the limit."

      - alert: TollgateCallsKeepFailing
        expr: max by (job) (tollgate_failing_callers) > 0
        for: 2m
        labels: { severity: info }
        annotations:
          summary: "Agents of {{ $labels.job }} keep calling a tool that fails"
          description: "The dashboard's Overview names each caller and tool, and can stop the caller. `tollgate audit --failed` shows the calls."

      - alert: TollgateResourcesInactive
        expr: |
          tollgate_control_unresolved > 0
            or max without (kind) (tollgate_trouble{kind="inactive"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot activate some of the cluster's grants, policies or servers"
          description: "`tollgate cluster status` on a voter names them and says what this node lacks, such as a secret's file."

      - alert: TollgateBackupFailed
        # A voter tries again every minute.
        expr: |
          tollgate_backup_last_success == 0
            or max without (kind) (tollgate_trouble{kind="backup"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot make its scheduled backup"
          description: "Its log says why. Check that `cluster.backups.dir` has room, and that the gateway's user can write to it."

      - alert: TollgateDiskFailing
        expr: max by (job) (tollgate_trouble{kind="failing_disk"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The disk of a voter of {{ $labels.job }} cannot write in time"
          description: "`tollgate cluster status` names the voter. Stop no other voter until that disk is repaired or replaced."

      - alert: TollgateWindowsUsedUp
        expr: max by (job) (tollgate_trouble{kind="used_up"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Limits of {{ $labels.job }} deny calls because their counts are not known"
          description: "That follows a restore or a jump of the clock. Wait for their windows to end, or run `tollgate limits open`."

      - alert: TollgateQuotaLost
        expr: max by (job) (tollgate_trouble{kind="lost_quota"}) == 1
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "A node of {{ $labels.job }} has taken quota with it"
          description: "Its limits admit less until their windows end. `tollgate limits show` names them, and `tollgate limits credit` gives it back."

      - alert: TollgateRemovedNodeMayServe
        expr: max by (job) (tollgate_trouble{kind="stray"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A node that was removed from {{ $labels.job }} may still serve"
          description: "It follows no stop. `tollgate cluster status` names it: end it, and run `tollgate cluster forget`."
