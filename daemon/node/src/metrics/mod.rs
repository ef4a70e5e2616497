//! The metrics of a node, for Prometheus.

mod capacity;
mod etcd;
mod features;
mod responses;
mod watches;

pub(crate) use etcd::{MethodCalls, seconds};
pub(crate) use responses::{Kind, LatencyCounts, Received, requests_in};

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram as Recorder;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry, Unit};
use quorumkv_protocol::client::{DamagedPart, NodeRole};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ErrorCode, Request, Response};
use quorumkv_replica::{Notice, Status};

use capacity::Capacity;
use etcd::EtcdMetrics;
use features::Features;
use responses::Responses;
use watches::WatchMetrics;

/// The percentile of log syncs in the status covers the last one to two of these windows.
const SYNC_WINDOW: Duration = Duration::from_secs(60);

/// The longest sync that the percentile distinguishes, in microseconds.
const MAX_SYNC_US: u64 = 60_000_000;

/// All metrics of a node.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<Operation, Counter>,
    usual: FrequentRequests,
    failures: Family<Code, Counter>,
    responses: Arc<Responses>,
    features: Features,
    capacity: Capacity,
    pub(crate) watches: WatchMetrics,
    pub(crate) etcd: EtcdMetrics,
    connections: Family<Role, Gauge>,
    read_conflicts: Counter,
    elections: Counter,
    impeachments: Counter,
    passed_over: Family<Member, Counter>,
    gave_up: Counter,
    epochs_opened: Counter,
    stood_down: Counter,
    snapshots_received: Counter,
    corruption: Counter,
    damage_found: Family<Part, Counter>,
    damage_repaired: Family<Part, Counter>,
    replicas_differ: Counter,
    quarantined: Gauge,
    keys_lost: Gauge,
    absurd: Counter,
    log_records: Counter,
    log_bytes: Counter,
    log_sync: Histogram,
    leader: Gauge,
    committed: Gauge<u64, AtomicU64>,
    applied: Gauge<u64, AtomicU64>,
    lag: Gauge<u64, AtomicU64>,
    epoch: Gauge<u64, AtomicU64>,
    members: Family<Role, Gauge>,
    members_reachable: Gauge,
    disk_free: Gauge<u64, AtomicU64>,
    disk_full: Gauge,
    disk_stalled: Gauge,
    leader_unreachable: Gauge,
    data: Family<Part, Gauge<u64, AtomicU64>>,
    zookeeper: Gauge,
    keeper_leader: Gauge,
    syncs: Mutex<RecentSyncs>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Operation {
    operation: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Part {
    part: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Member {
    member: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Code {
    code: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Role {
    role: &'static str,
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedConnection(Gauge);

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Counters of the most frequent requests, which save a search for each request.
#[derive(Debug)]
struct FrequentRequests {
    write: Counter,
    get: Counter,
    get_local: Counter,
    transaction: Counter,
    query: Counter,
    range: Counter,
}

impl FrequentRequests {
    fn of(requests: &Family<Operation, Counter>) -> Self {
        let counter = |operation| requests.get_or_create(&Operation { operation }).clone();
        Self {
            write: counter("write"),
            get: counter("get"),
            get_local: counter("get_local"),
            transaction: counter("transaction"),
            query: counter("query"),
            range: counter("range"),
        }
    }
}

/// Recent log syncs in microseconds: those of the current window, and those of the one before.
#[derive(Debug)]
struct RecentSyncs {
    present: Recorder<u64>,
    past: Recorder<u64>,
    since: Instant,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        // Buckets from 32 µs to about 2 s.
        let log_sync = Histogram::new(exponential_buckets(32e-6, 2.0, 17));
        let recorder = || Recorder::new_with_max(MAX_SYNC_US, 2).expect("the bounds are valid");
        let mut registry = Registry::default();
        let r = registry.sub_registry_with_prefix("kvd");
        let responses = Arc::<Responses>::default();
        r.register_collector(Box::new(Arc::clone(&responses)));
        let help = "Time to write and sync a group of records";
        r.register_with_unit("log_sync", help, Unit::Seconds, log_sync.clone());
        let requests = add(r, "requests", "Requests received from clients");
        let metrics = Self {
            usual: FrequentRequests::of(&requests),
            requests,
            responses,
            log_sync,
            connections: add(r, "connections", "Connections to this node, by the role of the peer"),
            disk_free: add_bytes(r, "disk_free", "Free space on the disk with the data directory"),
            disk_full: add(r, "disk_full", "1 while this node's disk is nearly full"),
            disk_stalled: add(
                r,
                "disk_stalled",
                "1 while this node's disk keeps it from following the leader",
            ),
            data: add_bytes(r, "data", "Size of the data on the disk"),
            members: add(r, "members", "Members of the cluster, as this node knows them"),
            failures: add(r, "failures", "Failed requests, by error code"),
            read_conflicts: add(r, "read_conflicts", "Rounds of quorum reads that met a conflict"),
            impeachments: add(
                r,
                "impeachments",
                "Times that this node deposed a leader that a majority could not reach",
            ),
            passed_over: add(r, "passed_over", "Times that this node passed over a member in an election"),
            leader_unreachable: add(
                r,
                "leader_unreachable",
                "1 while this node cannot pass writes to the leader",
            ),
            gave_up: add(
                r,
                "gave_up_the_lead",
                "Times that this node stepped down because of its disk, its log, or unreachable members",
            ),
            elections: add(r, "elections_won", "Times that ZooKeeper elected this node"),
            epochs_opened: add(r, "epochs_opened", "Epochs that this node established as leader"),
            stood_down: add(r, "stood_down", "Times that this node stopped leading or campaigning"),
            snapshots_received: add(r, "snapshots_received", "Snapshots installed on this node"),
            corruption: add(r, "corruption", "Reads that found different data under one version"),
            damage_found: add(r, "damage_found", "Times that this node found its log or state to be damaged"),
            damage_repaired: add(r, "damage_repaired", "Times that this node repaired its log or state"),
            replicas_differ: add(
                r,
                "replicas_differ",
                "Times that this node, as leader, found that a replica's state diverged from the majority's",
            ),
            quarantined: add(r, "quarantined", "1 while the state of this node is damaged and not used"),
            keys_lost: add(
                r,
                "keys_lost",
                "1 while this node has damaged keys without a good copy on any member",
            ),
            absurd: add(r, "absurd_messages", "Peer messages that no correct peer sends"),
            log_records: add(r, "log_records", "Records made durable in the log"),
            log_bytes: add_bytes(r, "log", "Bytes made durable in the log"),
            leader: add(r, "leader", "1 if this node leads"),
            committed: add(r, "committed_version", "Last version known to be committed"),
            applied: add(r, "applied_version", "Last version applied to the state"),
            lag: add(r, "lag_versions", "Log entries behind the leader"),
            epoch: add(r, "epoch", "Counter of the epoch promised"),
            members_reachable: add(r, "members_reachable", "Reachable members, including this node"),
            zookeeper: add(r, "zookeeper_connected", "1 if the ZooKeeper session is connected"),
            keeper_leader: add(r, "keeper_leader", "1 if this node's own keeper leads the keepers"),
            features: Features::new(r),
            capacity: Capacity::new(r),
            watches: WatchMetrics::new(r),
            etcd: EtcdMetrics::new(r),
            syncs: Mutex::new(RecentSyncs { present: recorder(), past: recorder(), since: Instant::now() }),
            registry,
        };
        // Prometheus sees no increase in a counter that first appears with its first event.
        for part in [DamagedPart::State, DamagedPart::Log] {
            let part = Part { part: part.name() };
            drop(metrics.damage_found.get_or_create(&part));
            drop(metrics.damage_repaired.get_or_create(&part));
        }
        metrics
    }

    /// A request was received.
    pub(crate) fn request(&self, request: &Request) {
        self.count_request(Kind::of(request), request.operation(), requests_in(request));
    }

    fn count_request(&self, kind: Kind, operation: &'static str, count: u64) {
        match kind {
            Kind::Write => self.usual.write.inc_by(count),
            Kind::Get => self.usual.get.inc_by(count),
            Kind::GetLocal => self.usual.get_local.inc_by(count),
            Kind::Transaction => self.usual.transaction.inc_by(count),
            Kind::Query => self.usual.query.inc_by(count),
            Kind::Range => self.usual.range.inc_by(count),
            Kind::Scan | Kind::Lease | Kind::Other => {
                self.requests.get_or_create(&Operation { operation }).inc_by(count)
            }
        };
    }

    /// A request is answered at `now`.
    pub(crate) fn answered(&self, received: Received, now: Instant, response: &Response) {
        self.responses.add(received, now);
        let failed = |code: ErrorCode| {
            self.failures.get_or_create(&Code { code: code.name() }).inc();
        };
        match response {
            Response::Failed(failure) => failed(failure.code),
            Response::Block(result) => {
                result.failures.iter().for_each(|(_, failure)| failed(failure.code));
            }
            Response::Rejected { reason, .. } => self.rejected(*reason),
            _ => {}
        }
    }

    /// Counts a connection of a `client`, a `forwarder` or a `member` as long as the result lives.
    pub(crate) fn connected(&self, role: &'static str) -> CountedConnection {
        let gauge = self.connections.get_or_create(&Role { role }).clone();
        gauge.inc();
        CountedConnection(gauge)
    }

    /// The members have changed.
    pub(crate) fn configured(&self, configuration: &Configuration) {
        let Configuration { voters, learners, .. } = configuration;
        for (role, members) in [("voter", voters.len()), ("learner", learners.len())] {
            self.members.get_or_create(&Role { role }).set(i64::try_from(members).unwrap_or(i64::MAX));
        }
        for voter in voters {
            drop(self.passed_over.get_or_create(&Member { member: voter.address.clone() }));
        }
    }

    /// Whether this node's disk is nearly full.
    pub(crate) fn disk_full(&self, is_full: bool) {
        self.disk_full.set(is_full.into());
    }

    /// The free space on the disk.
    pub(crate) fn disk_free(&self, bytes: u64) {
        self.disk_free.set(bytes);
    }

    /// The bytes of this node's data, and the free ones on its disk, as last measured.
    pub(crate) fn disk(&self) -> (u64, u64) {
        let bytes = |part| self.data.get(&Part { part }).map_or(0, |gauge| gauge.get());
        (bytes("state") + bytes("log"), self.disk_free.get())
    }

    /// The bytes of this node's state, and the free ones on its disk, as last measured.
    pub(crate) fn state_and_free_bytes(&self) -> (u64, u64) {
        (self.data.get(&Part { part: "state" }).map_or(0, |gauge| gauge.get()), self.disk_free.get())
    }

    /// The latencies of all reads and of all writes of keys so far, on both ports.
    pub(crate) fn reads_and_writes(&self) -> [LatencyCounts; 2] {
        let reads = [Kind::Get, Kind::GetLocal, Kind::Scan, Kind::Query, Kind::Range];
        [
            LatencyCounts::of(&self.responses, &reads),
            LatencyCounts::of(&self.responses, &[Kind::Write, Kind::Transaction]),
        ]
    }

    /// The size of the state and of the log.
    pub(crate) fn data(&self, state: u64, log: u64) {
        for (part, bytes) in [("state", state), ("log", log)] {
            self.data.get_or_create(&Part { part }).set(bytes);
        }
    }

    /// ZooKeeper elected this node.
    pub(crate) fn elected(&self) {
        self.elections.inc();
    }

    /// This node deposed a leader that a majority could not reach.
    pub(crate) fn deposed(&self) {
        self.impeachments.inc();
    }

    /// This node passed over the member at this address, which had not taken over.
    pub(crate) fn passed_over(&self, address: &str) {
        self.passed_over.get_or_create(&Member { member: address.to_owned() }).inc();
    }

    /// This node stepped down because it is degraded.
    pub(crate) fn gave_up(&self) {
        self.gave_up.inc();
    }

    /// This node found damage on its disk.
    pub(crate) fn damage_found(&self, part: DamagedPart) {
        self.damage_found.get_or_create(&Part { part: part.name() }).inc();
    }

    /// This node repaired the damage.
    pub(crate) fn damage_repaired(&self, part: DamagedPart) {
        self.damage_repaired.get_or_create(&Part { part: part.name() }).inc();
    }

    pub(crate) fn keys_lost(&self, are_lost: bool) {
        self.keys_lost.set(are_lost.into());
    }

    /// The gauges of a sick disk, which etcd's page has too: their names, descriptions and values.
    pub(crate) fn disk_faults(&self) -> [(&'static str, &'static str, bool); 3] {
        [
            ("kvd_disk_stalled", "1 while the disk keeps this member from following", &self.disk_stalled),
            ("kvd_quarantined", "1 while the state is damaged and not used", &self.quarantined),
            ("kvd_keys_lost", "1 while damaged keys have no good copy on any member", &self.keys_lost),
        ]
        .map(|(name, help, gauge)| (name, help, gauge.get() != 0))
    }

    /// The connection to ZooKeeper was opened or lost.
    pub(crate) fn zookeeper(&self, connected: bool) {
        self.zookeeper.set(connected.into());
    }

    pub(crate) fn keeper_leads(&self, leads: bool) {
        self.keeper_leader.set(leads.into());
    }

    /// A group of records became durable.
    pub(crate) fn log_synced(&self, records: usize, bytes: usize, time: Duration) {
        self.log_records.inc_by(records as u64);
        self.log_bytes.inc_by(bytes as u64);
        self.log_sync.observe(time.as_secs_f64());
        self.etcd.log_synced(time);
        let mut syncs = self.syncs.lock();
        if syncs.since.elapsed() >= SYNC_WINDOW {
            syncs.since = Instant::now();
            let RecentSyncs { present, past, .. } = &mut *syncs;
            std::mem::swap(present, past);
            present.reset();
        }
        syncs.present.saturating_record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// The bytes that were made durable in the log.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes.get()
    }

    /// The 99th percentile of recent log syncs, in microseconds; 0 if there were none.
    pub(crate) fn sync_p99_us(&self) -> u64 {
        let syncs = self.syncs.lock();
        syncs.present.value_at_quantile(0.99).max(syncs.past.value_at_quantile(0.99))
    }

    /// The replica's new status.
    pub(crate) fn replica(&self, status: &Status) {
        self.disk_stalled.set(status.stall.is_some().into());
        self.leader_unreachable.set(status.leader_unreachable.into());
        self.quarantined.set(status.damaged.into());
        self.leader.set((status.role == NodeRole::Leader).into());
        self.committed.set(status.committed_version.get());
        self.applied.set(status.applied_version.get());
        self.lag.set(status.lag);
        self.epoch.set(status.promise.counter());
        self.members_reachable.set(i64::try_from(status.reachable).unwrap_or(i64::MAX));
    }

    /// The replica reports an event.
    pub(crate) fn notice(&self, notice: &Notice) {
        if let Notice::Established { epoch, .. } | Notice::Following { epoch } = notice {
            self.etcd.leader_seen(*epoch);
        }
        match notice {
            Notice::ReadConflict { .. } => self.read_conflicts.inc(),
            Notice::Established { .. } => self.epochs_opened.inc(),
            Notice::SteppedDown { .. } => self.stood_down.inc(),
            Notice::Restored { .. } => self.snapshots_received.inc(),
            Notice::Corruption { .. } => self.corruption.inc(),
            Notice::ProtocolViolation { .. } => self.absurd.inc(),
            Notice::Differs { .. } => self.replicas_differ.inc(),
            Notice::Promised { .. }
            | Notice::Following { .. }
            | Notice::EpochTooLow { .. }
            | Notice::Campaigning { .. }
            | Notice::Promises { .. }
            | Notice::Degraded(_)
            | Notice::Depose { .. }
            | Notice::Diverged { .. }
            | Notice::TooFarBehind { .. }
            | Notice::NotAVoter
            | Notice::SampleVoid { .. }
            | Notice::Reconfigured { .. }
            | Notice::ConfigurationCommitted { .. }
            | Notice::Removed { .. }
            | Notice::Damaged(_)
            | Notice::Repaired { .. }
            | Notice::Undecided { .. }
            | Notice::Restoring { .. } => return,
        };
    }

    /// All metrics.
    pub(crate) const fn registry(&self) -> &Registry {
        &self.registry
    }
}

/// Creates a metric and registers it.
fn add<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// Like [`add`], for a number of bytes.
fn add_bytes<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register_with_unit(name, help, Unit::Bytes, metric.clone());
    metric
}
