//! What a node does in etcd's data directory while it runs: it retires etcd's database before the first
//! write, and it leaves a cluster that a failure has cut off during the move
//! (docs/design/peers.md#etcds-data).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kvd_etcd_move::directory::NO_LEADER;
use kvd_etcd_move::{EtcdDatabase, Origin};
use parking_lot::Mutex;
use quorumkv_protocol::access::{AccessTable, Record, Row, RowChange};
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{ClusterId, EntryId, NodeId};
use quorumkv_replica::LogRecord;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::conversion::blocking;
use super::error::RunError;
use crate::config::Config;
use crate::peers::{Former, Mesh, Move, PATIENCE, Prospect, Stage, prospect};
use crate::shared::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after the database could not be retired.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A node in the place of a member of etcd.
#[derive(Debug)]
pub(super) struct Succession {
    database: EtcdDatabase,
    cluster: ClusterId,
    /// The first state of the cluster and the id of etcd's member, if the node has entered it with a copy.
    origin: Option<(Origin, u64)>,
    /// Whether etcd's data lacks a write, or there is none.
    is_superseded: AtomicBool,
    is_retired: Mutex<bool>,
}

impl Succession {
    /// `None` unless the node runs in etcd's data directory. Retires the database unless it may have all
    /// writes.
    pub(super) async fn open(config: &Config, cluster: ClusterId) -> Result<Option<Arc<Self>>, RunError> {
        if config.peers.as_ref().is_none_or(|peers| peers.etcd_dir.is_none()) {
            return Ok(None);
        }
        let database = EtcdDatabase::beside(&config.data_dir);
        blocking(move || {
            let origin = database.origin(cluster)?;
            let is_current = origin.is_some() && database.is_untouched()?;
            let (is_superseded, is_retired) = Default::default();
            let succession = Self { database, cluster, origin, is_superseded, is_retired };
            if !is_current {
                succession.retire();
            }
            Ok(Some(Arc::new(succession)))
        })
        .await
    }

    /// Blocks for a few syncs before the first write is logged. So a majority has retired its databases
    /// before any client has an answer.
    pub(super) fn before_logging(&self, records: &[LogRecord], node: &Node) {
        let is_first = |record: &LogRecord| matches!(record, LogRecord::Entry(entry) if is_write(entry, &node.state().access()));
        if !self.is_superseded.load(Ordering::Acquire) && records.iter().any(is_first) {
            self.retire();
        }
    }

    /// Runs until the database is retired. A node that has to convert it again cancels `retreat`, and stops.
    pub(super) async fn follow(
        self: Arc<Self>,
        node: Arc<Node>,
        mesh: Arc<Mesh>,
        retreat: CancellationToken,
    ) {
        if let Some((origin, member)) = self.origin
            && self.is_cut_off(&node, &mesh, origin, NodeId::new(member)).await
        {
            tracing::warn!(
                "the cluster that this member has entered cannot serve: converting etcd's data again"
            );
            retreat.cancel();
            return node.stopping.cancel();
        }
        loop {
            let this = Arc::clone(&self);
            if spawn_blocking(move || this.retire()).await.unwrap_or(false) {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Announces the stages of the move. Returns false at the last, which a peer may report before the write
    /// arrives.
    async fn is_cut_off(&self, node: &Node, mesh: &Mesh, origin: Origin, member: NodeId) -> bool {
        let mut supplied = Instant::now();
        loop {
            let stage = self.stage(node.state().applied());
            let connected = mesh.report_move(Move { origin, stage });
            let mut peers = connected.iter().filter(|peer| peer.cluster() == Some(self.cluster));
            if stage == Stage::Written
                || peers.any(|peer| peer.moving.is_some_and(|it| it.stage == Stage::Written))
            {
                mesh.report_move(Move { origin, stage: Stage::Written });
                return false;
            }
            if stage < Stage::Established && node.id == member {
                let former = Former { cluster: self.cluster, has_data: stage == Stage::Holding };
                match prospect(origin.cluster, member, Some(former), &connected) {
                    Prospect::Expected(..) => return true,
                    Prospect::Former => supplied = Instant::now(),
                    Prospect::Nothing if !former.has_data && supplied.elapsed() >= PATIENCE => return true,
                    Prospect::Nothing => {}
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn stage(&self, applied: EntryId) -> Stage {
        if self.is_superseded.load(Ordering::Acquire) {
            Stage::Written
        } else if applied == EntryId::ZERO {
            Stage::Waiting
        } else if applied.epoch.node() == NO_LEADER {
            Stage::Holding
        } else {
            Stage::Established
        }
    }

    /// Returns whether that is done. A failure does not stop the node, since only deletes could free a full
    /// disk.
    fn retire(&self) -> bool {
        let mut is_retired = self.is_retired.lock();
        if !*is_retired {
            let retired = self.database.retire().inspect_err(|error| {
                tracing::error!("etcd could start here without kvd's writes, since its database cannot be retired: {error}");
            });
            *is_retired = retired.is_ok();
            self.is_superseded.store(true, Ordering::Release);
        }
        *is_retired
    }
}

/// Whether an entry takes a revision, or has a client's change that etcd would lack. etcd needs nothing from a
/// login.
fn is_write(entry: &Entry, table: &AccessTable) -> bool {
    let is_change = |control: &Control| match control {
        Control::Settings(_) => false,
        Control::PutLease(_) | Control::RemoveLease(_) => true,
        Control::Access(change) => !is_login(change, table),
    };
    !entry.key_effects().is_empty()
        || (entry.completion().is_some() && entry.controls().iter().any(is_change))
}

/// The first logins add the key for tokens, and a second form of the same password.
fn is_login(change: &RowChange, table: &AccessTable) -> bool {
    match change {
        RowChange::Put(Row { record: Record::Settings(new), .. }) => {
            table.settings().is_some_and(|old| old.auth_enabled == new.auth_enabled)
        }
        RowChange::Put(Row { record: Record::User(new), .. }) => table.user(&new.name).is_some_and(|old| {
            let passwords = old.verifier.as_ref().zip(new.verifier.as_ref());
            old.roles == new.roles && passwords.is_some_and(|(old, new)| new.expose().contains(old.expose()))
        }),
        RowChange::Put(Row { record: Record::Role(_), .. }) | RowChange::Remove(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::LeaseId;
    use quorumkv_protocol::mutation::{Body, Effect, Mutation};

    use super::*;

    #[test]
    fn the_end_of_a_lease_is_a_write_if_it_deletes_keys() {
        let is_written = |effects: Vec<Effect>| {
            let controls = vec![Control::RemoveLease(LeaseId::new(7))];
            let expiry = Mutation { effects: effects.into(), controls, ..Mutation::default() };
            is_write(&Entry { id: EntryId::ZERO, body: Body::Write(expiry).into() }, &AccessTable::default())
        };
        assert_eq!([vec![], vec![Effect::Delete { key: "k".into() }]].map(is_written), [false, true]);
    }
}
