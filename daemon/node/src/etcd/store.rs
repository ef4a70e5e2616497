//! The node as the store of etcd's API.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_etcd::service::RequestLimits;
use quorumkv_etcd::status::Status;
use quorumkv_etcd::store::{Pending, Position, Store, View};
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::block::Block;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::range::{KeyValue, Projection};
use quorumkv_protocol::transaction::{Path, Transaction};
use quorumkv_protocol::{ClusterId, Version};
use quorumkv_replica::requests::Done;
use quorumkv_server::memory;
use tokio::sync::Mutex;
use tokio::time::timeout_at;

use super::batcher::Batcher;
use super::blocks::BlockSender;
use super::leader_client::LeaderClient;
use super::quorum::{OUTAGE_TIMEOUT, Quorum};
use super::view::{NodeView, checked, revision_at};
use crate::serve::{Forwarder, blocking_slot};
use crate::shared::{Lane, Node};
use crate::watch::Hub;

/// A response may take this fraction of the usable memory. It needs over twice its size while it is encoded, and the
/// allocator may still hold as much of the one before.
const MEMORY_PER_RESPONSE: u64 = 8;

/// A transaction may change one key for so many bytes of the usable memory. A change takes about a quarter of that.
const MEMORY_PER_CHANGED_KEY: u64 = 4 << 10;

pub(super) struct NodeStore {
    node: Arc<Node>,
    hub: Arc<Hub>,
    leader: LeaderClient,
    blocks: Arc<Batcher<BlockSender>>,
    barriers: Arc<Batcher<Quorum>>,
    /// Held by the one request that turns history on.
    enabling_history: Mutex<()>,
    max_response_bytes: usize,
    /// The highest compaction that a client of this node has asked for after an automatic one. No entry records it.
    pub(super) late_mark: AtomicU64,
}

impl NodeStore {
    pub(super) fn new(node: Arc<Node>, hub: Arc<Hub>, forwarder: Forwarder, limits: RequestLimits) -> Self {
        let max_keys =
            memory::usable_bytes().and_then(|bytes| (bytes / MEMORY_PER_CHANGED_KEY).try_into().ok());
        let leader =
            LeaderClient::new(Arc::clone(&node), forwarder, max_keys.unwrap_or(u32::MAX).max(1 << 16));
        let affordable =
            memory::usable_bytes().and_then(|bytes| (bytes / MEMORY_PER_RESPONSE).try_into().ok());
        let max_response_bytes = affordable.unwrap_or(usize::MAX).max(32 << 20).max(2 * limits.bytes);
        let blocks = Batcher::new(BlockSender(leader.clone()));
        let barriers = Batcher::new(Quorum { node: Arc::clone(&node), hub: Arc::clone(&hub) });
        Self {
            node,
            hub,
            leader,
            blocks,
            barriers,
            enabling_history: Mutex::default(),
            max_response_bytes,
            late_mark: AtomicU64::new(0),
        }
    }

    pub(super) fn quorum(&self) -> &Quorum {
        &self.barriers.handler
    }

    pub(super) const fn leader(&self) -> &LeaderClient {
        &self.leader
    }

    fn has_history(&self) -> bool {
        self.node.state().settings().history.is_some()
    }

    /// Turns history on if it is off. Revisions mean nothing without it.
    pub(super) async fn require_history(&self, deadline: Instant) -> Result<(), Status> {
        if self.has_history() {
            return Ok(());
        }
        // Boxed, because it is rare and would enlarge the future of every request.
        Box::pin(self.quorum().unless_cut_off(
            OUTAGE_TIMEOUT,
            Status::TIMED_OUT,
            self.enable_history(deadline),
        ))
        .await
    }

    async fn enable_history(&self, deadline: Instant) -> Result<(), Status> {
        let turn = timeout_at(deadline.into(), self.enabling_history.lock()).await;
        let _turn = turn.map_err(|_| Status::TIMED_OUT)?;
        // A node that lags must not replace the retention that an operator has chosen.
        self.quorum().catch_up(deadline).await?;
        if !self.has_history() {
            self.commit(Command::SetHistory(Some(Retention::default())), Actor::Node, deadline).await?;
            tracing::info!("turned history on for etcd's API");
        }
        Ok(())
    }

    /// Compacts up to a revision. The automatic compaction reaches the present one of an idle cluster, which must not
    /// fail the first client that asks for the same.
    async fn compact(
        &self,
        version: Version,
        actor: Actor,
        deadline: Instant,
    ) -> Result<CommandResult, Status> {
        let state = self.node.state();
        match self.commit(Command::Compact { version }, actor, deadline).await {
            Err(status) if status == Status::COMPACTED => self.quorum().catch_up(deadline).await?,
            outcome => return outcome,
        }
        self.late_mark.fetch_max(version.get(), Relaxed);
        if version != state.settings().compacted || !self.hub.request_mark(version) {
            return Err(Status::COMPACTED);
        }
        Ok(result_of(state.version(), Path::default(), 0))
    }

    /// Whether the cluster is ready for blocks. A write that waits for a leader waits alone, so that it is withdrawn
    /// if its client gives up.
    fn takes_blocks(&self) -> bool {
        self.has_history() && self.node.topology.has_leader()
    }

    /// Sends a transaction in a block, and takes its result from the applied entry. Any retry travels alone.
    async fn execute_in_block(
        &self,
        transaction: Transaction,
        actor: Actor,
        deadline: Instant,
    ) -> Result<CommandResult, Status> {
        let write = self.leader.begin(Command::Transaction(transaction), actor, deadline);
        let give_up = Instant::now() + OUTAGE_TIMEOUT;
        let block = self.blocks.join(write.proposal(), deadline.min(give_up));
        let answer = write.ticket.answer().await;
        drop(block);
        let attempt = match answer {
            Ok(Done { version, outcome: Outcome::Executed { path, deleted } }) => {
                return Ok(result_of(version, path, deleted));
            }
            Ok(Done { outcome: Outcome::Rejected(reason), .. }) => {
                self.node.metrics.rejected(reason);
                Box::new(Ok(reason.into()))
            }
            Ok(_) => return Err(Status::OUTCOME_UNKNOWN),
            Err(failure) => Box::new(Err(*failure)),
        };
        let patience = give_up.saturating_duration_since(Instant::now());
        // Boxed, because it is rare and would enlarge the future of every write.
        Box::pin(self.quorum().unless_cut_off(
            patience,
            Status::OUTCOME_UNKNOWN,
            self.leader.commit(write, Some(attempt)),
        ))
        .await
    }

    async fn execute_alone(
        &self,
        command: Command,
        actor: Actor,
        deadline: Instant,
    ) -> Result<CommandResult, Status> {
        // A large transaction can itself keep the node behind for seconds.
        let micros = command
            .transaction()
            .map_or(0, |transaction| transaction.bytes() + 1000 * transaction.steps.len());
        let patience = OUTAGE_TIMEOUT + Duration::from_micros(micros as u64);
        let execute = async move {
            self.require_history(deadline).await?;
            match command {
                Command::Compact { version } => Box::pin(self.compact(version, actor, deadline)).await,
                command => self.commit(command, actor, deadline).await,
            }
        };
        self.quorum().unless_cut_off(patience, Status::OUTCOME_UNKNOWN, execute).await
    }

    async fn commit(
        &self,
        command: Command,
        actor: Actor,
        deadline: Instant,
    ) -> Result<CommandResult, Status> {
        self.leader.commit(self.leader.begin(command, actor, deadline), None).await
    }
}

const fn result_of(version: Version, path: Path, deleted: u32) -> CommandResult {
    CommandResult { version, path, deleted, reads: Vec::new(), reads_lost: false, leader: None }
}

impl Store for NodeStore {
    fn position(&self) -> Position {
        let kvd_state::Position { applied, version, .. } = self.node.state().position();
        Position {
            cluster: self.node.topology.cluster().map_or(0, ClusterId::get),
            member: self.node.id.get(),
            version,
            index: applied.index,
            term: applied.epoch.counter(),
        }
    }

    fn revision_at(&self, version: Version) -> Version {
        revision_at(&self.node, version)
    }

    fn execute(&self, command: Command, actor: Actor, deadline: Instant) -> Pending<'_, CommandResult> {
        self.node.load.add_requests(1);
        match command {
            Command::Transaction(transaction) if Block::admits(&transaction) && self.takes_blocks() => {
                Box::pin(self.execute_in_block(transaction, actor, deadline))
            }
            command => Box::pin(self.execute_alone(command, actor, deadline)),
        }
    }

    fn leases(&self, query: LeaseQuery, actor: Actor, deadline: Instant) -> Pending<'_, LeaseAnswer> {
        Box::pin(self.quorum().unless_cut_off(
            OUTAGE_TIMEOUT,
            Status::TIMED_OUT,
            self.leader.leases(query, actor, deadline),
        ))
    }

    fn barrier(&self, deadline: Instant) -> Pending<'_, ()> {
        Box::pin(async move {
            // Probes come before the node has a cluster, when no replica would answer them.
            self.node.topology.cluster().ok_or(Status::NO_LEADER)?;
            self.barriers.join((), deadline).await.ok_or(Status::STOPPED)??;
            self.require_history(deadline).await
        })
    }

    fn item(&self, key: &Bytes, projection: Projection) -> Result<(Option<KeyValue>, Version), Status> {
        self.node.load.add_requests(1);
        let database = self.node.state().database();
        checked(&self.node, database, self.node.state().item(key, projection))
    }

    fn prefetch(&self, key: &Bytes, projection: Projection, deadline: Instant) -> Option<Pending<'_, ()>> {
        if self.node.state().is_resident(key, projection.into()) {
            return None;
        }
        let loading = self.node.cold_reader.prefetch(key.clone(), projection.into(), deadline);
        Some(Box::pin(async move { loading.await.map(drop).map_err(|_| Status::TIMED_OUT) }))
    }

    fn spawn_lookup(&self, job: Box<dyn FnOnce() + Send>, deadline: Instant) -> Pending<'_, ()> {
        let running =
            timeout_at(deadline.into(), self.node.cold_reader.prefetch_with(Lane::Clients, |_, _| job()));
        Box::pin(async move { running.await.map(drop).map_err(|_| Status::TIMED_OUT) })
    }

    fn max_response_bytes(&self) -> usize {
        self.max_response_bytes
    }

    fn fits_cache(&self) -> bool {
        self.node.state().fits_cache()
    }

    fn view(&self, deadline: Instant) -> Result<Box<dyn View>, Status> {
        Ok(Box::new(NodeView::new(Arc::clone(&self.node), deadline)))
    }

    fn confirm_reads(&self, database: u64) -> Result<(), Status> {
        checked(&self.node, database, Ok(()))
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>, deadline: Instant) -> Pending<'_, ()> {
        Box::pin(async move {
            let slot = blocking_slot(&self.node, deadline).await?;
            self.node.tasks.spawn_blocking(move || {
                job();
                drop(slot);
            });
            Ok(())
        })
    }
}
