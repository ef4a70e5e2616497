//! Every flag of etcd 3.4 to 3.7, and what kvd does with it. A test keeps docs/reference/etcd-command-line.md equal.

use self::Class::{Honoured, Refused, RefusedWithoutData, WithoutEffect};
use super::syntax::Kind::{self, Count, Integer, Obsolete, OneOf, Switch, Text, Time};

/// What kvd does with a flag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    Honoured,
    /// One log line names these. No flag that restricts access may be among them.
    WithoutEffect,
    /// Unless its value turns the feature off.
    Refused,
    /// Once a member has data, etcd ignores the flag too.
    RefusedWithoutData,
}

/// Flags that share their class and its explanation.
pub(super) struct Group {
    pub(super) class: Class,
    pub(super) note: &'static str,
    pub(super) flags: &'static [(&'static str, Kind)],
}

impl Class {
    pub(super) const fn label(self) -> &'static str {
        match self {
            Honoured => "honoured",
            WithoutEffect => "without effect",
            Refused => "refused",
            RefusedWithoutData => "refused at the first start",
        }
    }
}

pub(super) fn flags() -> impl Iterator<Item = (&'static str, Kind)> {
    GROUPS.iter().flat_map(|group| group.flags).copied()
}

pub(super) fn find(name: &str) -> Option<(&'static str, Kind)> {
    flags().find(|(flag, _)| *flag == name)
}

pub(super) const GROUPS: &[Group] = &[
    Group {
        class: Honoured,
        note: "A majority of the listed members founds a new cluster",
        flags: &[
            ("name", Text),
            ("initial-cluster", Text),
            ("initial-cluster-state", OneOf("new|existing")),
            ("initial-cluster-token", Text),
        ],
    },
    Group {
        class: Honoured,
        note: "kvd keeps all its data in member/kvd, and only reads etcd's log",
        flags: &[("data-dir", Text), ("wal-dir", Text)],
    },
    Group {
        class: Honoured,
        note: "The member becomes the only one. If it had others, it gets new ids, skips revisions and drops the history",
        flags: &[("force-new-cluster", Switch)],
    },
    Group {
        class: Honoured,
        note: "The advertised URLs count at the first start. Without them, \
               the member's entry of --initial-cluster does, or else its listen URL",
        flags: &[("listen-peer-urls", Text), ("initial-advertise-peer-urls", Text)],
    },
    Group {
        class: Honoured,
        note: "http and https may be mixed",
        flags: &[
            ("listen-client-urls", Text),
            ("listen-client-http-urls", Text),
            ("advertise-client-urls", Text),
            ("listen-metrics-urls", Text),
        ],
    },
    Group {
        class: Honoured,
        note: "TLS for clients and metrics. etcd takes allowed-cn only in its file",
        flags: &[
            ("cert-file", Text),
            ("key-file", Text),
            ("trusted-ca-file", Text),
            ("client-cert-auth", Switch),
            ("client-crl-file", Text),
            ("client-cert-allowed-cn", Text),
            ("client-cert-allowed-hostname", Text),
        ],
    },
    Group {
        class: Honoured,
        note: "TLS between members",
        flags: &[
            ("peer-cert-file", Text),
            ("peer-key-file", Text),
            ("peer-trusted-ca-file", Text),
            ("peer-client-cert-auth", Switch),
            ("peer-client-cert-file", Text),
            ("peer-client-key-file", Text),
            ("peer-crl-file", Text),
            ("peer-cert-allowed-cn", Text),
            ("peer-cert-allowed-hostname", Text),
            ("peer-skip-client-san-verification", Switch),
            ("experimental-peer-skip-client-san-verification", Switch),
        ],
    },
    Group {
        class: Honoured,
        note: "The certificates are in fixtures/ of the data directory",
        flags: &[("auto-tls", Switch), ("peer-auto-tls", Switch), ("self-signed-cert-validity", Count)],
    },
    Group {
        class: Honoured,
        note: "Only suites with ECDHE and GCM or CHACHA20 are negotiated",
        flags: &[
            ("cipher-suites", Text),
            ("tls-max-version", OneOf("TLS1.2|TLS1.3")),
            ("tls-min-version", OneOf("TLS1.2|TLS1.3")),
        ],
    },
    Group {
        class: Honoured,
        note: "Without --cors, pages of other sites are refused",
        flags: &[("cors", Text), ("host-whitelist", Text), ("enable-grpc-gateway", Switch)],
    },
    Group {
        class: Honoured,
        note: "Simple tokens have kvd's format. Of the methods for jwt, ES512 is refused",
        flags: &[("auth-token", Text), ("auth-token-ttl", Count)],
    },
    Group {
        class: Honoured,
        note: "A leader whose process ends is replaced without this timeout",
        flags: &[("heartbeat-interval", Count), ("election-timeout", Count)],
    },
    Group {
        class: Honoured,
        note: "The leader's settings apply",
        flags: &[("auto-compaction-mode", OneOf("periodic|revision")), ("auto-compaction-retention", Text)],
    },
    Group {
        class: Honoured,
        note: "History beyond this size is compacted. Only a full disk refuses writes",
        flags: &[("quota-backend-bytes", Integer)],
    },
    Group {
        class: Honoured,
        note: "They apply up to kvd's own limits",
        flags: &[
            ("max-request-bytes", Count),
            ("max-txn-ops", Count),
            ("max-concurrent-streams", Count),
            ("max-learners", Integer),
        ],
    },
    Group {
        class: Honoured,
        note: "A member is removed only if a quorum of the others has been connected for five seconds",
        flags: &[("strict-reconfig-check", Switch)],
    },
    Group {
        class: Honoured,
        note: "At least 100ms",
        flags: &[
            ("watch-progress-notify-interval", Time),
            ("experimental-watch-progress-notify-interval", Time),
        ],
    },
    Group {
        class: Honoured,
        note: "The lines are kvd's. systemd/journal means stderr",
        flags: &[
            ("log-level", Text),
            ("debug", Switch),
            ("log-format", OneOf("json|console")),
            ("logger", Text),
            ("log-output", Text),
            ("log-outputs", Text),
        ],
    },
    Group {
        class: Honoured,
        note: "YAML or JSON. Flags and variables are then not read",
        flags: &[("config-file", Text)],
    },
    Group {
        class: Honoured,
        note: "Prints the version of the API in etcd's form, and that of kvd",
        flags: &[("version", Switch)],
    },
    Group {
        class: WithoutEffect,
        note: "kvd trims its log by size",
        flags: &[
            ("snapshot-count", Count),
            ("snapshot-catchup-entries", Count),
            ("experimental-snapshot-catchup-entries", Count),
            ("max-snapshots", Count),
            ("max-wals", Count),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "They tune etcd's storage engine",
        flags: &[
            ("backend-batch-interval", Time),
            ("backend-batch-limit", Integer),
            ("backend-bbolt-freelist-type", Text),
            ("experimental-backend-bbolt-freelist-type", Text),
            ("bootstrap-defrag-threshold-megabytes", Count),
            ("experimental-bootstrap-defrag-threshold-megabytes", Count),
            ("experimental-stop-grpc-service-on-defrag", Switch),
            ("compaction-batch-limit", Integer),
            ("experimental-compaction-batch-limit", Integer),
            ("compaction-sleep-interval", Time),
            ("experimental-compaction-sleep-interval", Time),
            ("memory-mlock", Switch),
            ("experimental-memory-mlock", Switch),
            ("experimental-txn-mode-write-with-shared-buffer", Switch),
        ],
    },
    Group { class: WithoutEffect, note: "kvd always syncs", flags: &[("unsafe-no-fsync", Switch)] },
    Group {
        class: WithoutEffect,
        note: "kvd verifies checksums of its own",
        flags: &[
            ("corrupt-check-time", Time),
            ("experimental-corrupt-check-time", Time),
            ("experimental-initial-corrupt-check", Switch),
            ("experimental-compact-hash-check-enabled", Switch),
            ("compact-hash-check-time", Time),
            ("experimental-compact-hash-check-time", Time),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "The remaining times of leases are always logged",
        flags: &[
            ("experimental-enable-lease-checkpoint", Switch),
            ("experimental-enable-lease-checkpoint-persist", Switch),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "They tune Raft",
        flags: &[
            ("pre-vote", Switch),
            ("initial-election-tick-advance", Switch),
            ("raft-read-timeout", Time),
            ("raft-write-timeout", Time),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "kvd sets its own socket options and keepalives",
        flags: &[
            ("grpc-keepalive-interval", Time),
            ("grpc-keepalive-min-time", Time),
            ("grpc-keepalive-timeout", Time),
            ("socket-reuse-address", Switch),
            ("socket-reuse-port", Switch),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "Logins use SCRAM verifiers, and the hashes for snapshots have the cost 10",
        flags: &[("bcrypt-cost", Count)],
    },
    Group {
        class: WithoutEffect,
        note: "kvd does not connect to its own client port",
        flags: &[("client-cert-file", Text), ("client-key-file", Text)],
    },
    Group {
        class: WithoutEffect,
        note: "kvd has one set of metrics, and neither profiles nor traces",
        flags: &[
            ("metrics", Text),
            ("enable-pprof", Switch),
            ("distributed-tracing-address", Text),
            ("experimental-distributed-tracing-address", Text),
            ("distributed-tracing-instance-id", Text),
            ("experimental-distributed-tracing-instance-id", Text),
            ("distributed-tracing-sampling-rate", Integer),
            ("experimental-distributed-tracing-sampling-rate", Integer),
            ("distributed-tracing-service-name", Text),
            ("experimental-distributed-tracing-service-name", Text),
            ("enable-distributed-tracing", Switch),
            ("experimental-enable-distributed-tracing", Switch),
            ("warning-apply-duration", Time),
            ("experimental-warning-apply-duration", Time),
            ("warning-unary-request-duration", Time),
            ("experimental-warning-unary-request-duration", Time),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "Use KVD_LOG for filters, and logrotate with copytruncate",
        flags: &[
            ("log-package-levels", Text),
            ("enable-log-rotation", Switch),
            ("log-rotation-config-json", Text),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "They concern etcd's own code and releases",
        flags: &[
            ("feature-gates", Text),
            ("downgrade-check-time", Time),
            ("experimental-downgrade-check-time", Time),
            ("next-cluster-version-compatible", Switch),
            ("v2-deprecation", Text),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "They tune discovery and the v2 proxy",
        flags: &[
            ("discovery-cacert", Text),
            ("discovery-cert", Text),
            ("discovery-dial-timeout", Time),
            ("discovery-fallback", Text),
            ("discovery-insecure-skip-tls-verify", Switch),
            ("discovery-insecure-transport", Switch),
            ("discovery-keepalive-time", Time),
            ("discovery-keepalive-timeout", Time),
            ("discovery-key", Text),
            ("discovery-password", Text),
            ("discovery-proxy", Text),
            ("discovery-request-timeout", Time),
            ("discovery-user", Text),
            ("discovery-srv-name", Text),
            ("discovery-token", Text),
            ("proxy-dial-timeout", Count),
            ("proxy-failure-wait", Count),
            ("proxy-read-timeout", Count),
            ("proxy-refresh-interval", Count),
            ("proxy-write-timeout", Count),
        ],
    },
    Group {
        class: WithoutEffect,
        note: "kvd serves only the v3 API, as etcd does from 3.6 on",
        flags: &[("enable-v2", Switch)],
    },
    Group {
        class: WithoutEffect,
        note: "etcd ignores them too",
        flags: &[
            ("cluster-active-size", Obsolete),
            ("cluster-remove-delay", Obsolete),
            ("cluster-sync-interval", Obsolete),
            ("config", Obsolete),
            ("force", Obsolete),
            ("max-result-buffer", Obsolete),
            ("max-retry-attempts", Obsolete),
            ("peer-heartbeat-interval", Obsolete),
            ("peer-election-timeout", Obsolete),
            ("retry-interval", Obsolete),
            ("snapshot", Obsolete),
            ("v", Obsolete),
            ("vv", Obsolete),
            ("test.coverprofile", Obsolete),
            ("test.outputdir", Obsolete),
        ],
    },
    Group {
        class: Refused,
        note: "kvd serves only the v3 API: turn this off if no client needs v2",
        flags: &[("experimental-enable-v2v3", Text), ("proxy", Text)],
    },
    Group {
        class: RefusedWithoutData,
        note: "kvd has no discovery: list the members in --initial-cluster",
        flags: &[("discovery", Text), ("discovery-srv", Text), ("discovery-endpoints", Text)],
    },
];
