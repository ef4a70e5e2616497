//! Metrics of transactions, leases, users and history.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quorumkv_protocol::Rejection;
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::history::ClusterSettings;

use super::{Metrics, add, add_bytes};

#[derive(Debug)]
pub(super) struct Features {
    rejections: Family<Reason, Counter>,
    reads_lost: Counter,
    leases: Gauge<u64, AtomicU64>,
    users: Gauge<u64, AtomicU64>,
    roles: Gauge<u64, AtomicU64>,
    history_enabled: Gauge,
    history_bytes: Gauge<u64, AtomicU64>,
    compacted: Gauge<u64, AtomicU64>,
    protocol: Gauge,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

impl Features {
    pub(super) fn new(r: &mut Registry) -> Self {
        Self {
            rejections: add(r, "rejections", "Rejected requests, by reason"),
            reads_lost: add(
                r,
                "transaction_reads_lost",
                "Committed transactions whose gets this node could not execute",
            ),
            leases: add(r, "leases", "Leases in this node's state"),
            users: add(r, "users", "Users in this node's state"),
            roles: add(r, "roles", "Roles in this node's state"),
            history_enabled: add(r, "history_enabled", "1 while history is on"),
            history_bytes: add_bytes(r, "history", "Approximate size of the history before compression"),
            compacted: add(r, "compacted_version", "Oldest version that the history can show"),
            protocol: add(
                r,
                "required_protocol_version",
                "Protocol version that a node needs to read the log; 0 for any",
            ),
        }
    }
}

impl Metrics {
    /// A request was rejected.
    pub(crate) fn rejected(&self, reason: Rejection) {
        self.features.rejections.get_or_create(&Reason { reason: reason.name() }).inc();
    }

    /// The settings of the applied state.
    pub(crate) fn settings(&self, settings: ClusterSettings) {
        self.features.history_enabled.set(settings.history.is_some().into());
        self.features.compacted.set(settings.compacted.get());
        self.features.protocol.set(settings.protocol.into());
    }

    /// The number of leases, and the size of the history.
    pub(crate) fn usage(&self, leases: usize, history_bytes: u64) {
        self.features.leases.set(leases as u64);
        self.features.history_bytes.set(history_bytes);
    }

    /// The numbers of users and roles.
    pub(crate) fn access(&self, table: &AccessTable) {
        self.features.users.set(table.users().count() as u64);
        self.features.roles.set(table.roles().count() as u64);
    }

    /// The gets of a committed transaction could not be executed.
    pub(crate) fn reads_lost(&self) {
        self.features.reads_lost.inc();
    }
}
