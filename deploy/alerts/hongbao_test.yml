# Run by tests/operations/metrics/alerts.rs: `promtool test rules hongbao_test.yml`. Every case has the scrape interval of the
# manual's sample. That test runs them again with every fourth sample, as Prometheus scrapes by default.
rule_files: [hongbao.yml]
evaluation_interval: 15s
group_eval_order: [hongbao]

tests:
  - name: everything is wrong, and every alert fires
    interval: 15s
    input_series:
      - { series: 'hongbao_final_system_failures_total{service="opener"}', values: '0+30x40' }
      - { series: hongbao_slot_running, values: '1x40' }
      - { series: 'hongbao_shakes_total{outcome="nothing"}', values: '0+15x40' }
      - { series: 'hongbao_packets_issued_total{slot="1"}', values: '12345678x40' }
      - { series: 'hongbao_claims_total{outcome="failed",instance="a1"}', values: '0+1x40' }
      - { series: 'hongbao_shed_total{class="shake"}', values: '0+15x40' }
      - { series: 'hongbao_open_duration_seconds_bucket{le="1"}', values: '0+98x40' }
      - { series: 'hongbao_open_duration_seconds_bucket{le="3"}', values: '0+100x40' }
      - { series: 'hongbao_open_duration_seconds_bucket{le="+Inf"}', values: '0+100x40' }
      - { series: hongbao_queue_oldest_age_seconds, values: '0+15x40' }
      - { series: 'hongbao_queue_messages{state="dead"}', values: '12345678x40' }
      - { series: 'hongbao_settled_openings_total{outcome="forged"}', values: '0x30 1x10' }
      - { series: 'hongbao_panics_total{instance="a1"}', values: '0x30 1x10' }
      - { series: 'hongbao_control_restarts_total{instance="a1"}', values: '0x30 1x10' }
      - { series: 'up{job="hongbao",instance="c1"}', values: '0x40' }
      - { series: 'hongbao_serving{instance="a1"}', values: '0x40' }
      - { series: 'hongbao_zone_lost{of="c"}', values: '1x40' }
      - { series: 'hongbao_zone_degraded{of="a"}', values: '1x40' }
      - { series: 'hongbao_groups_without_vote{instance="a1"}', values: '1x40' }
      - { series: 'hongbao_store_stalled{instance="a1"}', values: '1x40' }
      - { series: 'hongbao_wall_clock_ahead_seconds{instance="a1"}', values: '-3600x40' }
      - { series: 'hongbao_certificate_expires_seconds{instance="a1"}', values: '86400x40' }
      - { series: hongbao_unauthorized_total, values: '0+60x40' }
      - { series: 'hongbao_key_set_failing{instance="a1",name="login"}', values: '1x40' }
      - { series: 'hongbao_refusals_total{port="edge",reason="calls"}', values: '0+30x40' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FinalSystemFailures"}', value: 1 }
          - { labels: '{alertname="NoPacketsGoOut"}', value: 1 }
          - { labels: '{alertname="ClaimsFail"}', value: 1 }
          - { labels: '{alertname="CrowdIsTooLarge"}', value: 1 }
          - { labels: '{alertname="OpensAreSlow"}', value: 1 }
          - { labels: '{alertname="SettlementIsBehind"}', value: 1 }
          - { labels: '{alertname="DeadLetters"}', value: 1 }
          - { labels: '{alertname="ForgedOpenings"}', value: 1 }
          - { labels: '{alertname="Panics"}', value: 1 }
          - { labels: '{alertname="EtcdServiceRestarts"}', value: 1 }
          - { labels: '{alertname="ZoneIsLost"}', value: 1 }
          - { labels: '{alertname="ZoneIsDegraded"}', value: 1 }
          - { labels: '{alertname="NodeIsDown"}', value: 1 }
          - { labels: '{alertname="NodeDoesNotServe"}', value: 1 }
          - { labels: '{alertname="QuorumIsLost"}', value: 1 }
          - { labels: '{alertname="DiskDoesNotVote"}', value: 1 }
          - { labels: '{alertname="StoreIsStalled"}', value: 1 }
          - { labels: '{alertname="WallClockIsWrong"}', value: 1 }
          - { labels: '{alertname="CertificateEnds"}', value: 1 }
          - { labels: '{alertname="SessionsAreRefused"}', value: 1 }
          - { labels: '{alertname="LoginKeysAreStale"}', value: 1 }
          - { labels: '{alertname="CallersAreRefused"}', value: 1 }
    alert_rule_test:
      - alertname: DeadLetters
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: 12345678 openings are dead letters and block the refund
              runbook: docs/operating/on-call.md#the-queue-backs-up
      - alertname: SettlementIsBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: Users have waited 10m 0s for their money
              runbook: docs/operating/on-call.md#the-queue-backs-up

  - name: a busy slot with a change of leaders fires no alert
    interval: 15s
    input_series:
      - { series: 'hongbao_final_system_failures_total{service="opener"}', values: '0x20 9x20' }
      - { series: hongbao_slot_running, values: '1x40' }
      - { series: 'hongbao_shakes_total{outcome="nothing"}', values: '0+15000x40' }
      - { series: 'hongbao_packets_issued_total{slot="1"}', values: '0+150x40' }
      - { series: 'hongbao_claims_total{outcome="failed",instance="a1"}', values: '0x20 3x20' }
      - { series: 'hongbao_claims_total{outcome="refused",instance="a1"}', values: '0+1x40' }
      - { series: 'hongbao_shed_total{class="shake"}', values: '0+15x40' }
      - { series: 'hongbao_open_duration_seconds_bucket{le="0.1"}', values: '0+100x40' }
      - { series: 'hongbao_open_duration_seconds_bucket{le="+Inf"}', values: '0+100x40' }
      - { series: hongbao_queue_oldest_age_seconds, values: '1x20 9 1x20' }
      - { series: 'hongbao_queue_messages{state="ready"}', values: '500x40' }
      - { series: 'hongbao_queue_messages{state="dead"}', values: '0x40' }
      - { series: 'hongbao_settled_openings_total{outcome="credited"}', values: '0+100x40' }
      - { series: 'hongbao_settled_openings_total{outcome="forged"}', values: '0x40' }
      - { series: hongbao_panics_total, values: '0x40' }
      - { series: 'up{job="hongbao",instance="c1"}', values: '1x40' }
      - { series: 'hongbao_serving{instance="a1"}', values: '1x20 0 1x20' }
      - { series: 'hongbao_zone_lost{of="a"}', values: '0x20 1 0x20' }
      - { series: 'hongbao_zone_degraded{of="b"}', values: '0x20 1 0x20' }
      - { series: 'hongbao_groups_without_vote{instance="a1"}', values: '0x40' }
      - { series: 'hongbao_store_stalled{instance="a1"}', values: '0x21 1 0x18' }
      - { series: 'hongbao_wall_clock_ahead_seconds{instance="a1"}', values: '0.02x40' }
      - { series: 'hongbao_certificate_expires_seconds{instance="a1"}', values: '31536000x40' }
      - { series: hongbao_unauthorized_total, values: '0+30x40' }
      - { series: 'hongbao_refusals_total{port="edge",reason="shed"}', values: '0+30x40' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[10m])
        eval_time: 10m
        exp_samples: []

  - name: the end of a slot and a few unauthorized calls fire no alert
    interval: 15s
    input_series:
      - { series: hongbao_slot_running, values: '1x20 0x60' }
      - { series: 'hongbao_shakes_total{outcome="nothing"}', values: '0+15000x30 450000x50' }
      - { series: 'hongbao_packets_issued_total{slot="1"}', values: '0+150x20 3000x60' }
      - { series: hongbao_unauthorized_total, values: '0+1x80' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []

  - name: a node restarts every two minutes and misses a scrape each time; another restarts twice
    interval: 15s
    input_series:
      - { series: 'up{job="hongbao",instance="a1"}', values: '1x6 0 1x6 0 1x6 0 1x6 0 1x8' }
      - { series: 'hongbao_start_time_seconds{instance="a1"}', values: '0x6 stale 120x6 stale 240x6 stale 360x6 stale 480x8' }
      - { series: 'hongbao_start_time_seconds{instance="b1"}', values: '0x6 stale 120x6 stale 240x24' }
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="NodeKeepsRestarting",instance="a1"}', value: 1 }
    alert_rule_test:
      - alertname: NodeKeepsRestarting
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: page, instance: a1 }
            exp_annotations:
              summary: a1 restarted at least 4 times in 15 minutes
              runbook: docs/operating/on-call.md#a-node-keeps-restarting

  - name: a payer is halted, the money of one build stalls, and another build is paused near its deadline
    interval: 15s
    input_series:
      - { series: 'hongbao_payer_halted{instance="a1"}', values: '1x160' }
      - { series: 'hongbao_payer_attempts_total{outcome="stopped"}', values: '0x140 1x20' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="a1",state="owed"}', values: '12345600x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="a1",state="sending"}', values: '78x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="a1",state="paid"}', values: '500x160' }
      - { series: 'hongbao_payout_open_orders{build="5a",backend="wallet",instance="a1"}', values: '3x160' }
      - { series: 'hongbao_payout_paused{build="5a",backend="wallet",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="5a",backend="wallet",instance="a1"}', values: '864000x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="b1",state="owed"}', values: '12345600x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="b1",state="sending"}', values: '78x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="wallet",instance="b1",state="paid"}', values: '500x160' }
      - { series: 'hongbao_payout_open_orders{build="5a",backend="wallet",instance="b1"}', values: '3x160' }
      - { series: 'hongbao_payout_paused{build="5a",backend="wallet",instance="b1"}', values: '0x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="5a",backend="wallet",instance="b1"}', values: '864000x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="wallet",instance="a1",state="owed"}', values: '900x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="wallet",instance="a1",state="sending"}', values: '50x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="wallet",instance="a1",state="paid"}', values: '0x160' }
      - { series: 'hongbao_payout_open_orders{build="6b",backend="wallet",instance="a1"}', values: '1x160' }
      - { series: 'hongbao_payout_paused{build="6b",backend="wallet",instance="a1"}', values: '1x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="6b",backend="wallet",instance="a1"}', values: '3600x160' }
    promql_expr_test:
      - expr: count by (alertname, build) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="PayerIsHalted"}', value: 1 }
          - { labels: '{alertname="PursesAreStopped"}', value: 1 }
          - { labels: '{alertname="PayoutsStall",build="5a"}', value: 1 }
          - { labels: '{alertname="OrdersStayOpen",build="5a"}', value: 1 }
          - { labels: '{alertname="PayoutsArePaused",build="6b"}', value: 1 }
          - { labels: '{alertname="PayoutDeadlineIsNear",build="6b"}', value: 1 }
    alert_rule_test:
      - alertname: PayoutsStall
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: page, build: 5a }
            exp_annotations:
              summary: 12345678 fen of build 5a are unpaid, and nothing is being paid
              runbook: docs/operating/on-call.md#money-does-not-move

  - name: the last payer goes away
    interval: 15s
    input_series:
      - { series: 'hongbao_payer_halted{instance="a2"}', values: '0x23 stale' }
      - { series: 'hongbao_payout_deadline_seconds{build="5a",backend="alipay"}', values: '864000x40' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="NoPayerIsUp"}', value: 1 }

  - name: a slow back end, a rest below the minimum, money that waits for people, and an old build fire no alert
    interval: 15s
    input_series:
      - { series: 'hongbao_payer_halted{instance="a1"}', values: '0x80 1x7 0x80' }
      - { series: 'hongbao_payer_attempts_total{outcome="stopped"}', values: '0x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="alipay",instance="a1",state="owed"}', values: '9000-25x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="alipay",instance="a1",state="sending"}', values: '50x160' }
      - { series: 'hongbao_payout_fen{build="5a",backend="alipay",instance="a1",state="paid"}', values: '0+25x160' }
      - { series: 'hongbao_payout_open_orders{build="5a",backend="alipay",instance="a1"}', values: '4x160' }
      - { series: 'hongbao_payout_paused{build="5a",backend="alipay",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="5a",backend="alipay",instance="a1"}', values: '864000x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="alipay",instance="a1",state="owed"}', values: '5009x160' }
      - { series: 'hongbao_payout_held_fen{build="6b",backend="alipay",instance="a1"}', values: '5000x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="alipay",instance="a1",state="sending"}', values: '0x160' }
      - { series: 'hongbao_payout_fen{build="6b",backend="alipay",instance="a1",state="paid"}', values: '9000x160' }
      - { series: 'hongbao_payout_open_orders{build="6b",backend="alipay",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_paused{build="6b",backend="alipay",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="6b",backend="alipay",instance="a1"}', values: '864000x160' }
      - { series: 'hongbao_payout_fen{build="7c",backend="wechat",instance="a1",state="owed"}', values: '9000x160' }
      - { series: 'hongbao_payout_fen{build="7c",backend="wechat",instance="a1",state="sending"}', values: '50x160' }
      - { series: 'hongbao_payout_fen{build="7c",backend="wechat",instance="a1",state="paid"}', values: '10x160' }
      - { series: 'hongbao_payout_open_orders{build="7c",backend="wechat",instance="a1"}', values: '2x160' }
      - { series: 'hongbao_payout_paused{build="7c",backend="wechat",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="7c",backend="wechat",instance="a1"}', values: '864000x160' }
      - { series: 'hongbao_payout_fen{build="8d",backend="wallet",instance="a1",state="owed"}', values: '0x160' }
      - { series: 'hongbao_payout_fen{build="8d",backend="wallet",instance="a1",state="sending"}', values: '0x160' }
      - { series: 'hongbao_payout_fen{build="8d",backend="wallet",instance="a1",state="paid"}', values: '9000x160' }
      - { series: 'hongbao_payout_open_orders{build="8d",backend="wallet",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_payout_paused{build="8d",backend="wallet",instance="a1"}', values: '1x160' }
      - { series: 'hongbao_payout_deadline_seconds{build="8d",backend="wallet",instance="a1"}', values: '-3600x160' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[40m])
        eval_time: 40m
        exp_samples: []

  - name: every notice fires its alert once, although two control nodes report it
    interval: 15s
    input_series:
      - { series: 'hongbao_notices{code="cluster_replaced",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="issuing_held",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="follower_silent",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="release_overdue",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="payout_overdue",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="no_back_end",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="treasury_down",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="treasury_problem",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="backup_missing",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="backup_old",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="settings_not_saved",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="token_expiring",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="treasurers_locked_out",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="treasury_certificate_expiring",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="site_certificate_expiring",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="follower_silent",instance="b1"}', values: '1x40' }
      - { series: 'hongbao_notices{code="backup_old",instance="b1"}', values: '1x40' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="IssuingHasStopped"}', value: 2 }
          - { labels: '{alertname="FollowerIsSilent"}', value: 1 }
          - { labels: '{alertname="ReleaseIsOverdue"}', value: 1 }
          - { labels: '{alertname="PayoutIsOverdue"}', value: 1 }
          - { labels: '{alertname="NoBackEnd"}', value: 1 }
          - { labels: '{alertname="TreasuryIsDown"}', value: 1 }
          - { labels: '{alertname="TreasuryHasProblems"}', value: 1 }
          - { labels: '{alertname="BackupIsBehind"}', value: 3 }
          - { labels: '{alertname="CredentialsExpire"}', value: 3 }
          - { labels: '{alertname="PhonesCertificateExpires"}', value: 1 }

  - name: a treasury that restarts, and a backup that comes a little late, fire no alert
    interval: 15s
    input_series:
      - { series: 'hongbao_serving{instance="a1"}', values: '1x80' }
      - { series: 'hongbao_notices{code="treasury_down",instance="a1"}', values: '0x19 1x3 0x56' }
      - { series: 'hongbao_notices{code="follower_silent",instance="a1"}', values: '0x22 1 0x56' }
      - { series: 'hongbao_notices{code="backup_old",instance="a1"}', values: '0x19 1x11 0x48' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []

  - name: nodes serve, and none reports notices
    interval: 15s
    input_series:
      - { series: 'hongbao_serving{instance="a1"}', values: '1x80' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NoticesAreUnknown"}', value: 1 }

  - name: a zone is slow most of the time, a public port fails for all, and a node cannot listen
    interval: 15s
    input_series:
      - { series: 'hongbao_zone_half_alive{of="b",symptom="slow"}', values: '1x36 0 1x3' }
      - { series: 'hongbao_zone_half_alive{of="b",symptom="flapping"}', values: '0x40' }
      - { series: 'hongbao_failed_over{of="b",instance="b1"}', values: '0x40' }
      - { series: 'hongbao_site_failing{address="x",socket="2",instance="a1"}', values: '1x40' }
      - { series: 'hongbao_site_failing{address="x",socket="2",instance="c1"}', values: '1x40' }
      - { series: 'hongbao_site_unchecked{instance="a1"}', values: '1x40' }
      - { series: 'hongbao_user_ports_closed{reason="blocked",instance="c1"}', values: '1x40' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="ZoneIsHalfAlive"}', value: 1 }
          - { labels: '{alertname="PublicPortFails"}', value: 1 }
          - { labels: '{alertname="UserPortIsBlocked"}', value: 1 }
          - { labels: '{alertname="PublicPortsAreUnchecked"}', value: 1 }

  - name: a slow zone that is failed over, and a port that only its own node misses, fire no alert
    interval: 15s
    input_series:
      - { series: 'hongbao_zone_half_alive{of="b",symptom="slow"}', values: '1x160' }
      - { series: 'hongbao_failed_over{of="b",instance="b1"}', values: '1x160' }
      - { series: 'hongbao_serving{instance="b1"}', values: '1x160' }
      - { series: 'hongbao_notices{code="backup_old",instance="a1"}', values: '0x160' }
      - { series: 'hongbao_user_ports_closed{reason="failed_over",instance="b1"}', values: '1x160' }
      - { series: 'hongbao_site_failing{address="x",socket="1",instance="a1"}', values: '1x160' }
      - { series: 'hongbao_site_failing{address="x",socket="1",instance="c1"}', values: '0x160' }
      - { series: 'hongbao_site_unchecked{instance="a1"}', values: '1x160' }
      - { series: 'hongbao_site_unchecked{instance="c1"}', values: '0x160' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[40m])
        eval_time: 40m
        exp_samples: []

  - name: a forgotten failover and another zone that flaps do not hide each other
    interval: 15s
    input_series:
      - { series: 'hongbao_zone_half_alive{of="a",symptom="flapping"}', values: '1x160' }
      - { series: 'hongbao_failed_over{of="b",instance="b1"}', values: '1x160' }
      - { series: 'hongbao_serving{instance="b1"}', values: '1x160' }
      - { series: 'hongbao_notices{code="backup_old",instance="a1"}', values: '0x160' }
    promql_expr_test:
      - expr: count by (alertname, of) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="ZoneIsHalfAlive",of="a"}', value: 1 }
          - { labels: '{alertname="FailoverIsForgotten",of="b"}', value: 1 }

  - name: a zone that is well again stays failed over
    interval: 15s
    input_series:
      - { series: 'hongbao_zone_half_alive{of="b",symptom="slow"}', values: '0x160' }
      - { series: 'hongbao_failed_over{of="b",instance="b1"}', values: '1x160' }
      - { series: 'hongbao_serving{instance="b1"}', values: '1x160' }
      - { series: 'hongbao_notices{code="backup_old",instance="a1"}', values: '0x160' }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="FailoverIsForgotten"}', value: 1 }
