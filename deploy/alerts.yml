# Alert rules for Prometheus. Adjust the thresholds to your load, and add a rule on `up` for your scrape job.
# Each runbook_url leads into the Debian package's manual. Replace the part before /docs with the web address of your clone.
#
# The counters of skipped, expired and dead messages appear with their first event, which `increase` misses. Their absence alone proves
# nothing, because a failed scrape has no series at all. So three more lines ask whether the counter differs from its last known value,
# whether a scrape that succeeded lacked it, and whether the broker has restarted. Gaps of up to an hour raise no alert.
groups:
  - name: uringmq
    rules:
      - alert: UringMQNotReady
        expr: uringmq_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.node_type }} at {{ $labels.instance }} is not ready; its /readyz says why."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqnotready
      - alert: UringMQRefusesWrites
        expr: uringmq_disk_refuses_writes == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} refuses sends because its disk is full."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqrefuseswrites
      - alert: UringMQLogDamaged
        expr: increase(uringmq_replication_repaired_total[1h]) + increase(uringmq_replication_repair_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage in its commit log; check its disk and its log output."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqlogdamaged
      - alert: UringMQFinding
        expr: uringmq_finding{level=~"Fault|Incomplete"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.finding }}; `uringmq admin doctor` shows the cause and the remedy."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqfinding
      - alert: UringMQServerDown
        expr: max by (cluster, area, state) (uringmq_cluster_problems{area=~"controllers|nameservers|replicas", state="fail"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Some {{ $labels.area }} of {{ $labels.cluster }} do not serve; run uringmq admin doctor."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqserverdown
      - alert: UringMQGroupsDiffer
        expr: max by (cluster, area, state) (uringmq_cluster_problems{area="groups", state=~"fail|warn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The broker groups of {{ $labels.cluster }} differ, or one is draining; run uringmq admin doctor."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqgroupsdiffer
      - alert: UringMQOpenAccess
        expr: max by (cluster, area, state) (uringmq_cluster_problems{area="access", state="warn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A server of {{ $labels.cluster }} admits any host or user; run uringmq admin doctor."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqopenaccess
      - alert: UringMQNotChecked
        expr: max by (cluster, area, state) (uringmq_cluster_problems{state="unchecked"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.area }} of {{ $labels.cluster }} cannot be checked; run uringmq admin doctor."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqnotchecked
      # The finding follows diskFullWarningHours. The holder is no label of the alert, which would restart when that changes.
      - alert: UringMQDiskWillFill
        expr: uringmq_disk_full_in_seconds < 7 * 86400 and on (instance) uringmq_finding{finding="diskOutlook", level="Warning"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node_id }} at {{ $labels.instance }} will be full in about {{ $value | humanizeDuration }}."
          description: &holder |-
            {{ range printf "topk(1, uringmq_disk_held_bytes{instance=%q})" $labels.instance | query -}}
            {{ $topic := .Labels.topic }}{{ $group := .Labels.consumer_group -}}
            Topic {{ $topic }} holds the most, {{ .Value | humanize1024 }}B{{ if eq .Labels.cause "backlog" -}}
            , for group {{ $group }}. To skip it: uringmq admin skipAccumulatedMessage -g='{{ $group }}' -t='{{ $topic }}' --dry-run
            {{- else if eq .Labels.cause "dead_letters" -}}
            . To send them again: uringmq admin dlq redrive -g='{{ $group }}' --dry-run
            {{- else -}}
            . To empty it: uringmq admin purgeTopic -t='{{ $topic }}' --dry-run
            {{- end }}{{ else }}No topic holds any of it.{{ end }}
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqdiskwillfill
      - alert: UringMQDiskFilling
        expr: uringmq_disk_used_ratio > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.node_id }} is over 80 % full; from 90 %, sends are refused."
          description: *holder
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqdiskfilling
      - alert: UringMQSendsFail
        expr: rate(uringmq_send_failures_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Sends to {{ $labels.node_id }} fail; its log has the reasons."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqsendsfail
      - alert: UringMQSendsSlow
        expr: histogram_quantile(0.99, sum by (instance, node_id, le) (rate(rocketmq_rpc_latency_bucket{request_code="send_message"}[5m]))) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the sends to {{ $labels.node_id }} take over 100 ms."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqsendsslow
      # A slave's offsets are late, so its lag counts only while its master reports none.
      - alert: UringMQGroupBehind
        expr: max by (cluster, consumer_group, topic) ((rocketmq_consumer_lag_latency{is_system="false"} and on (instance) uringmq_replication_master == 1) or on (cluster, node_id) rocketmq_consumer_lag_latency{is_system="false"}) > 600000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} is over ten minutes behind on {{ $labels.topic }}; run uringmq admin lag -g {{ $labels.consumer_group }}."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqgroupbehind
      # With the cause `refused`, the members whose subscriptions differ get no messages.
      - alert: UringMQMembersDisagree
        expr: max by (cluster, consumer_group, cause) (uringmq_consumer_member_conflicts) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The members of {{ $labels.consumer_group }} disagree ({{ $labels.cause }}); run uringmq admin lag -g {{ $labels.consumer_group }}."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqmembersdisagree
      # A group refuses such a member, unless it has subscription.strict=false.
      - alert: UringMQMessagesSkipped
        expr: |-
          increase(uringmq_consumer_skipped_messages_total[10m]) > 0
          or uringmq_consumer_skipped_messages_total > 0 unless uringmq_consumer_skipped_messages_total == last_over_time(uringmq_consumer_skipped_messages_total[1h] offset 10m)
          or uringmq_consumer_skipped_messages_total > 0 and count_over_time(uringmq_consumer_skipped_messages_total[10m]) < on (job, instance) group_left count_over_time(uringmq_core_cpu_seconds_total{core="0"}[10m])
          or uringmq_consumer_skipped_messages_total > 0 and on (job, instance) uringmq_core_cpu_seconds_total{core="0"} < last_over_time(uringmq_core_cpu_seconds_total{core="0"}[1h] offset 10m)
        labels: {severity: critical}
        annotations:
          summary: "A member of {{ $labels.consumer_group }} skipped messages of {{ $labels.topic }} that another member subscribes to."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqmessagesskipped
      - alert: UringMQDedupWindowShort
        expr: uringmq_dedup_covered_seconds < uringmq_dedup_window_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} recognises resends to {{ $labels.topic }} for only {{ $value }} s; later ones are stored again."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqdedupwindowshort
      - alert: UringMQUnconsumedExpiring
        expr: uringmq_consumer_expiring_messages > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} messages of {{ $labels.topic }} on {{ $labels.node_id }} are about to expire before {{ $labels.consumer_group }} has consumed them."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqunconsumedexpiring
      - alert: UringMQUnconsumedExpired
        expr: |-
          increase(uringmq_consumer_expired_messages_total[10m]) > 0
          or uringmq_consumer_expired_messages_total > 0 unless uringmq_consumer_expired_messages_total == last_over_time(uringmq_consumer_expired_messages_total[1h] offset 10m)
          or uringmq_consumer_expired_messages_total > 0 and count_over_time(uringmq_consumer_expired_messages_total[10m]) < on (job, instance) group_left count_over_time(uringmq_core_cpu_seconds_total{core="0"}[10m])
          or uringmq_consumer_expired_messages_total > 0 and on (job, instance) uringmq_core_cpu_seconds_total{core="0"} < last_over_time(uringmq_core_cpu_seconds_total{core="0"}[1h] offset 10m)
        labels: {severity: critical}
        annotations:
          summary: "Retention on {{ $labels.node_id }} removed messages of {{ $labels.topic }} that {{ $labels.consumer_group }} had not consumed."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqunconsumedexpired
      - alert: UringMQWaitingMessagesDropped
        expr: increase(uringmq_waiting_messages_dropped_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} dropped waiting messages ({{ $labels.kind }}) because its disk is full."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqwaitingmessagesdropped
      - alert: UringMQCertificateExpiring
        expr: uringmq_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.tls_setting }} of {{ $labels.instance }} expires within 14 days."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqcertificateexpiring
      - alert: UringMQDeadLetters
        expr: |-
          sum by (cluster, consumer_group) (
            increase(rocketmq_send_to_dlq_messages_total[10m]) > 0
            or rocketmq_send_to_dlq_messages_total > 0 unless rocketmq_send_to_dlq_messages_total == last_over_time(rocketmq_send_to_dlq_messages_total[1h] offset 10m)
            or rocketmq_send_to_dlq_messages_total > 0 and count_over_time(rocketmq_send_to_dlq_messages_total[10m]) < on (job, instance) group_left count_over_time(uringmq_core_cpu_seconds_total{core="0"}[10m])
            or rocketmq_send_to_dlq_messages_total > 0 and on (job, instance) uringmq_core_cpu_seconds_total{core="0"} < last_over_time(uringmq_core_cpu_seconds_total{core="0"}[1h] offset 10m)
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer_group }} has new dead letters."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqdeadletters
      - alert: UringMQTransactionsOpen
        expr: uringmq_finding{finding=~"transactions|undecided"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} has transactions that no producer decides."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtransactionsopen
      # Unless transactionCheckMax is set, only a half message that no producer could ever decide is discarded.
      - alert: UringMQTransactionsDiscarded
        expr: increase(uringmq_discarded_transactions_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} has discarded transactions whose producers gave no outcome."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtransactionsdiscarded
      - alert: UringMQBrokerMissing
        expr: max by (broker_name, address) (uringmq_namesrv_missing_broker) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.broker_name }} at {{ $labels.address }} has left the NameServers and not come back."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqbrokermissing
      - alert: UringMQTooFewReplicas
        expr: uringmq_replication_in_sync_replicas < uringmq_replication_wanted_replicas
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node_id }} has only {{ $value }} of its replicas in sync."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtoofewreplicas
      - alert: UringMQSlaveBehind
        expr: uringmq_replication_lag_bytes > 268435456
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A slave of {{ $labels.node_id }} is over 256 MiB behind."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqslavebehind
      - alert: UringMQTierDown
        expr: uringmq_tier_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its tier, so its disk fills up; run uringmq admin tier status."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtierdown
      - alert: UringMQTierBehind
        expr: uringmq_tier_lag_seconds > 600 and on (instance) uringmq_replication_master == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The uploads of {{ $labels.node_id }} are over ten minutes behind."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtierbehind
      - alert: UringMQTimersLate
        expr: rocketmq_timer_dequeue_latency > 60 and on (instance) uringmq_replication_master == 1 and on (instance) sum by (instance) (rocketmq_timing_messages) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_id }} delivers timer messages over a minute late."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqtimerslate
      - alert: UringMQCoreSaturated
        expr: rate(uringmq_core_cpu_seconds_total[5m]) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Shard {{ $labels.core }} of {{ $labels.node_id }} is over 90 % busy."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqcoresaturated
      - alert: UringMQNoBrokers
        expr: uringmq_namesrv_brokers == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No broker is registered with the NameServer at {{ $labels.instance }}."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqnobrokers
      - alert: UringMQNoMaster
        expr: uringmq_controller_has_master == 0 and on (instance) uringmq_controller_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.broker_name }} has no master."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqnomaster
      - alert: UringMQReplicaOutOfSync
        expr: uringmq_controller_in_sync_replicas < uringmq_controller_replicas and on (instance) uringmq_controller_leader == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A replica of {{ $labels.broker_name }} is outside its SyncStateSet."
          runbook_url: file:///usr/share/doc/uringmq/docs/operate/runbooks.md#uringmqreplicaoutofsync
