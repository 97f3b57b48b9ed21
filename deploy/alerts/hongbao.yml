# Alert rules for Prometheus, over the metrics of docs/operating/metrics.md. Job `hongbao` scrapes the
# admin port of every node. `page` wakes somebody; `ticket` waits for the morning.
groups:
  - name: hongbao
    rules:
      - alert: FinalSystemFailures
        expr: sum by (service) (rate(hongbao_final_system_failures_total[1m])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.service }}: {{ printf "%.1f" $value }} requests a second fail although they are retried'
          runbook: docs/operating/metrics.md#final-system-failures

      - alert: NoPacketsGoOut
        expr: >
          max(hongbao_slot_running) == 1 and sum(rate(hongbao_shakes_total[1m])) > 0
          unless sum(rate(hongbao_packets_issued_total[1m])) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: A slot runs and users shake, but no packet leaves
          runbook: docs/operating/on-call.md#no-packets-go-out

      - alert: ClaimsFail
        expr: sum by (instance) (rate(hongbao_claims_total{outcome="failed"}[1m])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} cannot claim packets, and has none for its users soon'
          runbook: docs/operating/on-call.md#no-packets-go-out

      - alert: CrowdIsTooLarge
        expr: >
          sum(rate(hongbao_shed_total{class!="other"}[1m])) > 0.01 * sum(rate(hongbao_shakes_total[1m]))
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Nodes refuse {{ printf "%.0f" $value }} shakes and opens a second to save the rest
          runbook: docs/operating/on-call.md#the-crowd-is-too-large

      - alert: OpensAreSlow
        expr: >
          histogram_quantile(0.99, sum by (le) (rate(hongbao_open_duration_seconds_bucket[2m]))) > 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: One open in a hundred takes {{ humanizeDuration $value }} or more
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
          summary: '{{ printf "%.0f" $value }} openings were given up; they hold up the refund'
          runbook: docs/operating/on-call.md#the-queue-backs-up

      - alert: ForgedOpenings
        expr: >
          sum by (outcome) (increase(hongbao_settled_openings_total{outcome=~"not_issued|not_claimed|forged|altered|duplicate"}[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: 'Openings are {{ $labels.outcome }}: no honest user can cause that'
          runbook: docs/operating/on-call.md#the-wrong-key

      - alert: Panics
        expr: increase(hongbao_panics_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} has a fault: "panicked" in its log says where'
          runbook: docs/operating/metrics.md#the-node

      - alert: EtcdServiceRestarts
        expr: increase(hongbao_control_restarts_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} had to restart its service for etcd's clients: its log says why"
          runbook: docs/operating/metrics.md#the-node

      - alert: NodeIsDown
        expr: up{job="hongbao"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          runbook: docs/operating/on-call.md#a-zone-is-lost

      - alert: NodeDoesNotServe
        expr: hongbao_serving == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ $labels.instance }} runs and does not serve; `hongbao status` says what it waits for'
          runbook: docs/operating/on-call.md#a-zone-is-lost

      - alert: QuorumIsLost
        expr: max(hongbao_serving) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: 'No node serves: two zones are away, and nothing is acknowledged'
          runbook: docs/operating/on-call.md#a-zone-is-lost

      - alert: DiskDoesNotVote
        expr: hongbao_groups_without_vote > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: 'The disk of {{ $labels.instance }} does not count: losing another zone stops everything'
          runbook: docs/operating/on-call.md#a-disk-is-lost

      - alert: WallClockIsWrong
        expr: abs(hongbao_wall_clock_ahead_seconds) > 0.25
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: The wall clock of {{ $labels.instance }} is off by {{ humanizeDuration $value }}
          runbook: docs/operating/clocks.md

      - alert: CertificateEnds
        expr: hongbao_certificate_expires_seconds < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: 'A certificate of {{ $labels.instance }} ends in {{ humanizeDuration $value }}: nobody will talk to it then'
          runbook: docs/operating/certificates.md

      - alert: SessionsAreRefused
        # Strangers try the port at any hour: one call a second is nobody's business.
        expr: sum(rate(hongbao_unauthorized_total[2m])) > 1 + sum(rate(hongbao_shakes_total[2m]))
        for: 2m
        labels: { severity: page }
        annotations:
          summary: 'More users are refused than served: their session tokens are not valid'
          runbook: docs/operating/on-call.md#the-wrong-key

      - alert: LoginKeysAreStale
        expr: hongbao_key_set_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: '{{ $labels.instance }} cannot load the keys of {{ $labels.name }}: it would miss a new key'
          runbook: docs/apps/login.md#keys

      - alert: CallersAreRefused
        expr: sum by (port) (rate(hongbao_refusals_total{reason!="shed"}[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Port {{ $labels.port }} turns {{ printf "%.0f" $value }} callers a second away
          runbook: docs/operating/metrics.md#the-node
