# Alert rules for Prometheus, on the metrics in docs/reference/metrics.md. The job `hongbao` must scrape every
# node's admin port. Severity `page` needs action at once; `ticket` can wait for working hours.
#
# Scrape every 15 seconds, or at least once a minute. A rate needs two samples, so each rate over one minute falls
# back to two minutes.
groups:
  - name: hongbao
    interval: 15s
    rules:
      - alert: FinalSystemFailures
        expr: >
          sum by (service) (
            rate(hongbao_final_system_failures_total[1m]) or rate(hongbao_final_system_failures_total[2m])
          ) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.service }}: {{ printf "%.1f" $value }} requests a second fail after all retries'
          runbook: docs/reference/metrics.md#final-system-failures

      - alert: NoPacketsGoOut
        expr: >
          max(hongbao_slot_running) == 1
          and sum(rate(hongbao_shakes_total[1m]) or rate(hongbao_shakes_total[2m])) > 0
          unless sum(rate(hongbao_packets_issued_total[1m]) or rate(hongbao_packets_issued_total[2m])) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A slot is running and users shake, but no packets are issued
          runbook: docs/operating/on-call.md#no-packets-go-out

      - alert: ClaimsFail
        expr: >
          sum by (instance) (
            rate(hongbao_claims_total{outcome="failed"}[1m]) or rate(hongbao_claims_total{outcome="failed"}[2m])
          ) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} cannot claim packets and will run out of them'
          runbook: docs/operating/on-call.md#no-packets-go-out

      - alert: CrowdIsTooLarge
        expr: >
          sum(rate(hongbao_shed_total{class!="other"}[1m]) or rate(hongbao_shed_total{class!="other"}[2m]))
          > 0.01 * sum(rate(hongbao_shakes_total[1m]) or rate(hongbao_shakes_total[2m]))
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Overloaded nodes shed {{ printf "%.0f" $value }} shakes and opens a second
          runbook: docs/operating/on-call.md#the-crowd-is-too-large

      - alert: OpensAreSlow
        expr: >
          histogram_quantile(0.99, sum by (le) (rate(hongbao_open_duration_seconds_bucket[2m]))) > 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: The 99th percentile of open latency is {{ humanizeDuration $value }}
          runbook: docs/operating/on-call.md#the-queue-backs-up

      - alert: SettlementIsBehind
        expr: max(hongbao_queue_oldest_age_seconds) > 60
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Users have waited {{ humanizeDuration $value }} for their money
          runbook: docs/operating/on-call.md#the-queue-backs-up

      - alert: DeadLetters
        expr: sum(hongbao_queue_messages{state="dead"}) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ printf "%.0f" $value }} openings are dead letters and block the refund'
          runbook: docs/operating/on-call.md#the-queue-backs-up

      - alert: ForgedOpenings
        expr: >
          sum by (outcome) (increase(hongbao_settled_openings_total{outcome=~"not_issued|not_claimed|forged|altered|duplicate"}[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: 'Openings were rejected as {{ $labels.outcome }}; a key may be stolen'
          runbook: docs/operating/on-call.md#the-wrong-key

      # Every control node reports the same figures of a build, so these rules take their maximum.
      - alert: PayerIsHalted
        expr: hongbao_payer_halted == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: 'The payer {{ $labels.instance }} cannot pay; `hongbao payout status` says why'
          runbook: docs/operating/on-call.md#payouts-are-halted

      - alert: NoPayerIsUp
        expr: >
          count(hongbao_payout_deadline_seconds{backend!="file"} > 0) unless count(hongbao_payer_halted)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Payouts have begun, but no payer answers
          runbook: docs/operating/on-call.md#payouts-are-halted

      - alert: PayoutsArePaused
        expr: >
          max by (build) (hongbao_payout_paused) == 1
          and max by (build) (hongbao_payout_fen{state=~"owed|sending"}) > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: Payouts of build {{ $labels.build }} have been paused for 30 minutes, and users wait for money
          runbook: docs/operating/on-call.md#payouts-are-paused

      - alert: PayoutsStall
        # Some money always waits, because it is refused or below the minimum. A tenth of all is too much. With
        # `file` and `wechat`, money waits for people, as held money does.
        expr: >
          sum by (build) (max by (build, state) (hongbao_payout_fen{state=~"owed|sending",backend!~"file|wechat"}))
          - (max by (build) (hongbao_payout_held_fen) or 0 * max by (build) (hongbao_payout_paused))
          > 0.1 * sum by (build) (max by (build, state) (hongbao_payout_fen))
          and max by (build) (changes(hongbao_payout_fen{state="paid"}[5m])) == 0
          and max by (build) (hongbao_payout_paused) == 0
          and max by (build) (hongbao_payout_deadline_seconds) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: '{{ printf "%.0f" $value }} fen of build {{ $labels.build }} are unpaid, and nothing is being paid'
          runbook: docs/operating/on-call.md#money-does-not-move

      - alert: OrdersStayOpen
        expr: >
          max by (build) (hongbao_payout_open_orders{backend!~"file|wechat"}) > 0
          and max by (build) (changes(hongbao_payout_fen{state="paid"}[5m])) == 0
          and max by (build) (hongbao_payout_paused) == 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: '{{ printf "%.0f" $value }} orders of build {{ $labels.build }} get no final answer'
          runbook: docs/operating/on-call.md#money-does-not-move

      - alert: PursesAreStopped
        expr: sum(increase(hongbao_payer_attempts_total{outcome="stopped"}[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: A purse disagrees with its signature or with the back end; the books may have been altered
          runbook: docs/operating/on-call.md#a-purse-is-stopped

      - alert: PayoutDeadlineIsNear
        expr: >
          sum by (build) (max by (build, state) (hongbao_payout_fen{state=~"owed|sending"})) > 0
          and max by (build) (hongbao_payout_deadline_seconds) < 2 * 86400
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: '{{ printf "%.0f" $value }} fen of build {{ $labels.build }} are unpaid near or after its deadline'
          runbook: docs/operating/on-call.md#the-deadline-is-near

      # Control nodes judge these themselves, and `hongbao status` shows each with its fix.
      - alert: IssuingHasStopped
        expr: max by (code) (hongbao_notices{code=~"cluster_replaced|issuing_held"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The cluster issues no packets, because another may run in its place; `hongbao status` says what to do
          runbook: docs/operating/notices.md#no-packets-are-issued

      - alert: FollowerIsSilent
        expr: max(hongbao_notices{code="follower_silent"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A follower was approved and none runs; start the treasury, or repeat `hongbao event launch … --follow`
          runbook: docs/operating/notices.md#winners-are-not-paid

      - alert: ReleaseIsOverdue
        expr: max(hongbao_notices{code="release_overdue"}) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Opened money waits too long for its release; `hongbao status` names the event and the fix
          runbook: docs/operating/notices.md#winners-are-not-paid

      - alert: PayoutIsOverdue
        expr: max(hongbao_notices{code="payout_overdue"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Released money waits too long for its payment; `hongbao status` names the event and the cause
          runbook: docs/operating/notices.md#winners-are-not-paid

      - alert: NoBackEnd
        # Delete this rule if finance pays by hand.
        expr: max(hongbao_notices{code="no_back_end"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The cluster pays nobody; add [payout] to cluster.toml
          runbook: docs/operating/notices.md#winners-are-not-paid

      - alert: TreasuryIsDown
        expr: max(hongbao_notices{code="treasury_down"}) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No treasury runs; start `hongbao treasury serve` on finance's machine
          runbook: docs/operating/notices.md#the-treasury

      - alert: TreasuryHasProblems
        expr: max(hongbao_notices{code="treasury_problem"}) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: The treasury reports problems; `hongbao status` shows them
          runbook: docs/operating/notices.md#the-treasury

      - alert: BackupIsBehind
        expr: max by (code) (hongbao_notices{code=~"backup_missing|backup_old|settings_not_saved|rehearsal_due"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: 'The backup is behind ({{ $labels.code }}); `hongbao status` names the fix'
          runbook: docs/operating/notices.md#backups

      - alert: CredentialsExpire
        expr: >
          max by (code) (hongbao_notices{code=~"token_expiring|treasurers_locked_out|treasury_certificate_expiring"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: 'Finance is losing its access ({{ $labels.code }}); `hongbao status` names the fix'
          runbook: docs/operating/notices.md#tokens-and-certificates

      - alert: PhonesCertificateExpires
        expr: max(hongbao_notices{code="site_certificate_expiring"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The phones' certificate expires within 30 days; replace tls/site.crt and tls/site.key, and run `hongbao cluster apply`
          runbook: docs/operating/notices.md#tokens-and-certificates

      - alert: NoticesAreUnknown
        expr: max(hongbao_serving) == 1 unless count(hongbao_notices)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: No control node can check releases and backups; `hongbao doctor` says why
          runbook: docs/operating/notices.md#if-nothing-can-be-checked

      - alert: Panics
        expr: increase(hongbao_panics_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} had a panic; search its log for "panicked"'
          runbook: docs/reference/metrics.md#the-node

      - alert: EtcdServiceRestarts
        expr: increase(hongbao_control_restarts_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} restarted its service for etcd clients; see its log"
          runbook: docs/reference/metrics.md#the-node

      - alert: ZoneIsLost
        expr: max by (of) (hongbao_zone_lost) == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: 'Zone {{ $labels.of }} is lost; its users move by themselves, but losing a second zone would stop the cluster'
          runbook: docs/operating/zones.md#if-you-do-nothing

      # Symptoms come and go, so the share of the time counts.
      - alert: ZoneIsHalfAlive
        expr: >
          avg_over_time(max by (of) (hongbao_zone_half_alive)[2m:15s]) > 0.5
          unless on (of) hongbao_failed_over == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: 'Zone {{ $labels.of }} takes users and serves them badly; `hongbao zone list` names the command that helps'
          runbook: docs/operating/zones.md#take-a-half-alive-zone-out

      - alert: FailoverIsForgotten
        expr: >
          max by (of) (hongbao_failed_over == 1 and ignoring (of) hongbao_serving == 1)
          unless on (of) hongbao_zone_half_alive == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: 'Zone {{ $labels.of }} could serve, and is still failed over; `hongbao zone restore {{ $labels.of }}` ends that'
          runbook: docs/operating/zones.md#restore-it

      # Every control node calls each port. A node may not reach its own public address, so all must agree.
      - alert: PublicPortFails
        expr: min by (address, socket) (hongbao_site_failing) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: 'Phones cannot use {{ $labels.address }} at {{ $labels.socket }}; `hongbao status` says why'
          runbook: docs/operating/on-call.md#phones-cannot-connect

      - alert: UserPortIsBlocked
        expr: hongbao_user_ports_closed{reason="blocked"} == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} cannot listen for users; `hongbao status` names the port'
          runbook: docs/operating/on-call.md#phones-cannot-connect

      - alert: PublicPortsAreUnchecked
        # Delete this rule if your nodes may not reach their public addresses, and check those from outside.
        expr: min(hongbao_site_unchecked) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: No control node can check every public port; try the addresses from a phone
          runbook: docs/operating/on-call.md#phones-cannot-connect

      - alert: ZoneIsDegraded
        expr: max by (of) (hongbao_zone_degraded) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: 'Zone {{ $labels.of }} is degraded; `hongbao zone list` says what it cannot do'
          runbook: docs/operating/on-call.md#a-node-is-down

      - alert: NodeIsDown
        expr: up{job="hongbao"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          runbook: docs/operating/on-call.md#a-node-is-down

      - alert: NodeKeepsRestarting
        # Such a node is never down for long enough to fire NodeIsDown. Maintenance restarts it once or twice.
        expr: changes(hongbao_start_time_seconds[15m]) > 2
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} restarted at least {{ $value }} times in 15 minutes'
          runbook: docs/operating/on-call.md#a-node-keeps-restarting

      - alert: NodeDoesNotServe
        expr: hongbao_serving == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} is running but not serving; `hongbao status` says what it waits for'
          runbook: docs/operating/on-call.md#a-node-is-down

      - alert: QuorumIsLost
        expr: max(hongbao_serving) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: 'No node is serving; without two zones, no write is acknowledged'
          runbook: docs/operating/zones.md#if-two-zones-are-lost

      - alert: DiskDoesNotVote
        expr: hongbao_groups_without_vote > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: 'The disk of {{ $labels.instance }} has no vote; losing another zone would stop the cluster'
          runbook: docs/operating/on-call.md#a-disk-is-lost

      # Stalls come in bursts, so the share of the time counts.
      - alert: StoreIsStalled
        expr: avg_over_time(hongbao_store_stalled[2m]) > 0.2
        labels: { severity: page }
        annotations:
          summary: The disk of {{ $labels.instance }} lags behind its writes; opens fail if all zones do
          runbook: docs/operating/on-call.md#a-store-is-stalled

      - alert: WallClockIsWrong
        expr: abs(hongbao_wall_clock_ahead_seconds) > 0.25
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: The wall clock of {{ $labels.instance }} is off by {{ humanizeDuration $value }}
          runbook: docs/operating/on-call.md#a-clock-is-wrong

      - alert: CertificateEnds
        expr: hongbao_certificate_expires_seconds < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: 'A certificate of {{ $labels.instance }} expires in {{ humanizeDuration $value }}; renew it'
          runbook: docs/operating/certificates.md

      - alert: SessionsAreRefused
        # Allow one call a second, so that port scans at quiet times do not fire the alert.
        expr: sum(rate(hongbao_unauthorized_total[2m])) > 1 + sum(rate(hongbao_shakes_total[2m]))
        for: 2m
        labels: { severity: page }
        annotations:
          summary: 'Calls with invalid session tokens outnumber shakes'
          runbook: docs/operating/on-call.md#the-wrong-key

      - alert: LoginKeysAreStale
        expr: hongbao_key_set_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} cannot load the keys of {{ $labels.name }} and would miss a key rotation'
          runbook: docs/apps/login.md#keys

      - alert: CallersAreRefused
        expr: sum by (port) (rate(hongbao_refusals_total{reason!="shed"}[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Port {{ $labels.port }} rejects {{ printf "%.0f" $value }} callers a second
          runbook: docs/reference/metrics.md#the-node
