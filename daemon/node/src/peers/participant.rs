//! One node of the mesh, without IO: it gossips, follows the generations, and routes the messages of its keeper.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorumkv_keeper::core::ConnectionId;
use quorumkv_keeper::memory::{self, Event, MemoryKeeper, Timing};
use quorumkv_protocol::NodeId;
use quorumkv_replica::Timestamp;

use super::announcement::{Announcement, Message};
use super::charter::Charter;
use super::directory::Registration;
use super::generation::{Generation, KeeperCondition, successor};
use super::urls;

/// How long a voter leaves a proposal to each voter before it.
const TURN: Duration = Duration::from_millis(50);

/// A keeper without a leader is stalled after this many failover timeouts.
const STALL_TIMEOUTS: u32 = 3;

/// After this many, its node gives the generation up. The keepers' election can fail on overloaded machines, because a
/// keeper does not count its own pauses as silence of the leader. A new generation needs no election.
const GIVE_UP_TIMEOUTS: u32 = 10;

/// Identifies a connection to a peer. Later ones have higher ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LinkId(pub(crate) u64);

#[derive(Debug)]
pub(crate) enum Input {
    Tick,
    /// [`Participant::own`] or the registration was changed.
    Changed,
    /// A connection is open, with this version of the protocol.
    Connected(LinkId, u16),
    Received(LinkId, Message),
    Disconnected(LinkId),
    /// Nothing listens where this node last answered.
    Refused(NodeId),
    ClientOpened(ConnectionId, [u8; 16]),
    ClientPacket(ConnectionId, Bytes),
    ClientClosed(ConnectionId),
}

#[derive(Debug)]
pub(crate) enum Effect {
    Send(LinkId, Message),
    Reply(ConnectionId, Bytes),
    CloseClient(ConnectionId),
    /// The node's announcement has changed.
    Announced,
}

#[derive(Debug)]
pub(crate) struct Participant {
    pub(crate) own: Announcement,
    /// Set once no other process can have this node's identity.
    pub(crate) registration: Option<Registration>,
    /// Set once the node has a cluster.
    pub(crate) charter: Option<Charter>,
    /// The further URLs at which this run asks to be tried.
    pub(crate) detours: Vec<String>,
    announced: Announcement,
    /// The open connections, with the last announcement on each.
    links: BTreeMap<LinkId, Option<Announcement>>,
    versions: BTreeMap<LinkId, u16>,
    keeper: Option<MemoryKeeper>,
    /// The one connection that carries the keeper's messages to each member, which keeps them in order.
    routes: BTreeMap<NodeId, LinkId>,
    clients: BTreeSet<ConnectionId>,
    timing: Timing,
    now: Timestamp,
    entropy: u64,
    /// When the keeper last served, or its generation began.
    served: Timestamp,
    /// Since when a new generation is due.
    due: Option<Timestamp>,
    effects: Vec<Effect>,
}

impl Participant {
    pub(crate) fn new(own: Announcement, timing: Timing) -> Self {
        Self {
            announced: own.clone(),
            own,
            registration: None,
            charter: None,
            detours: Vec::new(),
            links: BTreeMap::new(),
            versions: BTreeMap::new(),
            keeper: None,
            routes: BTreeMap::new(),
            clients: BTreeSet::new(),
            timing,
            now: Timestamp::ZERO,
            entropy: 0,
            served: Timestamp::ZERO,
            due: None,
            effects: Vec::new(),
        }
    }

    /// The last announcement on a connection.
    pub(crate) fn peer_on(&self, link: LinkId) -> Option<&Announcement> {
        self.links.get(&link)?.as_ref()
    }

    /// The last announcements on all connections. A node usually has two.
    pub(crate) fn announcements(&self) -> impl Iterator<Item = &Announcement> {
        self.links.values().flatten()
    }

    /// Those of the other nodes of this cluster.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Announcement> {
        self.announcements().filter(|peer| is_peer(&self.own, peer))
    }

    /// Whether the keeper can open a session.
    pub(crate) fn is_serving(&self) -> bool {
        self.keeper.as_ref().is_some_and(|keeper| keeper.has_leader() && keeper.reaches_quorum())
    }

    pub(crate) fn leads_keepers(&self) -> bool {
        self.keeper.as_ref().is_some_and(MemoryKeeper::is_leader)
    }

    pub(crate) fn handle(&mut self, now: Timestamp, entropy: u64, input: Input) -> Vec<Effect> {
        (self.now, self.entropy) = (now, entropy);
        match input {
            Input::Tick => self.tick(),
            Input::Changed => self.reconcile(),
            Input::Connected(link, version) => {
                self.versions.insert(link, version);
                self.links.insert(link, None);
                self.effects.push(Effect::Send(link, Message::Announcement(self.announced.clone().into())));
            }
            Input::Received(link, message) => self.on_message(link, message),
            Input::Disconnected(link) => self.on_disconnected(link),
            Input::Refused(node) => self.step(Event::Refused(node)),
            Input::ClientOpened(client, entropy) if self.is_serving() => {
                self.clients.insert(client);
                self.step(Event::Opened(client, entropy));
            }
            Input::ClientOpened(client, _) => self.effects.push(Effect::CloseClient(client)),
            Input::ClientPacket(client, packet) => self.step(Event::Packet(client, packet)),
            Input::ClientClosed(client) => {
                self.clients.remove(&client);
                self.step(Event::Closed(client));
            }
        }
        std::mem::take(&mut self.effects)
    }

    fn tick(&mut self) {
        self.step(Event::Tick);
        if self.is_serving() {
            self.served = self.now;
        }
        let KeeperCondition { is_stalled, is_full } = self.condition();
        self.own.has_given_up = self.now.since(self.served) >= self.timing.failover * GIVE_UP_TIMEOUTS;
        if self.due.is_some() || self.announced.has_given_up || is_stalled || is_full {
            self.reconcile();
        }
    }

    fn condition(&self) -> KeeperCondition {
        KeeperCondition {
            is_stalled: self.now.since(self.served) >= self.timing.failover * STALL_TIMEOUTS,
            is_full: self.keeper.as_ref().is_some_and(MemoryKeeper::is_full),
        }
    }

    fn on_message(&mut self, link: LinkId, message: Message) {
        match message {
            Message::Moving(mut peer, charters, urls, moving) => {
                peer.moving = Some(moving);
                self.on_message(link, Message::Chartered(peer, charters, urls));
            }
            Message::Chartered(mut peer, charters, urls) => {
                if let Some(directory) = &mut peer.directory {
                    (directory.charters, directory.urls) = (charters, urls);
                }
                self.on_message(link, Message::Announcement(peer));
            }
            Message::Announcement(peer) => {
                if let Some(known) = self.links.get_mut(&link).filter(|_| peer.is_sound()) {
                    *known = Some(*peer);
                    self.reconcile();
                }
            }
            Message::Keeper(id, message) => {
                if let Some((peer, generation)) = self.peer_on(link).zip(self.own.generation.as_ref())
                    && generation.id == id
                    && is_peer(&self.own, peer)
                    && generation.includes(peer)
                {
                    self.step(Event::Message(peer.node, message));
                }
            }
            Message::Keepalive => {}
        }
    }

    fn on_disconnected(&mut self, link: LinkId) {
        self.versions.remove(&link);
        let Some(peer) = self.links.remove(&link).flatten() else { return };
        // The peer may have sent on this connection, even if this node sends on another.
        if let Some(route) = self.routes.remove(&peer.node) {
            let next = Some(route).filter(|route| *route != link).or_else(|| self.route_to(peer.node));
            self.routes.extend(next.map(|link| (peer.node, link)));
            self.step(Event::Interrupted(peer.node));
            if let Some(next) = next {
                self.step(Event::Up(peer.node, self.version_of(next)));
            }
        }
        if self.keeper.as_ref().is_some_and(|keeper| !keeper.reaches_quorum()) {
            self.close_clients();
        }
        self.reconcile();
    }

    /// Brings the directory, the generation and the routes in line with all announcements.
    fn reconcile(&mut self) {
        if let Some(directory) = &mut self.own.directory {
            let others = self.links.values().flatten().filter_map(|peer| peer.directory.as_ref());
            others.for_each(|other| directory.merge(other));
            if let Some(registration) = &self.registration {
                directory.register(self.own.node, registration);
                urls::set(&mut directory.urls.detours, self.own.node, &self.detours);
                if let Some(charter) = self.charter {
                    directory.record(self.own.node, charter);
                }
            }
        }
        let newest = self.peers().filter_map(|peer| peer.generation.as_ref()).max_by_key(|it| it.id);
        if let Some(newest) =
            newest.filter(|it| self.own.generation.as_ref().is_none_or(|own| own.id < it.id))
        {
            self.enter(newest.clone());
        }
        let has_proposed = self.propose();
        // A peer has to know a generation before it receives the keeper's messages.
        if self.announced != self.own {
            self.announced.clone_from(&self.own);
            let announce =
                |&link: &LinkId| Effect::Send(link, Message::Announcement(self.own.clone().into()));
            self.effects.extend(self.links.keys().map(announce).chain([Effect::Announced]));
        }
        let unrouted: BTreeSet<NodeId> =
            self.peers().map(|peer| peer.node).filter(|node| !self.routes.contains_key(node)).collect();
        for node in unrouted {
            if let Some(link) = self.route_to(node) {
                self.routes.insert(node, link);
                self.step(Event::Up(node, self.version_of(link)));
            }
        }
        if has_proposed {
            self.step(Event::Lead);
        }
    }

    /// Enters the next generation, if one is due and it is this node's turn.
    fn propose(&mut self) -> bool {
        let running: Vec<_> = self.peers().filter(|peer| peer.replica.is_some()).collect();
        let next = self.own.replica.as_ref().and_then(|_| successor(&self.own, &running, self.condition()));
        let Some((generation, turn)) = next else {
            self.due = None;
            return false;
        };
        let waited = self.now.since(*self.due.get_or_insert(self.now));
        let is_turn = waited >= TURN * u32::try_from(turn).expect("there are few members");
        if is_turn {
            self.enter(generation);
        }
        is_turn
    }

    fn enter(&mut self, generation: Generation) {
        (self.keeper, self.own.has_given_up) = (None, false);
        self.close_clients();
        self.routes.clear();
        if generation.includes(&self.own) {
            self.keeper =
                Some(MemoryKeeper::new(self.own.node, generation.members.clone(), self.timing, self.now));
        }
        (self.own.generation, self.served, self.due) = (Some(generation), self.now, None);
    }

    /// The newest connection to the run of `node` that belongs to the generation.
    fn route_to(&self, node: NodeId) -> Option<LinkId> {
        let generation = self.own.generation.as_ref()?;
        let leads_there = |peer: &Announcement| peer.node == node && generation.includes(peer);
        self.links.iter().rfind(|(_, peer)| peer.as_ref().is_some_and(leads_there)).map(|(&link, _)| link)
    }

    fn version_of(&self, link: LinkId) -> u16 {
        self.versions.get(&link).copied().unwrap_or_default()
    }

    fn close_clients(&mut self) {
        for client in std::mem::take(&mut self.clients) {
            self.step(Event::Closed(client));
            self.effects.push(Effect::CloseClient(client));
        }
    }

    fn step(&mut self, event: Event) {
        let Some((keeper, generation)) = self.keeper.as_mut().zip(self.own.generation.as_ref()) else {
            return;
        };
        let outputs = keeper.handle(self.now, self.entropy, event);
        self.effects.extend(outputs.into_iter().filter_map(|output| match output {
            memory::Output::Message(to, message) => {
                Some(Effect::Send(*self.routes.get(&to)?, Message::Keeper(generation.id, message)))
            }
            memory::Output::Reply(client, bytes) => Some(Effect::Reply(client, bytes)),
            memory::Output::Close(client) => Some(Effect::CloseClient(client)),
        }));
    }
}

fn is_peer(own: &Announcement, other: &Announcement) -> bool {
    other.node != own.node && own.cluster().is_some() && other.cluster() == own.cluster()
}
