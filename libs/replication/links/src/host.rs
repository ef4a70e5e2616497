//! The IO of a driver in a server: its clock, its links to the other members, and its background tasks.

use std::collections::BTreeMap;
use std::time::Instant;

use quorumkv_driver::{AppliedMembers, Driver, ReplicaInput, StateMachine};
use quorumkv_protocol::membership::{Change, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::{
    Degraded, Input, Notice, Outgoing, PersistId, Replica, Stall, Status, Task, Timestamp,
};
use quorumkv_wal as wal;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::keepalive::{Keepalive, is_recipient};
use crate::links::{Links, PeerEvent, Peers};
use crate::sequence::Sequence;
use crate::snapshots::{Snapshots, TaskResult, perform};

/// The replica of this server, and its connections.
pub struct ReplicaHost<S: StateMachine> {
    /// The driver, which holds the replica.
    pub driver: Driver<S>,
    /// The last batch that was reported to it as durable.
    persisted: PersistId,
    /// The ensemble.
    pub cluster: ClusterId,
    /// The context of the connections to other nodes.
    pub peers: Peers<PeerEvent<S::Payload>, S::Payload>,
    links: Links<PeerEvent<S::Payload>, S::Payload>,
    /// Started when there are other members.
    keepalive: Option<Keepalive>,
    /// The other members.
    others: Vec<NodeId>,
    closing: CancellationToken,
    /// The observed addresses of servers, which may differ from the configured ones.
    located: BTreeMap<NodeId, String>,
    /// The moment that timestamps count from.
    origin: Instant,
    /// The writes of snapshot chunks. That of a cancelled pull may still run when the next pull begins.
    chunk_writes: Sequence,
}

impl<S: StateMachine> std::fmt::Debug for ReplicaHost<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaHost").field("status", &self.replica().status()).finish_non_exhaustive()
    }
}

impl<S: StateMachine> ReplicaHost<S> {
    /// Connects a driver to its peers. All links end when `closing` is cancelled.
    #[must_use]
    pub fn new(
        driver: Driver<S>,
        cluster: ClusterId,
        peers: Peers<PeerEvent<S::Payload>, S::Payload>,
        closing: CancellationToken,
    ) -> Self {
        let links = Links::new(peers.clone(), closing.clone());
        let mut host = Self {
            driver,
            persisted: PersistId::default(),
            cluster,
            peers,
            links,
            keepalive: None,
            others: Vec::new(),
            closing,
            located: BTreeMap::new(),
            origin: Instant::now(),
            chunk_writes: Sequence::default(),
        };
        host.reconfigured();
        host
    }

    /// The replica.
    pub const fn replica(&self) -> &Replica<AppliedMembers<S::Payload>> {
        &self.driver.replica
    }

    /// The time since the start, as the replica knows it.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp::from_micros(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Passes an input to the replica.
    pub fn handle(&mut self, input: ReplicaInput<S>) {
        if let (Input::Tick, Some(keepalive)) = (&input, &self.keepalive) {
            keepalive.tick();
        }
        let before = matches!(input, Input::Tick).then(|| self.replica().status().stall);
        self.driver.handle(self.now(), input);
        if let Some(before) = before {
            log_stall(before, self.replica().status().stall);
        }
    }

    /// Passes a peer event to the replica.
    pub fn on_peer(&mut self, event: PeerEvent<S::Payload>) {
        let input = match event {
            PeerEvent::Message { from, envelope } => Input::Message { from, envelope },
            // The event may come from a link that was closed since.
            PeerEvent::Up(node) if !self.links.contains(node) => return,
            PeerEvent::Up(node) => Input::PeerUp(node),
            PeerEvent::Protocol { node, protocol } => Input::PeerProtocol { node, protocol },
            PeerEvent::Down(node) => Input::PeerDown(node),
            PeerEvent::Refused(node) => Input::PeerRefused(node),
            PeerEvent::Heard(node) => Input::PeerHeard(node),
        };
        self.handle(input);
    }

    /// Reports the last durable batch to the replica, if it has advanced.
    pub fn on_durable(&mut self, durable: &mut watch::Receiver<PersistId>) {
        let last = *durable.borrow_and_update();
        if last > self.persisted {
            self.persisted = last;
            self.handle(Input::Persisted(last));
        }
    }

    /// Proposes a membership change; see [`Driver::change`].
    pub fn change(&mut self, change: Change) {
        self.driver.change(self.now(), change, rand::random());
    }

    /// Sends the messages of a flush, and adapts the keepalives to the replica's role after it.
    pub fn send(&self, messages: Vec<Outgoing<S::Payload>>) {
        if let Some(keepalive) = &self.keepalive {
            let Status { role, promise, .. } = self.replica().status();
            keepalive.set_recipients(
                self.others.iter().copied().filter(|&node| is_recipient(role, promise, node)),
            );
        }
        self.peers.routes.send_all(messages);
    }

    /// Runs a task of the replica on a blocking thread.
    pub fn start<T: Snapshots>(
        &mut self,
        task: Task,
        log: wal::Reader,
        snapshots: T,
        done: mpsc::Sender<TaskResult<S::Payload, T::Installed>>,
    ) {
        let writes_chunk = matches!(task, Task::WriteChunk(_));
        // The owner may have stopped.
        let job = move || drop(done.blocking_send(perform(task, &log, &snapshots)));
        if writes_chunk {
            self.peers.tasks.spawn_blocking(self.chunk_writes.append(job));
        } else {
            self.peers.tasks.spawn_blocking(job);
        }
    }

    /// Logs a notice, and follows changes of the configuration.
    pub fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Established { epoch, .. } => tracing::info!(%epoch, "became leader"),
            Notice::SteppedDown { epoch, reason } => {
                tracing::info!(%epoch, ?reason, "stepped down as leader");
            }
            Notice::Reconfigured { .. } | Notice::ConfigurationCommitted { .. } => self.reconfigured(),
            Notice::ProtocolViolation { node, what } => {
                tracing::error!(%node, "protocol violation by peer: {what}");
            }
            notice => tracing::debug!("{notice:?}"),
        }
    }

    /// Follows a new configuration: opens links to new members, and closes those to removed ones.
    fn reconfigured(&mut self) {
        let latest = self.replica().configuration().clone();
        let committed = self.replica().committed_configuration().clone();
        let members = committed.members().chain(latest.members());
        let mut members: BTreeMap<NodeId, Member> =
            members.map(|member| (member.node, member.clone())).collect();
        // An outdated configuration can lack the leader, from which this server has to fetch a snapshot.
        let leader = self.replica().status().leader;
        if let Some((&node, address)) = leader.and_then(|leader| self.located.get_key_value(&leader)) {
            members.entry(node).or_insert_with(|| Member { node, address: address.clone() });
        }
        self.peers.address_book.configure(members.values());
        if !self.located.is_empty() {
            self.peers.address_book.register(&self.located);
        }
        self.others = members.keys().copied().filter(|&node| node != self.peers.me).collect();
        if !self.others.is_empty() && self.keepalive.is_none() {
            self.keepalive = Some(Keepalive::start(&self.peers, self.cluster, self.closing.child_token()));
        }
        for gone in self.links.reconcile(self.cluster, &members) {
            self.handle(Input::PeerDown(gone));
        }
    }

    /// Takes the addresses at which servers were seen. Links try them beside those of the configuration.
    pub fn locate(&mut self, located: BTreeMap<NodeId, String>) {
        self.located = located;
        self.reconfigured();
    }

    /// The server that leads, if that is another one.
    #[must_use]
    pub fn leader(&self) -> Option<Member> {
        self.replica().configuration().member(self.driver.leader()?).cloned()
    }
}

/// Logs that a stall of this node's disk has begun or ended, if so.
pub fn log_stall(before: Option<Stall>, now: Option<Stall>) {
    match now {
        _ if now == before => {}
        Some(stall) => tracing::warn!("{stall}"),
        None => tracing::info!("this member no longer counts as stalled"),
    }
}

/// Logs why a leader steps down.
pub fn log_step_down(cause: Degraded) {
    match cause {
        Degraded::NoQuorum { heard, needed } => {
            tracing::warn!(heard, needed, "stepping down: too few servers respond");
        }
        Degraded::SlowLinks(_) => tracing::warn!("not campaigning: the other servers answer too late"),
        Degraded::DiskFull => tracing::warn!("stepping down: the disk is nearly full"),
        Degraded::LogUnreadable => tracing::warn!("stepping down: the log cannot be read"),
        Degraded::LogStalled(_) | Degraded::StateStalled(_) | Degraded::ReadsStalled(_) => {
            tracing::warn!("stepping down: the disk is unresponsive");
        }
    }
}
