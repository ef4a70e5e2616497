# Prometheus' alert rules for kvd, keeperd, brokerd and sequeld. docs/operate/alerts.md explains each alert.
#
# Scrape each cluster as a job of its own, whose name contains that of the program: kvd, or orders-kvd.
groups:
  - name: quorumkv
    rules:
      - alert: QuorumkvServerDown
        expr: up{job=~".*(kvd|keeperd|brokerd|sequeld).*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} does not answer."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvserverdown

      - alert: QuorumkvClusterDown
        expr: |
          sum by (namespace, job) (up{job=~".*(kvd|keeperd|brokerd).*"})
            <= count by (namespace, job) (up) / 2
          or sum by (namespace, job) (up{job=~".*sequeld.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Too few servers of {{ $labels.job }} answer."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvclusterdown

      - alert: QuorumkvServerRestarting
        expr: changes(process_start_time_seconds{job=~".*(kvd|keeperd|brokerd|sequeld).*"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} restarts repeatedly."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvserverrestarting

      - alert: QuorumkvOpenFilesHigh
        expr: process_open_fds{job=~".*(kvd|keeperd|brokerd|sequeld).*"} / process_max_fds > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its open-files limit."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvopenfileshigh

      - alert: QuorumkvCertificateExpiring
        expr: |
          (
            kvd_security_certificate_expiry_time_seconds
            or keeperd_security_certificate_expiry_time_seconds
            or brokerd_security_certificate_expiry_time_seconds
            or sequeld_security_certificate_expiry_time_seconds
          ) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} of {{ $labels.job }} expires within 30 days."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvcertificateexpiring

      - alert: QuorumkvReloadFailed
        expr: |
          increase(kvd_security_failed_reloads_total[1h]) > 0
          or increase(keeperd_security_failed_reloads_total[1h]) > 0
          or increase(brokerd_security_failed_reloads_total[1h]) > 0
          or increase(sequeld_security_failed_reloads_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} could not load a changed certificate or file of users."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvreloadfailed

      - alert: QuorumkvAuditRecordsDropped
        expr: |
          increase(kvd_security_dropped_audit_records_total[15m]) > 0
          or increase(keeperd_security_dropped_audit_records_total[15m]) > 0
          or increase(brokerd_security_dropped_audit_records_total[15m]) > 0
          or increase(sequeld_security_dropped_audit_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} loses audit records."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#quorumkvauditrecordsdropped

  - name: kvd
    rules:
      - alert: KvdNoLeader
        expr: max by (namespace, job) (kvd_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdnoleader

      - alert: KvdVoterUnreachable
        expr: kvd_members_reachable < ignoring (role) kvd_members{role="voter"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} reaches only {{ $value }} voters."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdvoterunreachable

      - alert: KvdZooKeeperDisconnected
        expr: kvd_zookeeper_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has no session with ZooKeeper."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdzookeeperdisconnected

      - alert: KvdFrequentElections
        expr: sum by (namespace, job) (increase(kvd_epochs_opened_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} changes often."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdfrequentelections

      - alert: KvdMemberPassedOver
        expr: |
          # An event may precede the first scrape, so it is no increase.
          kvd_passed_over_total > 0 unless kvd_passed_over_total == kvd_passed_over_total offset 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} was passed over, because it did not take over as leader."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdmemberpassedover

      - alert: KvdLeaderUnreachable
        expr: kvd_leader_unreachable == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} hears the leader, but cannot connect to it."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdleaderunreachable

      - alert: KvdNodeLagging
        expr: |
          kvd_applied_version
            < on (namespace, job) group_left max by (namespace, job) (kvd_committed_version offset 1m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is more than a minute behind."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdnodelagging

      - alert: KvdDiskFull
        expr: kvd_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full. {{ $labels.job }} refuses puts if no majority has space."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvddiskfull

      - alert: KvdDiskStalled
        expr: kvd_disk_stalled == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} keeps it from following the leader."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvddiskstalled

      - alert: KvdDiskFillingUp
        expr: predict_linear(kvd_disk_free_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} of {{ $labels.job }} will be full within four hours."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvddiskfillingup

      - alert: KvdSlowDisk
        expr: histogram_quantile(0.99, rate(kvd_log_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Log syncs of {{ $labels.instance }} of {{ $labels.job }} take {{ $value | humanizeDuration }}."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdslowdisk

      - alert: KvdRequestsFailing
        expr: |
          # These codes are caused by the request, or send its client to another node.
          sum without (code) (rate(kvd_failures_total{
            code!~"malformed|unsupported_version|wrong_cluster|not_permitted|too_large|not_leader|shutting_down",
            code!~"unknown|invalid_argument|not_found|already_exists|failed_precondition|out_of_range",
            code!~"permission_denied|unauthenticated|unimplemented"
          }[5m])) / sum without (operation) (rate(kvd_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} fails {{ $value | humanizePercentage }} of its requests."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdrequestsfailing

      - alert: KvdDamageFound
        expr: |
          # Damage that is found at the start is counted before the first scrape, so it is no increase.
          sum without (part) (
            increase(kvd_damage_found_total[1h]) > 0
            or kvd_damage_found_total > 0 unless kvd_damage_found_total offset 1h
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has found damage in its data."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvddamagefound

      - alert: KvdReplicasDiffer
        expr: increase(kvd_replicas_differ_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} of {{ $labels.job }} has found a replica whose state differs."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdreplicasdiffer

      - alert: KvdCorruption
        expr: kvd_corruption_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has read different data under one version."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdcorruption

      - alert: KvdQuarantined
        expr: kvd_quarantined == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} still has a damaged state."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdquarantined

      - alert: KvdKeysLost
        expr: kvd_keys_lost == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has damaged keys of which no member has a good copy."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#kvdkeyslost

  - name: keeperd
    rules:
      - alert: KeeperdNoLeader
        expr: |
          # Only the leader has synced_followers.
          count by (namespace, job) (quorum_size{job=~".*keeperd.*"})
          unless count by (namespace, job) (synced_followers)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#keeperdnoleader

      - alert: KeeperdFollowerUnreachable
        expr: synced_followers{job=~".*keeperd.*"} < quorum_size - 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader {{ $labels.instance }} of {{ $labels.job }} reaches only {{ $value }} followers."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#keeperdfollowerunreachable

      - alert: KeeperdWritesRefused
        expr: |
          # The series appears with the first refusal, which is no increase.
          increase(keeperd_failures_total{code="SystemError"}[5m]) > 0
          or keeperd_failures_total{code="SystemError"} unless keeperd_failures_total offset 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} refuses writes for lack of disk space."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#keeperdwritesrefused

      - alert: KeeperdConnectionsRejected
        expr: increase(connection_rejected{job=~".*keeperd.*"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} refuses connections."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#keeperdconnectionsrejected

  - name: brokerd
    rules:
      - alert: BrokerdNoLeader
        expr: max by (namespace, job) (brokerd_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#brokerdnoleader

      - alert: BrokerdNotReady
        expr: brokerd_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is not ready."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#brokerdnotready

      - alert: BrokerdBrokerOffline
        expr: max by (namespace, job) (brokerd_brokers - brokerd_brokers_registered) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} offline brokers."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#brokerdbrokeroffline

      - alert: BrokerdDiskFull
        expr: brokerd_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a full disk. {{ $labels.job }} refuses records if no majority has space."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#brokerddiskfull

      - alert: BrokerdConsumerLagGrowing
        expr: |
          max by (namespace, job) (
            brokerd_max_group_lag_records > 10000 and deriv(brokerd_max_group_lag_records[10m]) > 0
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A consumer group of {{ $labels.job }} is {{ $value | humanize }} records behind, and falls back further."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#brokerdconsumerlaggrowing

  - name: sequeld
    rules:
      - alert: SequeldNotServing
        expr: sequeld_serving == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} refuses clients."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#sequeldnotserving

      - alert: SequeldUnavailable
        expr: max by (namespace, job) (sequeld_serving) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No server of {{ $labels.job }} serves clients."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#sequeldunavailable

      - alert: SequeldServerLagging
        expr: |
          sequeld_position
            < on (namespace, job) group_left max by (namespace, job) (sequeld_position offset 1m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is more than a minute behind."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#sequeldserverlagging

      - alert: SequeldDiverged
        expr: sequeld_diverged == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A write has another outcome on {{ $labels.instance }} of {{ $labels.job }}."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#sequelddiverged

      - alert: SequeldDatabasesDiffer
        expr: max by (namespace, job) (sequeld_differs) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The databases of {{ $labels.job }} differ."
          runbook_url: file:///usr/share/doc/quorumkv/docs/operate/alerts.md#sequelddatabasesdiffer
