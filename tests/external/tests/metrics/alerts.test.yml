# Unit tests of the alert rules, for `promtool test rules`.
#
# Each test has one fault, beside series that come close to it. No alert at all may fire before the fault has
# lasted long enough, and then only the expected one. Samples are one minute apart.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: QuorumkvServerDown
    interval: 1m
    input_series:
      - {series: 'up{job="kvd", instance="a"}', values: 1x4 0x20}
      - {series: 'up{job="kvd", instance="b"}', values: 1x25}
      - {series: 'up{job="kvd", instance="c"}', values: 1x25}
      - {series: 'up{job="other", instance="a"}', values: 0x25}
    promql_expr_test:
      - expr: &firing count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="QuorumkvServerDown", job="kvd", instance="a"}', value: 1}

  - name: QuorumkvClusterDown
    interval: 1m
    input_series:
      - {series: 'up{job="kvd", instance="a"}', values: 1x4 0x20}
      - {series: 'up{job="kvd", instance="b"}', values: 1x4 0x20}
      - {series: 'up{job="kvd", instance="c"}', values: 1x25}
      - {series: 'up{job="sequeld", instance="a"}', values: 1x4 0x20}
      - {series: 'up{job="shop-sequeld", instance="a"}', values: 1x4 0x20}
      - {series: 'up{job="shop-sequeld", instance="b"}', values: 1x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="QuorumkvClusterDown", job="kvd"}', value: 1}
          - {labels: '{alertname="QuorumkvClusterDown", job="sequeld"}', value: 1}

  - name: QuorumkvServerRestarting
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="brokerd", instance="a"}', values: 0+60x10}
      - {series: 'process_start_time_seconds{job="brokerd", instance="b"}', values: 0x4 300x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorumkvServerRestarting", job="brokerd", instance="a"}', value: 1}

  - name: QuorumkvOpenFilesHigh
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="keeperd", instance="a"}', values: 900x20}
      - {series: 'process_open_fds{job="keeperd", instance="b"}', values: 700x20}
      - {series: 'process_max_fds{job="keeperd", instance="a"}', values: 1000x20}
      - {series: 'process_max_fds{job="keeperd", instance="b"}', values: 1000x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="QuorumkvOpenFilesHigh", job="keeperd", instance="a"}', value: 1}

  - name: QuorumkvCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'kvd_security_certificate_expiry_time_seconds{job="kvd", instance="a"}', values: 2500000x20}
      - {series: 'kvd_security_certificate_expiry_time_seconds{job="kvd", instance="b"}', values: 2700000x20}
      - {series: 'keeperd_security_certificate_expiry_time_seconds{job="keeperd", instance="a"}', values: 2500000x20}
      - {series: 'keeperd_security_certificate_expiry_time_seconds{job="keeperd", instance="b"}', values: 2700000x20}
      - {series: 'brokerd_security_certificate_expiry_time_seconds{job="brokerd", instance="a"}', values: 2500000x20}
      - {series: 'brokerd_security_certificate_expiry_time_seconds{job="brokerd", instance="b"}', values: 2700000x20}
      - {series: 'sequeld_security_certificate_expiry_time_seconds{job="sequeld", instance="a"}', values: 2500000x20}
      - {series: 'sequeld_security_certificate_expiry_time_seconds{job="sequeld", instance="b"}', values: 2700000x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="QuorumkvCertificateExpiring", job="kvd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvCertificateExpiring", job="keeperd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvCertificateExpiring", job="brokerd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvCertificateExpiring", job="sequeld", instance="a"}', value: 1}

  - name: QuorumkvReloadFailed
    interval: 1m
    input_series:
      - {series: 'kvd_security_failed_reloads_total{job="kvd", instance="a"}', values: 0x4 1x5}
      - {series: 'kvd_security_failed_reloads_total{job="kvd", instance="b"}', values: 1x10}
      - {series: 'keeperd_security_failed_reloads_total{job="keeperd", instance="a"}', values: 0x4 1x5}
      - {series: 'keeperd_security_failed_reloads_total{job="keeperd", instance="b"}', values: 1x10}
      - {series: 'brokerd_security_failed_reloads_total{job="brokerd", instance="a"}', values: 0x4 1x5}
      - {series: 'brokerd_security_failed_reloads_total{job="brokerd", instance="b"}', values: 1x10}
      - {series: 'sequeld_security_failed_reloads_total{job="sequeld", instance="a"}', values: 0x4 1x5}
      - {series: 'sequeld_security_failed_reloads_total{job="sequeld", instance="b"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="QuorumkvReloadFailed", job="kvd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvReloadFailed", job="keeperd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvReloadFailed", job="brokerd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvReloadFailed", job="sequeld", instance="a"}', value: 1}

  - name: QuorumkvAuditRecordsDropped
    interval: 1m
    input_series:
      - {series: 'kvd_security_dropped_audit_records_total{job="kvd", instance="a"}', values: 0x4 9x5}
      - {series: 'kvd_security_dropped_audit_records_total{job="kvd", instance="b"}', values: 9x10}
      - {series: 'keeperd_security_dropped_audit_records_total{job="keeperd", instance="a"}', values: 0x4 9x5}
      - {series: 'keeperd_security_dropped_audit_records_total{job="keeperd", instance="b"}', values: 9x10}
      - {series: 'brokerd_security_dropped_audit_records_total{job="brokerd", instance="a"}', values: 0x4 9x5}
      - {series: 'brokerd_security_dropped_audit_records_total{job="brokerd", instance="b"}', values: 9x10}
      - {series: 'sequeld_security_dropped_audit_records_total{job="sequeld", instance="a"}', values: 0x4 9x5}
      - {series: 'sequeld_security_dropped_audit_records_total{job="sequeld", instance="b"}', values: 9x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="QuorumkvAuditRecordsDropped", job="kvd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvAuditRecordsDropped", job="keeperd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvAuditRecordsDropped", job="brokerd", instance="a"}', value: 1}
          - {labels: '{alertname="QuorumkvAuditRecordsDropped", job="sequeld", instance="a"}', value: 1}

  - name: KvdNoLeader
    interval: 1m
    input_series:
      - {series: 'kvd_leader{job="kvd", instance="a"}', values: 1x4 0x10}
      - {series: 'kvd_leader{job="kvd", instance="b"}', values: 0x15}
      - {series: 'kvd_leader{job="other-kvd", instance="a"}', values: 1x4 0x10}
      - {series: 'kvd_leader{job="other-kvd", instance="b"}', values: 0x4 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdNoLeader", job="kvd"}', value: 1}

  - name: KvdVoterUnreachable
    interval: 1m
    input_series:
      - {series: 'kvd_members_reachable{job="kvd", instance="a"}', values: 2x10}
      - {series: 'kvd_members_reachable{job="kvd", instance="b"}', values: 3x10}
      - {series: 'kvd_members{job="kvd", instance="a", role="voter"}', values: 3x10}
      - {series: 'kvd_members{job="kvd", instance="b", role="voter"}', values: 3x10}
      - {series: 'kvd_members{job="kvd", instance="b", role="learner"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvdVoterUnreachable", job="kvd", instance="a"}', value: 1}

  - name: KvdZooKeeperDisconnected
    interval: 1m
    input_series:
      - {series: 'kvd_zookeeper_connected{job="kvd", instance="a"}', values: 0x10}
      - {series: 'kvd_zookeeper_connected{job="kvd", instance="b"}', values: 0x2 1x8}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvdZooKeeperDisconnected", job="kvd", instance="a"}', value: 1}

  - name: KvdFrequentElections
    interval: 1m
    input_series:
      - {series: 'kvd_epochs_opened_total{job="kvd", instance="a"}', values: 0+1x20}
      - {series: 'kvd_epochs_opened_total{job="kvd", instance="b"}', values: 0+1x20}
      - {series: 'kvd_epochs_opened_total{job="other-kvd", instance="a"}', values: 0 1 2 3x17}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="KvdFrequentElections", job="kvd"}', value: 1}

  - name: KvdNodeLagging
    interval: 1m
    input_series:
      - {series: 'kvd_applied_version{job="kvd", instance="a"}', values: 0+500x15}
      - {series: 'kvd_applied_version{job="kvd", instance="b"}', values: 0+990x15}
      - {series: 'kvd_committed_version{job="kvd", instance="b"}', values: 0+1000x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 6m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="KvdNodeLagging", job="kvd", instance="a"}', value: 1}

  - name: KvdDiskFull
    interval: 1m
    input_series:
      - {series: 'kvd_disk_full{job="kvd", instance="a"}', values: 0x4 1x5}
      - {series: 'kvd_disk_full{job="kvd", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdDiskFull", job="kvd", instance="a"}', value: 1}

  - name: KvdMemberPassedOver
    interval: 1m
    input_series:
      - {series: 'kvd_passed_over_total{job="kvd", instance="a", member="b:1"}', values: 0x4 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdMemberPassedOver", job="kvd", instance="a"}', value: 1}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  - name: KvdLeaderUnreachable
    interval: 1m
    input_series:
      - {series: 'kvd_leader_unreachable{job="kvd", instance="a"}', values: 0x4 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdLeaderUnreachable", job="kvd", instance="a"}', value: 1}

  - name: KvdDiskStalled
    interval: 1m
    input_series:
      - {series: 'kvd_disk_stalled{job="kvd", instance="a"}', values: 0x4 1x10}
      - {series: 'kvd_disk_stalled{job="kvd", instance="b"}', values: 0x4 1 0x9}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KvdDiskStalled", job="kvd", instance="a"}', value: 1}

  - name: KvdDiskFillingUp
    interval: 1m
    input_series:
      - {series: 'kvd_disk_free_bytes{job="kvd", instance="a"}', values: 10000-100x40}
      - {series: 'kvd_disk_free_bytes{job="kvd", instance="b"}', values: 10000-10x40}
      - {series: 'kvd_disk_free_bytes{job="kvd", instance="in-memory"}', values: 0x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="KvdDiskFillingUp", job="kvd", instance="a"}', value: 1}

  - name: KvdSlowDisk
    interval: 1m
    input_series:
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="a", le="0.131072"}', values: 0+90x20}
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="a", le="1.048576"}', values: 0+100x20}
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="b", le="0.131072"}', values: 0+100x20}
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="b", le="1.048576"}', values: 0+100x20}
      - {series: 'kvd_log_sync_seconds_bucket{job="kvd", instance="b", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="KvdSlowDisk", job="kvd", instance="a"}', value: 1}

  - name: KvdRequestsFailing
    interval: 1m
    input_series:
      - {series: 'kvd_requests_total{job="kvd", instance="a", operation="range"}', values: 0+100x20}
      - {series: 'kvd_failures_total{job="kvd", instance="a", code="unavailable"}', values: 0+3x20}
      - {series: 'kvd_failures_total{job="kvd", instance="a", code="no_quorum"}', values: 0+3x20}
      - {series: 'kvd_requests_total{job="kvd", instance="b", operation="range"}', values: 0+100x20}
      - {series: 'kvd_failures_total{job="kvd", instance="b", code="unavailable"}', values: 0+4x20}
      - {series: 'kvd_failures_total{job="kvd", instance="b", code="out_of_range"}', values: 0+50x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="KvdRequestsFailing", job="kvd", instance="a"}', value: 1}

  - name: KvdDamageFound
    interval: 1m
    input_series:
      - {series: 'kvd_damage_found_total{job="kvd", instance="a", part="log"}', values: 0x70 1x5}
      - {series: 'kvd_damage_found_total{job="kvd", instance="b", part="log"}', values: 1x76}
      - {series: 'kvd_damage_found_total{job="kvd", instance="new", part="state"}', values: _x71 1x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 70m, exp_samples: []}
      - expr: *firing
        eval_time: 73m
        exp_samples:
          - {labels: '{alertname="KvdDamageFound", job="kvd", instance="a"}', value: 1}
          - {labels: '{alertname="KvdDamageFound", job="kvd", instance="new"}', value: 1}

  - name: KvdReplicasDiffer
    interval: 1m
    input_series:
      - {series: 'kvd_replicas_differ_total{job="kvd", instance="a"}', values: 0x4 1x5}
      - {series: 'kvd_replicas_differ_total{job="kvd", instance="b"}', values: 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvdReplicasDiffer", job="kvd", instance="a"}', value: 1}

  - name: KvdCorruption
    interval: 1m
    input_series:
      - {series: 'kvd_corruption_total{job="kvd", instance="a"}', values: 0x4 1x5}
      - {series: 'kvd_corruption_total{job="kvd", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvdCorruption", job="kvd", instance="a"}', value: 1}

  - name: KvdQuarantined
    interval: 1m
    input_series:
      - {series: 'kvd_quarantined{job="kvd", instance="a"}', values: 1x20}
      - {series: 'kvd_quarantined{job="kvd", instance="b"}', values: 1x5 0x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="KvdQuarantined", job="kvd", instance="a"}', value: 1}

  - name: KvdKeysLost
    interval: 1m
    input_series:
      - {series: 'kvd_keys_lost{job="kvd", instance="a"}', values: 1x10}
      - {series: 'kvd_keys_lost{job="kvd", instance="b"}', values: 1x2 0x8}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="KvdKeysLost", job="kvd", instance="a"}', value: 1}

  - name: KeeperdNoLeader
    interval: 1m
    input_series:
      - {series: 'quorum_size{job="keeperd", instance="a"}', values: 3x10}
      - {series: 'quorum_size{job="keeperd", instance="b"}', values: 3x10}
      - {series: 'synced_followers{job="keeperd", instance="a"}', values: 2x4 stale}
      - {series: 'quorum_size{job="zookeeper", instance="a"}', values: 3x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="KeeperdNoLeader", job="keeperd"}', value: 1}

  - name: KeeperdFollowerUnreachable
    interval: 1m
    input_series:
      - {series: 'quorum_size{job="keeperd", instance="a"}', values: 3x15}
      - {series: 'synced_followers{job="keeperd", instance="a"}', values: 2x4 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="KeeperdFollowerUnreachable", job="keeperd", instance="a"}', value: 1}

  - name: KeeperdWritesRefused
    interval: 1m
    input_series:
      - {series: 'keeperd_failures_total{job="keeperd", instance="a", code="SystemError"}', values: 1x9 2+1x5}
      - {series: 'keeperd_failures_total{job="keeperd", instance="b", code="NoNode"}', values: 0+9x15}
      - {series: 'keeperd_failures_total{job="keeperd", instance="new", code="SystemError"}', values: _x10 1x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="KeeperdWritesRefused", job="keeperd", instance="a"}', value: 1}
          - {labels: '{alertname="KeeperdWritesRefused", job="keeperd", instance="new"}', value: 1}

  - name: KeeperdConnectionsRejected
    interval: 1m
    input_series:
      - {series: 'connection_rejected{job="keeperd", instance="a"}', values: 0+5x10}
      - {series: 'connection_rejected{job="keeperd", instance="b"}', values: 7x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="KeeperdConnectionsRejected", job="keeperd", instance="a"}', value: 1}

  - name: BrokerdNoLeader
    interval: 1m
    input_series:
      - {series: 'brokerd_leader{job="brokerd", instance="a"}', values: 1x4 0x10}
      - {series: 'brokerd_leader{job="brokerd", instance="b"}', values: 0x15}
      - {series: 'brokerd_leader{job="other-brokerd", instance="a"}', values: 1x4 0x10}
      - {series: 'brokerd_leader{job="other-brokerd", instance="b"}', values: 0x4 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="BrokerdNoLeader", job="brokerd"}', value: 1}

  - name: BrokerdNotReady
    interval: 1m
    input_series:
      - {series: 'brokerd_ready{job="brokerd", instance="a"}', values: 0x15}
      - {series: 'brokerd_ready{job="brokerd", instance="b"}', values: 0x5 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BrokerdNotReady", job="brokerd", instance="a"}', value: 1}

  - name: BrokerdBrokerOffline
    interval: 1m
    input_series:
      - {series: 'brokerd_brokers{job="brokerd", instance="a"}', values: 3x15}
      - {series: 'brokerd_brokers_registered{job="brokerd", instance="a"}', values: 3x4 2x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="BrokerdBrokerOffline", job="brokerd"}', value: 1}

  - name: BrokerdDiskFull
    interval: 1m
    input_series:
      - {series: 'brokerd_disk_full{job="brokerd", instance="a"}', values: 0x4 1x5}
      - {series: 'brokerd_disk_full{job="brokerd", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="BrokerdDiskFull", job="brokerd", instance="a"}', value: 1}

  - name: BrokerdConsumerLagGrowing
    interval: 1m
    input_series:
      - {series: 'brokerd_max_group_lag_records{job="brokerd", instance="a"}', values: 20000+100x25}
      - {series: 'brokerd_max_group_lag_records{job="draining-brokerd", instance="a"}', values: 90000-100x25}
      - {series: 'brokerd_max_group_lag_records{job="small-brokerd", instance="a"}', values: 0+100x25}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="BrokerdConsumerLagGrowing", job="brokerd"}', value: 1}

  - name: SequeldNotServing
    interval: 1m
    input_series:
      - {series: 'sequeld_serving{job="sequeld", instance="a"}', values: 0x10}
      - {series: 'sequeld_serving{job="sequeld", instance="b"}', values: 0x2 1x8}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SequeldNotServing", job="sequeld", instance="a"}', value: 1}

  - name: SequeldUnavailable
    interval: 1m
    input_series:
      - {series: 'sequeld_serving{job="sequeld", instance="a"}', values: 1x4 0x5}
      - {series: 'sequeld_serving{job="sequeld", instance="b"}', values: 1x3 0x6}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="SequeldUnavailable", job="sequeld"}', value: 1}

  - name: SequeldServerLagging
    interval: 1m
    input_series:
      - {series: 'sequeld_position{job="sequeld", instance="a"}', values: 0+500x15}
      - {series: 'sequeld_position{job="sequeld", instance="b"}', values: 0+1000x15}
      - {series: 'sequeld_position{job="sequeld", instance="c"}', values: 0+990x15}
    promql_expr_test:
      - {expr: *firing, eval_time: 6m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SequeldServerLagging", job="sequeld", instance="a"}', value: 1}

  - name: SequeldDiverged
    interval: 1m
    input_series:
      - {series: 'sequeld_diverged{job="sequeld", instance="a"}', values: 0x4 1x5}
      - {series: 'sequeld_diverged{job="sequeld", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="SequeldDiverged", job="sequeld", instance="a"}', value: 1}

  - name: SequeldDatabasesDiffer
    interval: 1m
    input_series:
      - {series: 'sequeld_differs{job="sequeld", instance="a"}', values: 0x4 1x5}
      - {series: 'sequeld_differs{job="sequeld", instance="b"}', values: 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="SequeldDatabasesDiffer", job="sequeld"}', value: 1}
