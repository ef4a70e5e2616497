//! Records the problems of a node, for its status and its metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kvd_state::Shortage;
use parking_lot::RwLock;
use quorumkv_protocol::Epoch;
use quorumkv_protocol::client::{DamagedPart, Takeover};
use quorumkv_replica::{Membership, Status, Timestamp};

use crate::metrics::Metrics;

/// The display name of a connected ZooKeeper session.
pub(crate) const CONNECTED: &str = "connected";

/// How long a difference between states is reported. They are compared again in the meantime.
const DIFFERENCE_REPORTED_FOR: Duration = Duration::from_secs(300);

/// The owner reports many times a second, unless it is blocked.
const MAX_REPORT_AGE: Duration = Duration::from_secs(5);

/// A node with its own keeper dials its peers several times within this.
const MESH_DIALS_WITHIN: Duration = Duration::from_secs(10);

/// The last reports of the owner and the election. Admission does not depend on them.
#[derive(Debug)]
pub(crate) struct Health {
    metrics: Arc<Metrics>,
    is_rejoining: AtomicBool,
    published: RwLock<Published>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Published {
    pub(super) replica: Option<(Status, Timestamp)>,
    /// When the owner reported that.
    pub(super) reported: Option<Instant>,
    pub(super) zookeeper: &'static str,
    pub(super) forming: String,
    /// Advice for the operator, if the node waits for a cluster of which too few members are left.
    pub(super) recovery_advice: Option<String>,
    pub(super) degraded: Option<String>,
    pub(super) takeover: Option<Takeover>,
    pub(super) gave_up: Option<(Epoch, String, Instant)>,
    pub(super) damage: Option<DamageRecord>,
    /// When a node with its own keeper last dialed this one, which has none.
    mesh_refused: Option<Instant>,
    /// The current shortage on this node's disk.
    shortage: Option<Shortage>,
    /// Whether this node leads, and refuses writes because no quorum has space.
    refuses_growth: bool,
    /// As long as this node leads: the replicas whose states were found to differ, and when that was last
    /// found.
    undecided: Option<(String, Instant)>,
}

impl Published {
    /// Whether the owner has been in one step for so long that its last report no longer counts.
    pub(super) fn is_outdated(&self) -> bool {
        self.reported.is_some_and(|at| at.elapsed() > MAX_REPORT_AGE)
    }
}

/// Damage that was found on the disk.
#[derive(Clone, Debug)]
pub(super) struct DamageRecord {
    pub(super) part: DamagedPart,
    pub(super) what: String,
    pub(super) at: Instant,
    pub(super) repaired: Option<Instant>,
}

impl Health {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        let published = Published {
            zookeeper: "connecting",
            forming: "the cluster is being formed: the node has just started".to_owned(),
            ..Published::default()
        };
        Self { metrics, is_rejoining: AtomicBool::new(false), published: RwLock::new(published) }
    }

    /// Follows the replica's status.
    pub(super) fn publish(&self, status: Status, now: Timestamp) {
        // A node that lost its data has recovered when it votes again.
        if self.is_rejoining() && status.membership == Membership::Voter {
            self.is_rejoining.store(false, Ordering::Relaxed);
            self.damage_repaired(None);
        }
        self.metrics.replica(&status);
        self.change(|published| {
            (published.replica, published.reported) = (Some((status, now)), Some(Instant::now()));
        });
    }

    /// The election reports the state of the ZooKeeper session.
    pub(crate) fn set_zookeeper(&self, session: &'static str) {
        self.metrics.zookeeper(session == CONNECTED);
        self.change(|published| published.zookeeper = session);
    }

    /// Whether there is a ZooKeeper session with a connection.
    pub(crate) fn has_zookeeper(&self) -> bool {
        self.published.read().zookeeper == CONNECTED
    }

    /// Records that a node with its own keeper has dialed this one, which has none.
    pub(crate) fn record_refused_mesh(&self) {
        self.change(|published| published.mesh_refused = Some(Instant::now()));
    }

    /// Whether this node uses an outside ZooKeeper, while others run their own keepers.
    pub(crate) fn has_peers_with_keepers(&self) -> bool {
        self.published.read().mesh_refused.is_some_and(|at| at.elapsed() < MESH_DIALS_WITHIN)
    }

    /// Records what the node is waiting for before it joins the protocol.
    pub(crate) fn set_forming(&self, what: String) {
        self.change(|published| published.forming = what);
    }

    /// The time since the state last held every commit that a leader had reported.
    pub(crate) fn since_caught_up(&self) -> Option<Duration> {
        let published = self.published.read();
        let (status, now) = published.replica.as_ref()?;
        Some(now.since(status.fresh?))
    }

    /// Records what to do, if the cluster that this node waits for has too few members left.
    pub(crate) fn set_recovery_advice(&self, advice: Option<String>) {
        self.change(|published| published.recovery_advice = advice);
    }

    /// Records that this node steps down from `epoch` because it is degraded.
    pub(crate) fn record_step_down(&self, epoch: Epoch, why: &str) {
        self.metrics.gave_up();
        self.change(|published| {
            published.degraded = Some(why.to_owned());
            published.gave_up = Some((epoch, why.to_owned(), Instant::now()));
        });
    }

    /// Whether this node stepped down voluntarily within this time.
    pub(crate) fn stepped_down_within(&self, time: Duration) -> bool {
        self.published().gave_up.is_some_and(|(_, _, at)| at.elapsed() < time)
    }

    /// There is a leader again, so the reason for the last step-down no longer matters.
    pub(crate) fn clear_degraded(&self) {
        self.change(|published| published.degraded = None);
    }

    pub(crate) fn set_takeover(&self, takeover: Takeover) {
        self.change(|published| published.takeover = Some(takeover));
    }

    /// Damage was found on the disk.
    pub(crate) fn damage_found(&self, part: DamagedPart, what: String) {
        self.metrics.damage_found(part);
        let found = DamageRecord { part, what, at: Instant::now(), repaired: None };
        self.change(|published| published.damage = Some(found));
    }

    /// Records damage, unless it is known already. Returns whether it is new.
    pub(crate) fn damage_noticed(&self, part: DamagedPart, what: &str) -> bool {
        let is_known = |found: DamageRecord| found.part == part && found.repaired.is_none();
        let is_new = !self.published().damage.is_some_and(is_known);
        if is_new {
            self.damage_found(part, what.to_owned());
        }
        is_new
    }

    /// A part of the damaged state cannot be repaired. The text replaces that of the first damage.
    pub(crate) fn keys_lost(&self, what: &str) {
        let is_open =
            |found: &&mut DamageRecord| found.part == DamagedPart::State && found.repaired.is_none();
        self.metrics.keys_lost(true);
        self.change(|published| {
            if let Some(found) = published.damage.as_mut().filter(is_open) {
                what.clone_into(&mut found.what);
            }
        });
    }

    /// The states of some replicas differ, and it is impossible to tell which are right.
    pub(crate) fn set_undecided(&self, what: String) {
        self.change(|published| published.undecided = Some((what, Instant::now())));
    }

    /// Some of this node's data was lost before it started, so it rejoins with a new identity.
    pub(crate) fn data_lost(&self, part: DamagedPart, what: String) {
        self.is_rejoining.store(true, Ordering::Relaxed);
        self.damage_found(part, what);
    }

    /// The damage was repaired: that of this part, or all damage.
    pub(crate) fn damage_repaired(&self, part: Option<DamagedPart>) {
        let is_of = |found: &&mut DamageRecord| part.is_none_or(|part| found.part == part);
        if part != Some(DamagedPart::Log) {
            self.metrics.keys_lost(false);
        }
        self.change(|published| {
            if let Some(found) = published.damage.as_mut().filter(is_of) {
                self.metrics.damage_repaired(found.part);
                found.repaired = Some(Instant::now());
            }
        });
    }

    /// Whether the node has lost its data, and is not a voter again yet.
    pub(super) fn is_rejoining(&self) -> bool {
        self.is_rejoining.load(Ordering::Relaxed)
    }

    /// On the leader: the replicas whose states were recently found to differ, without a majority for either.
    pub(crate) fn undecided(&self) -> Option<String> {
        let is_recent = |(_, at): &(String, Instant)| at.elapsed() < DIFFERENCE_REPORTED_FOR;
        self.published().undecided.filter(is_recent).map(|(what, _)| what)
    }

    /// The owner reports what this node's disk lacks.
    pub(crate) fn set_disk(&self, shortage: Option<Shortage>) {
        self.metrics.disk_full(shortage.is_some());
        self.change(|published| published.shortage = shortage);
    }

    /// The owner reports whether this node leads, and refuses puts because no quorum has space.
    pub(crate) fn set_refuses_growth(&self, refuses: bool) {
        match (self.published().refuses_growth, refuses) {
            (false, true) => {
                tracing::warn!(
                    "no majority has disk space: writes are refused; deletes and reads are served"
                );
            }
            (true, false) => tracing::info!("this node no longer refuses writes for lack of space"),
            _ => return,
        }
        self.change(|published| published.refuses_growth = refuses);
    }

    /// The current shortage on this node's disk.
    pub(crate) fn disk_shortage(&self) -> Option<Shortage> {
        self.published().shortage
    }

    /// Describes a lack of space on this node, or one that has writes refused. Only the leader knows of the latter.
    pub(crate) fn disk_remark(&self) -> Option<String> {
        let published = self.published();
        Some(match (published.shortage, published.refuses_growth) {
            (Some(shortage), true) => format!("{shortage}: writes are refused"),
            (Some(shortage), false) => format!("{shortage}: writes need a majority of nodes with space"),
            (None, true) => {
                "the disk of another node is nearly full, and no majority has space: writes are refused"
                    .to_owned()
            }
            (None, false) => return None,
        })
    }

    fn change(&self, change: impl FnOnce(&mut Published)) {
        change(&mut self.published.write());
    }

    pub(super) fn published(&self) -> Published {
        self.published.read().clone()
    }
}
