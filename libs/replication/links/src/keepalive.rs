//! Keepalives for the other members while this server is busy (docs/design/elections.md#keepalives).
//!
//! Heartbeats and their replies come from the owner of the replica, so a long step of the owner, or of another
//! task on its thread, delays them. A thread with connections of its own sends keepalives in the meantime. It
//! stops with the process, and gives up on a step that does not end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::address_book::AddressBook;
use crate::dial::Dialer;
use crate::frames::{self, ConnectionError};
use crate::links::Peers;

/// How often progress is checked, and keepalives are sent.
const INTERVAL: Duration = Duration::from_millis(50);

/// A server is busy after this long without progress.
const BUSY_AFTER: Duration = Duration::from_millis(150);

/// After this long it counts as hung, and the others may replace it. ZooKeeper's default `syncLimit` is the
/// same.
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The pause between attempts to connect while the server is not busy.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Whether a member gets the keepalives of a node in this role. A follower's go only to the node that it has
/// promised: others may still take the sender for their leader, and would not elect another.
pub fn is_recipient(role: NodeRole, promise: Epoch, member: NodeId) -> bool {
    role != NodeRole::Follower || member == promise.node()
}

/// The owner's handle. Dropping it ends the thread.
#[derive(Debug)]
pub struct Keepalive {
    ticked: Arc<AtomicBool>,
    progressed: Arc<AtomicBool>,
    members: watch::Sender<Vec<NodeId>>,
    _end: DropGuard,
}

impl Keepalive {
    /// Starts the thread. If that fails, the server runs without keepalives.
    pub fn start<E, P>(peers: &Peers<E, P>, cluster: ClusterId, end: CancellationToken) -> Self {
        let (ticked, progressed) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        // A tick is progress only if other tasks run as well, since they send what the owner has queued.
        peers.tasks.spawn_until(end.clone(), relay(Arc::clone(&ticked), Arc::clone(&progressed)));
        let (members, receiver) = watch::channel(Vec::new());
        let hello = Hello::new(Some(cluster), Role::Peer { node: peers.me });
        let watchdog = Watchdog {
            dialer: peers.dialer.clone(),
            hello,
            address_book: Arc::clone(&peers.address_book),
            members: receiver,
        };
        let run = end.clone().run_until_cancelled_owned(watchdog.run(Arc::clone(&progressed)));
        let spawned = std::thread::Builder::new().name("keepalive".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => _ = runtime.block_on(run),
                Err(error) => tracing::warn!("cannot start the runtime for keepalives: {error}"),
            }
        });
        if let Err(error) = spawned {
            tracing::warn!("cannot start the thread for keepalives: {error}");
        }
        Self { ticked, progressed, members, _end: end.drop_guard() }
    }

    /// The owner has handled a tick of the replica.
    pub fn tick(&self) {
        self.ticked.store(true, Ordering::Relaxed);
    }

    /// The owner begins a long step, perhaps before its first tick.
    pub fn begin_step(&self) {
        self.progressed.store(true, Ordering::Relaxed);
    }

    /// Sets the members that get keepalives.
    pub fn set_recipients(&self, members: impl Iterator<Item = NodeId> + Clone) {
        if !self.members.borrow().iter().copied().eq(members.clone()) {
            self.members.send_replace(members.collect());
        }
    }
}

async fn relay(ticked: Arc<AtomicBool>, progressed: Arc<AtomicBool>) {
    loop {
        sleep(INTERVAL).await;
        if ticked.swap(false, Ordering::Relaxed) {
            progressed.store(true, Ordering::Relaxed);
        }
    }
}

struct Watchdog {
    dialer: Dialer,
    hello: Hello,
    address_book: Arc<AddressBook>,
    members: watch::Receiver<Vec<NodeId>>,
}

/// A connection for keepalives. It is opened in advance: a follower's timeout leaves no time for a handshake.
struct Connection {
    address: String,
    opened: Instant,
    requests: mpsc::Sender<()>,
}

impl Watchdog {
    async fn run(self, progressed: Arc<AtomicBool>) {
        let mut last_progress = None;
        let mut connections: BTreeMap<NodeId, Connection> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        loop {
            sleep(INTERVAL).await;
            while tasks.try_join_next().is_some() {}
            if progressed.swap(false, Ordering::Relaxed) {
                last_progress = Some(Instant::now());
            }
            let members = self.members.borrow();
            let is_busy =
                last_progress.is_some_and(|last| (BUSY_AFTER..HUNG_AFTER).contains(&last.elapsed()));
            connections.retain(|&node, connection| {
                let may_retry = is_busy || connection.opened.elapsed() >= RECONNECT_PAUSE;
                members.contains(&node)
                    && self.address_book.address_of(node).as_ref() == Some(&connection.address)
                    && !(connection.requests.is_closed() && may_retry)
            });
            for &node in members.iter() {
                let Some(address) = self.address_book.address_of(node) else { continue };
                let connection = connections.entry(node).or_insert_with(|| {
                    let (sender, requests) = mpsc::channel(1);
                    tasks.spawn(send_keepalives(
                        self.dialer.clone(),
                        address.clone(),
                        self.hello.clone(),
                        requests,
                    ));
                    Connection { address, opened: Instant::now(), requests: sender }
                });
                if is_busy {
                    // If the queue is full, a keepalive is due already.
                    let _ = connection.requests.try_send(());
                }
            }
        }
    }
}

/// Sends a keepalive for each request, until the connection or the queue is closed.
async fn send_keepalives(
    dialer: Dialer,
    address: String,
    hello: Hello,
    mut requests: mpsc::Receiver<()>,
) -> Result<(), ConnectionError> {
    let (mut reader, mut writer, _) = dialer.connect(&address, &hello, PEER_FRAME_LIMIT).await?;
    // The message carries no entry, so it has the same bytes for any payload.
    let keepalive: PeerEnvelope<Mutation> =
        PeerEnvelope { correlation: 0, body: PeerMessage::Doubt { epoch: Epoch::ZERO } };
    loop {
        tokio::select! {
            request = requests.recv() => match request {
                Some(()) => frames::send(&mut writer, &keepalive).await?,
                None => return Ok(()),
            },
            // Keepalives have no replies, so this is the end of the connection.
            ended = reader.begin() => return ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::Member;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn a_node_that_has_stepped_down_sends_no_keepalives() {
        let recipients = |role, leader| {
            let promise = Epoch::new(5, NodeId::new(leader));
            [2, 3].map(|member| is_recipient(role, promise, NodeId::new(member)))
        };
        assert_eq!(recipients(NodeRole::Leader, 1), [true, true]);
        assert_eq!(recipients(NodeRole::Contender, 1), [true, true]);
        assert_eq!(recipients(NodeRole::Follower, 1), [false, false]);
        assert_eq!(recipients(NodeRole::Follower, 3), [false, true]);
    }

    #[tokio::test]
    async fn the_connection_is_opened_and_reopened_before_the_server_is_busy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let member =
            Member { node: NodeId::new(2), address: listener.local_addr().expect("bound").to_string() };
        let address_book = Arc::new(AddressBook::new());
        address_book.configure([&member].into_iter());
        let (_members, members) = watch::channel(vec![member.node]);
        let hello = Hello::new(None, Role::Peer { node: NodeId::new(1) });
        tokio::spawn(
            Watchdog { dialer: Dialer::default(), hello, address_book, members }.run(Arc::default()),
        );
        for _ in 0..2 {
            timeout(Duration::from_secs(60), listener.accept())
                .await
                .expect("it connects")
                .expect("accepted");
        }
    }
}
