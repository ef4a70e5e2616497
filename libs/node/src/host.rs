//! A server's replica and its connections to the other members, for servers that evaluate requests themselves
//! and use the replica only to order and persist the results.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Member as Server};
use quorumkv_protocol::{ClientId, ClusterId, NodeId, RequestId};
use quorumkv_replica::{
    Effects, Election, Input, Log, Machine, Recovered, Replica, Settings, Status, Timestamp, Token,
    Unreadable,
};
use tokio_util::sync::CancellationToken;

use crate::keepalive::{Keepalive, is_recipient};
use crate::links::{Links, PeerEvent, Peers};

/// How long the servers may take to agree on a membership change before it is tried again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The token of a membership change. Those of clients' requests count from 1.
pub const CHANGE: Token = Token(u64::MAX);

/// How long a client's `sync` may take before it is tried again.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// The members of the applied state.
pub type Members = Arc<Mutex<Configuration>>;

/// The state machine of a server that evaluates requests itself. The replica sees only its membership.
#[derive(Debug)]
pub struct Decided<P>(Members, PhantomData<P>);

impl<P: Payload> Machine for Decided<P> {
    type Payload = P;
    type Request = Infallible;

    fn configuration(&self) -> Configuration {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn evaluate(
        &mut self,
        request: Infallible,
        _: &Log<P>,
        _: Timestamp,
        _: &Settings,
    ) -> Result<P, Unreadable> {
        match request {}
    }
}

/// The replica of this server.
pub struct ReplicaHost<P: Payload> {
    /// The replica itself.
    pub replica: Replica<Decided<P>>,
    members: Members,
    me: NodeId,
    /// The ensemble.
    pub cluster: ClusterId,
    /// The context of the connections to other nodes.
    pub peers: Peers<PeerEvent<P>, P>,
    links: Links<PeerEvent<P>, P>,
    /// Started when there are other members.
    keepalive: Option<Keepalive>,
    /// The other members.
    others: Vec<NodeId>,
    closing: CancellationToken,
    /// The observed addresses of servers, which may differ from the configured ones.
    located: BTreeMap<NodeId, String>,
    /// The moment that timestamps count from.
    origin: Instant,
}

impl<P: Payload> std::fmt::Debug for ReplicaHost<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaHost").field("status", &self.replica.status()).finish_non_exhaustive()
    }
}

impl<P: Payload> ReplicaHost<P> {
    /// A server whose log was opened. All links end when `closing` is cancelled.
    #[must_use]
    pub fn new(
        recovered: &Recovered<P>,
        members: Members,
        cluster: ClusterId,
        peers: Peers<PeerEvent<P>, P>,
        closing: CancellationToken,
    ) -> Self {
        // States are not compared: each comparison would have to encode a part of the tree.
        let never = Duration::from_secs(u64::from(u32::MAX));
        let settings = Settings { election: Election::BuiltIn, compare: never, ..Settings::default() };
        let replica = Replica::new(peers.me, recovered, Decided(Arc::clone(&members), PhantomData), settings);
        let links = Links::new(peers.clone(), closing.clone());
        let (located, origin) = (BTreeMap::new(), Instant::now());
        let (me, keepalive, others) = (peers.me, None, Vec::new());
        let mut member =
            Self { replica, members, me, cluster, peers, links, keepalive, others, closing, located, origin };
        member.reconfigured();
        member
    }

    /// The time since the start, as the replica knows it.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp::from_micros(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    /// Passes an input to the replica.
    pub fn handle(&mut self, input: Input<P, Infallible>) {
        if let (Input::Tick, Some(keepalive)) = (&input, &self.keepalive) {
            keepalive.tick();
        }
        let now = self.now();
        self.replica.handle(now, input);
    }

    /// Passes a peer event to the replica.
    pub fn on_peer(&mut self, event: PeerEvent<P>) {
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

    /// Proposes transactions. If this server is no longer the leader, they are dropped and their requests are
    /// retried.
    pub fn propose(&mut self, log: Vec<P>) {
        let now = self.now();
        for payload in log {
            let _ = self.replica.propose(now, payload);
        }
    }

    /// Whether this server votes, and no predecessor of it does.
    #[must_use]
    pub fn has_place(&self, members: &Configuration) -> bool {
        members.is_voter(self.me) && members.replacements.iter().all(|replacement| replacement.new != self.me)
    }

    /// Changes the members, as the leader. A change that cannot be made now is tried again later.
    pub fn change(&mut self, change: Change) {
        // A server that has moved was seen at its new address.
        let force = matches!(&change, Change::Replace { old, new } if *old == new.node);
        let request = ChangeRequest {
            // A repeated request is refused, because the members are those that it wants by then.
            request: RequestId { client: ClientId::new(rand::random()), sequence: 1 },
            floor: 1,
            since: self.replica.status().committed,
            change,
            force,
        };
        let deadline = self.now() + CHANGE_TIMEOUT;
        self.handle(Input::Change { token: CHANGE, request, dry_run: false, deadline });
    }

    /// Starts a read barrier, which completes when the state has every write committed before it.
    pub fn sync(&mut self, number: u64) {
        let deadline = self.now() + SYNC_TIMEOUT;
        self.handle(Input::Barrier { token: Token(number), deadline });
    }

    /// The effects of all inputs since the last call.
    pub fn flush(&mut self) -> Effects<P> {
        let effects = self.replica.flush(rand::random());
        if let Some(keepalive) = &self.keepalive {
            let Status { role, promise, .. } = self.replica.status();
            keepalive.set_recipients(
                self.others.iter().copied().filter(|&node| is_recipient(role, promise, node)),
            );
        }
        effects
    }

    /// How long ago this server certainly led, in milliseconds.
    #[must_use]
    pub fn lease_age_ms(&self) -> Option<u64> {
        let age = self.now().since(self.replica.lease()?);
        Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }

    /// The state has these members now.
    pub fn set_members(&self, members: &Configuration) {
        let mut known = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != *members {
            known.clone_from(members);
        }
    }

    /// Follows a new configuration: opens links to new members, and closes those to removed ones.
    pub fn reconfigured(&mut self) {
        let latest = self.replica.configuration().clone();
        let committed = self.replica.committed_configuration().clone();
        let members = committed.members().chain(latest.members());
        let mut members: BTreeMap<NodeId, Server> =
            members.map(|member| (member.node, member.clone())).collect();
        // An outdated configuration can lack the leader, from which this server has to fetch a snapshot.
        let leader = self.replica.status().leader;
        if let Some((&node, address)) = leader.and_then(|leader| self.located.get_key_value(&leader)) {
            members.entry(node).or_insert_with(|| Server { node, address: address.clone() });
        }
        self.peers.address_book.configure(members.values());
        if !self.located.is_empty() {
            self.peers.address_book.register(&self.located);
        }
        self.others = members.keys().copied().filter(|&node| node != self.me).collect();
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

    /// Whether the log has a membership change that is not committed.
    #[must_use]
    pub fn is_rearranging(&self) -> bool {
        self.replica.configuration().id != self.replica.committed_configuration().id
    }

    /// The server that leads, if that is another one.
    #[must_use]
    pub fn leader(&self) -> Option<Server> {
        let leader = self.replica.status().leader.filter(|&leader| leader != self.me)?;
        self.replica.configuration().member(leader).cloned()
    }
}
