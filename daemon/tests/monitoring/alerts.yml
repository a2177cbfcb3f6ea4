# For `promtool test rules`. Each case lists all alerts that fire, so it also shows that the others stay silent.
rule_files: [../../../config/alerts.yml]
evaluation_interval: 15s

tests:
  - name: a first outage that is over before the next scrape fires, and ends
    interval: 15s
    input_series:
      - { series: 'tollgate_unreachable_total{job="t", instance="a", reason="no_answer"}', values: 0x40 3x40 }
      - { series: 'tollgate_unreachable_total{job="t", instance="b", reason="allowed"}', values: 0x40 3x40 }
    promql_expr_test:
      - { expr: &firing 'count by (alertname, job, instance) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m30s
        exp_samples: [{ labels: '{alertname="TollgateQuotaUnreachable", job="t", instance="a"}', value: 1 }]
      - { expr: *firing, eval_time: 16m, exp_samples: [] }

  - name: denials before a node's first scrape fire, and a gap in the scrapes does not repeat them
    interval: 15s
    input_series:
      - { series: 'tollgate_unreachable_total{job="t", instance="a", reason="no_session"}', values: _x40 2x40 _x60 2x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m30s
        exp_samples: [{ labels: '{alertname="TollgateQuotaUnreachable", job="t", instance="a"}', value: 1 }]
      - { expr: *firing, eval_time: 16m, exp_samples: [] }
      - { expr: *firing, eval_time: 36m, exp_samples: [] }

  - name: a node that is down fires under any job's name, but neither a restart nor another product does
    interval: 15s
    input_series:
      - { series: 'up{job="gate", instance="down"}', values: 1x3 0x60 }
      - { series: 'tollgate_build_info{job="gate", instance="down"}', values: 1x3 stale }
      - { series: 'up{job="gate", instance="restarted"}', values: 1x54 0 0 1x6 }
      - { series: 'up{job="tollgate", instance="never started"}', values: 0x63 }
      - { series: 'up{job="database", instance="other"}', values: 0x63 }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="TollgateNodeDown", job="gate", instance="down"}', value: 1 }
          - { labels: '{alertname="TollgateNodeDown", job="tollgate", instance="never started"}', value: 1 }

  - name: a cluster whose nodes all vanish fires, but not one that scales down
    interval: 15s
    input_series:
      - { series: 'up{job="gone", instance="a"}', values: 1x3 stale }
      - { series: 'tollgate_build_info{job="gone", instance="a"}', values: 1x3 stale }
      - { series: 'up{job="smaller", instance="a"}', values: 1x3 stale }
      - { series: 'tollgate_build_info{job="smaller", instance="a"}', values: 1x3 stale }
      - { series: 'up{job="smaller", instance="b"}', values: 1x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [{ labels: '{alertname="TollgateClusterGone", job="gone"}', value: 1 }] }

  - name: files that differ for ten minutes fire, but neither a rollout, nor nodes without files, nor another cluster do
    interval: 15s
    input_series:
      - { series: 'tollgate_files_digest{job="differs", instance="a"}', values: 4294967295x80 }
      - { series: 'tollgate_files_digest{job="differs", instance="b"}', values: 4294967294x60 4294967295x19 }
      - { series: 'tollgate_files_digest{job="differs", instance="no files"}', values: 0x80 }
      - { series: 'tollgate_files_digest{job="rollout", instance="a"}', values: 8x80 }
      - { series: 'tollgate_files_digest{job="rollout", instance="b"}', values: 7x36 8x43 }
      - { series: 'tollgate_files_digest{job="agrees", instance="a"}', values: 9x80 }
      - { series: 'tollgate_files_digest{job="agrees", instance="no files"}', values: 0x80 }
      - { series: 'tollgate_files_digest{job="empty", instance="no files"}', values: 0x80 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - { expr: *firing, eval_time: 10m30s, exp_samples: [{ labels: '{alertname="TollgateFilesDiffer", job="differs"}', value: 1 }] }
      - { expr: *firing, eval_time: 16m, exp_samples: [] }

  - name: a backup that succeeds at the next try and a secret that arrives late stay silent
    interval: 15s
    input_series:
      - { series: 'tollgate_backup_last_success{job="t"}', values: 1x3 0x4 1x20 }
      - { series: 'tollgate_control_unresolved{job="t"}', values: 0x3 1x8 0x16 }
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - { expr: *firing, eval_time: 7m, exp_samples: [] }

  - name: every other alert is silent for ten healthy minutes, and fires when its condition lasts
    interval: 15s
    input_series:
      - { series: 'tollgate_audit_ready{job="t"}', values: 1x40 0x80 }
      - { series: 'tollgate_config_last_reload_success{job="t"}', values: 1x40 0x80 }
      - { series: 'tollgate_ledger_leader{job="t"}', values: 1x40 0x80 }
      - { series: 'tollgate_clock_waits{job="t"}', values: 0x40 1x80 }
      - { series: 'tollgate_ledger_members{job="t", of="voters"}', values: 3x121 }
      - { series: 'tollgate_ledger_members{job="t", of="voters_reachable"}', values: 3x40 2x80 }
      - { series: 'tollgate_control_age_seconds{job="t"}', values: 1x40 9x80 }
      - { series: 'tollgate_raft_elections_total{job="t"}', values: 1x40 1+1x80 }
      - { series: 'tollgate_clock_offset_seconds{job="t"}', values: 0.1x40 -0.3x80 }
      - { series: 'tollgate_raft_fsync_seconds_bucket{job="t", le="0.01"}', values: 0+15x40 600x80 }
      - { series: 'tollgate_raft_fsync_seconds_bucket{job="t", le="0.25"}', values: 0+15x121 }
      - { series: 'tollgate_raft_fsync_seconds_bucket{job="t", le="+Inf"}', values: 0+15x121 }
      - { series: 'tollgate_ledger_conflicts{job="t"}', values: 0x40 1x80 }
      - { series: 'tollgate_control_unresolved{job="t"}', values: 0x40 2x80 }
      - { series: 'tollgate_backup_last_success{job="t"}', values: 1x40 0x80 }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TollgateAuditNotWritten", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateReloadRejected", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateNoLeader", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateClockWaits", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateVoterOffline", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateGrantsStale", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateLeaderUnstable", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateClockDrifts", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateDiskSlow", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateLimitsDiffer", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateResourcesInactive", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateBackupFailed", job="t"}', value: 1 }

  - name: a trouble that no other metric shows fires when it lasts
    interval: 15s
    input_series:
      - { series: 'tollgate_trouble{job="t", kind="restart"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="command"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="stops"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="issuer"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="decider"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="certificate"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="failing_disk"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="used_up"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="lost_quota"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="stray"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="old_node"}', values: 0x40 1x280 }
      - { series: 'tollgate_trouble{job="t", kind="disk_full"}', values: 0x40 1x280 }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 75m
        exp_samples:
          - { labels: '{alertname="TollgateRestartNeeded", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateCommandCannotStart", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateStopsNotStored", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateIssuerFailing", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateDeciderFailing", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateCertificateEnds", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateDiskFailing", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateWindowsUsedUp", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateQuotaLost", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateRemovedNodeMayServe", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateOldNode", job="t"}', value: 1 }
          - { labels: '{alertname="TollgateDiskNearlyFull", job="t"}', value: 1 }

  - name: calls that keep failing fire when the leader has counted them for two minutes
    interval: 15s
    input_series:
      - { series: 'tollgate_failing_callers{job="t", instance="a"}', values: 0x40 2x20 0x20 }
      - { series: 'tollgate_failing_callers{job="t", instance="b"}', values: 0x82 }
    promql_expr_test:
      - { expr: *firing, eval_time: 11m, exp_samples: [] }
      - { expr: *firing, eval_time: 14m, exp_samples: [{ labels: '{alertname="TollgateCallsKeepFailing", job="t"}', value: 1 }] }
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: a server that keeps failing fires once for all nodes, and one failure that no call follows does not
    interval: 15s
    input_series:
      - { series: 'tollgate_server_health{job="t", instance="a", server="crm", state="failing"}', values: 0x40 1x20 0x20 }
      - { series: 'tollgate_server_health{job="t", instance="b", server="crm", state="silent"}', values: 0x40 1x41 }
      - { series: 'tollgate_upstream_errors_total{job="t", instance="a", server="crm", code="upstream_connect"}', values: _x40 1+1x20 21x20 }
      - { series: 'tollgate_upstream_errors_total{job="t", instance="b", server="crm", code="upstream_silent"}', values: 0x40 1x41 }
      - { series: 'tollgate_server_health{job="t", instance="a", server="rare", state="failing"}', values: 0x40 1x41 }
      - { series: 'tollgate_upstream_errors_total{job="t", instance="a", server="rare", code="upstream_status"}', values: 4x40 5x41 }
    promql_expr_test:
      - { expr: *firing, eval_time: 11m, exp_samples: [] }
      - expr: count by (alertname, server) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: [{ labels: '{alertname="TollgateServerDown", server="crm"}', value: 1 }]
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: a server that throttles for minutes fires, and a short burst of 429 does not
    interval: 15s
    input_series:
      - { series: 'tollgate_server_health{job="t", instance="a", server="search", state="throttled"}', values: 0x40 1x20 0x20 }
      - { series: 'tollgate_upstream_errors_total{job="t", instance="a", server="search", code="upstream_throttled"}', values: _x40 9+9x20 189x20 }
      - { series: 'tollgate_server_health{job="t", instance="a", server="burst", state="throttled"}', values: 0x40 1x41 }
      - { series: 'tollgate_upstream_errors_total{job="t", instance="a", server="burst", code="upstream_throttled"}', values: 0x40 30x41 }
    promql_expr_test:
      - { expr: *firing, eval_time: 12m, exp_samples: [] }
      - expr: count by (alertname, server) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: [{ labels: '{alertname="TollgateServerThrottled", server="search"}', value: 1 }]
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: a server that is at its limit for minutes fires, and a short burst does not
    interval: 15s
    input_series:
      - { series: 'tollgate_server_busy_total{job="t", instance="a", server="search"}', values: 0x40 9+9x20 189x20 }
      - { series: 'tollgate_server_busy_total{job="t", instance="a", server="burst"}', values: 0x40 30x41 }
    promql_expr_test:
      - { expr: *firing, eval_time: 12m, exp_samples: [] }
      - expr: count by (alertname, server) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples: [{ labels: '{alertname="TollgateServerAtItsLimit", server="search"}', value: 1 }]
      - { expr: *firing, eval_time: 18m, exp_samples: [] }

  - name: a budget fires at 80 %, once for all nodes, and ends with its window
    interval: 15s
    input_series:
      - { series: 'tollgate_budget_spent_ratio{job="t", instance="a", grant="design"}', values: 0.79x40 0.8x20 0x20 }
      - { series: 'tollgate_budget_spent_ratio{job="t", instance="b", grant="design"}', values: 0.79x40 0.8x20 0x20 }
      - { series: 'tollgate_budget_spent_ratio{job="t", instance="a", grant="sales"}', values: 0.79x82 }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - { expr: *firing, eval_time: 10m30s, exp_samples: [{ labels: '{alertname="TollgateBudgetNearlySpent", job="t"}', value: 1 }] }
      - { expr: *firing, eval_time: 16m, exp_samples: [] }
