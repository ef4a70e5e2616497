//! The nodes that a client knows, and the choice of the next one to use.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorumkv_protocol::{Request, Response};
use tokio::time::Instant;
use tracing::debug;

use crate::connection::{Connection, ExchangeError, WaitLimits, WaitPolicy};
use crate::context::Context;
use crate::endpoint::Endpoint;
use crate::health::Health;
use crate::link::Link;

/// The number of consecutive requests that go to the same node, so that concurrent requests share one write.
const CONSECUTIVE_REQUESTS: usize = 16;

/// How long a node is avoided after it reported that it is unavailable. Until then, it is used only as a last
/// resort.
const AVOID_MS: u64 = 500;

/// How long a node is avoided after a hedged request to another node won.
const AVOID_LONG_MS: u64 = 10_000;

/// The maximum number of discovered nodes, besides the configured ones. Beyond it, the oldest is evicted.
const MAX_LEARNED: usize = 16;

/// A node: its address, and the connections to it.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) endpoint: Endpoint,
    links: Vec<Link>,
    turn: AtomicUsize,
    /// Whether it is one of the endpoints that the client was given.
    given: bool,
    made: Instant,
    /// Until when the node is avoided, in milliseconds since `made`; 0 if it never was.
    avoided_until: AtomicU64,
}

impl Node {
    /// The health of its best connection.
    fn health(&self) -> Health {
        self.links.iter().map(Link::health).min().unwrap_or(Health::Failed)
    }

    /// The next connection in round-robin order, among the healthiest.
    fn link(&self) -> &Link {
        let best = self.health().max(Health::Untried);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let in_turn = (0..self.links.len()).map(|step| &self.links[(turn + step) % self.links.len()]);
        in_turn.clone().find(|link| link.health() <= best).unwrap_or(&self.links[turn % self.links.len()])
    }

    /// An open connection to this node. If there is none, it is opened, and awaited until the time that
    /// `until` returns.
    pub(crate) async fn connection(
        &self,
        until: impl FnOnce() -> Instant,
    ) -> Result<Arc<Connection>, ExchangeError> {
        self.link().connection(until).await
    }

    /// Sends a request to this node, and waits for the response until the deadline.
    pub(crate) async fn exchange(&self, body: Request, deadline: Instant) -> Result<Response, ExchangeError> {
        self.connection(|| deadline)
            .await?
            .exchange(body, WaitLimits::deadline(deadline), WaitPolicy::UntilDeadline)
            .await
    }

    /// Avoids the node briefly: it reported that it is unavailable.
    pub(crate) fn avoid(&self) {
        self.avoided_until.store(self.age_ms() + AVOID_MS, Ordering::Relaxed);
    }

    /// Avoids the node for longer: a hedged request to another node won.
    pub(crate) fn avoid_long(&self) {
        self.avoided_until.store(self.age_ms() + AVOID_LONG_MS, Ordering::Relaxed);
    }

    /// Whether the node is avoided now.
    fn is_avoided(&self) -> bool {
        let until = self.avoided_until.load(Ordering::Relaxed);
        until > 0 && self.age_ms() < until
    }

    fn age_ms(&self) -> u64 {
        u64::try_from(self.made.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Reopens lost connections, for later requests.
    fn reconnect(&self) {
        self.links.iter().filter(|link| link.health() == Health::Failed).for_each(Link::want);
    }
}

/// The nodes that a client knows.
#[derive(Debug)]
pub(crate) struct Pool {
    given: Vec<Arc<Node>>,
    /// Nodes that were discovered as leaders, or addressed directly.
    learned: Mutex<VecDeque<Arc<Node>>>,
    leader: Mutex<Option<Arc<Node>>>,
    turn: AtomicUsize,
    connections: usize,
    /// Whether writes go to the leader.
    seeks_leader: bool,
    context: Arc<Context>,
}

impl Pool {
    pub(crate) fn new(
        endpoints: &[Endpoint],
        connections: usize,
        seeks_leader: bool,
        context: Arc<Context>,
    ) -> Self {
        // A node that is first needed after the DNS server has failed can then still be reached.
        endpoints.iter().for_each(|endpoint| quorumkv_net::prefetch(endpoint.as_str()));
        let node = |endpoint: &Endpoint| Arc::new(new_node(endpoint.clone(), connections, true, &context));
        Self {
            given: endpoints.iter().map(node).collect(),
            learned: Mutex::new(VecDeque::new()),
            leader: Mutex::new(None),
            // Clients that start together spread over all nodes.
            turn: AtomicUsize::new(CONSECUTIVE_REQUESTS * fastrand::usize(..endpoints.len())),
            connections,
            seeks_leader,
            context,
        }
    }

    /// The configured nodes.
    pub(crate) fn given(&self) -> &[Arc<Node>] {
        &self.given
    }

    /// The node at this address, known or not.
    pub(crate) fn node(&self, endpoint: &Endpoint) -> Arc<Node> {
        let mut learned = lock(&self.learned);
        let known = self.given.iter().chain(learned.iter()).find(|node| node.endpoint == *endpoint);
        if let Some(node) = known {
            return Arc::clone(node);
        }
        let node = Arc::new(new_node(endpoint.clone(), self.connections, false, &self.context));
        if learned.len() == MAX_LEARNED {
            learned.pop_front();
        }
        learned.push_back(Arc::clone(&node));
        node
    }

    /// The next configured node in round-robin order. Connected nodes (and those never tried) come first,
    /// then nodes that this operation has `tried` less often, then nodes that are not avoided.
    pub(crate) fn any(&self, tried: &[Endpoint]) -> Arc<Node> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) / CONSECUTIVE_REQUESTS;
        let in_turn = (0..self.given.len()).map(|step| &self.given[(turn + step) % self.given.len()]);
        let chosen = in_turn.min_by_key(|node| {
            node.reconnect();
            let tries = tried.iter().filter(|endpoint| **endpoint == node.endpoint).count();
            (node.health() > Health::Untried, tries, node.is_avoided())
        });
        Arc::clone(chosen.expect("a client has at least one endpoint"))
    }

    /// Whether there is a healthy node that an operation has not `tried`.
    pub(crate) fn has_other(&self, tried: &[Endpoint]) -> bool {
        let may_serve = |node: &&Arc<Node>| node.health() <= Health::Untried && !node.is_avoided();
        self.given.iter().filter(may_serve).any(|node| !tried.contains(&node.endpoint))
    }

    /// Whether there is a healthy given node besides `this` that an operation has not `tried`.
    pub(crate) fn has_untried(&self, this: &Node, tried: &[Endpoint]) -> bool {
        let is_untried = |node: &Arc<Node>| node.endpoint != this.endpoint && !tried.contains(&node.endpoint);
        self.given.iter().any(|node| node.health() <= Health::Untried && is_untried(node))
    }

    /// Ends the turn of the current node, so that the next requests go to another.
    pub(crate) fn end_turn(&self) {
        self.turn.fetch_add(CONSECUTIVE_REQUESTS, Ordering::Relaxed);
    }

    /// The node to send a write to: the leader, if it is known and connected. Any other node forwards it.
    ///
    /// Nodes name the leader by the address that they use among themselves, which clients cannot always
    /// reach. So a leader that is not a configured endpoint is used only once it is connected, and no write
    /// waits for that.
    pub(crate) fn leader_or_any(&self, tried: &[Endpoint]) -> Arc<Node> {
        let leader = lock(&self.leader).clone();
        if let Some(leader) = leader.filter(|leader| !leader.is_avoided()) {
            let health = leader.health();
            if health == Health::Connected || (leader.given && health == Health::Untried) {
                return leader;
            }
            leader.links.iter().for_each(Link::want);
        }
        self.any(tried)
    }

    /// Records the leader's address. A malformed one is ignored.
    pub(crate) fn learn_leader(&self, address: &str) {
        let known = || lock(&self.leader).as_ref().is_some_and(|leader| leader.endpoint.as_str() == address);
        if self.seeks_leader && !known() {
            let Ok(endpoint) = address.parse::<Endpoint>() else { return };
            debug!(leader = %endpoint, "routing writes to the leader");
            let node = self.node(&endpoint);
            *lock(&self.leader) = Some(node);
        }
    }

    /// Forgets the leader if it was believed to be at this address.
    pub(crate) fn forget_leader(&self, endpoint: &Endpoint) {
        let mut leader = lock(&self.leader);
        if leader.as_ref().is_some_and(|leader| leader.endpoint == *endpoint) {
            *leader = None;
        }
    }
}

fn new_node(endpoint: Endpoint, connections: usize, given: bool, context: &Arc<Context>) -> Node {
    let links = (0..connections).map(|_| Link::new(endpoint.clone(), Arc::clone(context))).collect();
    let (turn, made, avoided_until) = (AtomicUsize::new(0), Instant::now(), AtomicU64::new(0));
    Node { endpoint, links, turn, given, made, avoided_until }
}

/// Nothing panics while these locks are held, so a poisoned one is still sound.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
