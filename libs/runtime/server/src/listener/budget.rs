//! The sockets that the ports of a server share, and the eviction of connections that have to make room.
//!
//! A connection can be evicted until it drops its [`Eviction`]. A server keeps the others, its clients and peers,
//! below its budget. So a new connection always gets in, and no port can take the descriptors of the server's files.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::limit::{ConnectionLimit, Slot};

/// The maximum number of pending handshakes on a port whose clients have to prove something.
pub const MAX_HANDSHAKES: usize = 1024;

/// A connection is not evicted before it has had this long to speak. An evicted one has this long to close, before
/// another is evicted in its place.
const GRACE: Duration = Duration::from_millis(10);

/// A port evicts a handshake that has begun only if none has ended for this long.
const STALL_TIME: Duration = Duration::from_millis(500);

/// The number of connections that a set of ports may have together.
#[derive(Debug)]
pub struct SocketBudget {
    limit: Arc<ConnectionLimit>,
    ports: Mutex<Vec<Weak<Mutex<Evictable>>>>,
}

/// Tells a connection that it has to make room for others. Dropping it ends that possibility.
#[derive(Debug, Default)]
pub struct Eviction {
    signal: Option<oneshot::Receiver<()>>,
    place: Place,
}

/// The handshake of a connection, until this is dropped.
#[derive(Debug)]
pub struct PendingHandshake(Place);

/// A port's part in a budget.
#[derive(Debug)]
pub(super) struct Share {
    budget: Arc<SocketBudget>,
    evictable: Arc<Mutex<Evictable>>,
    /// The maximum number of its connections that can be evicted.
    most: usize,
}

/// The connections of a port that can be evicted.
#[derive(Debug, Default)]
struct Evictable {
    /// By their numbers, so the oldest is first.
    connections: BTreeMap<u64, Candidate>,
    accepted: u64,
    /// When a handshake last ended by itself.
    progress: Option<Instant>,
}

#[derive(Debug)]
struct Candidate {
    accepted: Instant,
    is_handshaking: bool,
    /// Dropping it evicts the connection.
    _signal: oneshot::Sender<()>,
}

/// Where a connection is listed.
#[derive(Clone, Debug, Default)]
struct Place {
    port: Weak<Mutex<Evictable>>,
    number: u64,
}

impl SocketBudget {
    /// A budget of `total` connections.
    #[must_use]
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { limit: ConnectionLimit::new(total, None), ports: Mutex::default() })
    }

    /// The port with the most connections that can be evicted. A flood at one port thus costs the others nothing.
    fn fullest(&self) -> Option<Arc<Mutex<Evictable>>> {
        self.ports.lock().iter().filter_map(Weak::upgrade).max_by_key(|port| port.lock().connections.len())
    }
}

impl Eviction {
    /// Completes when the connection is evicted, or its listener has stopped. Never completes on a port that
    /// does not evict.
    pub async fn evicted(mut self) {
        match &mut self.signal {
            Some(signal) => _ = signal.await,
            None => std::future::pending().await,
        }
    }

    /// Lets a connection report a handshake that takes work, such as that of TLS.
    #[must_use]
    pub fn handshake(&self) -> PendingHandshake {
        PendingHandshake(self.place.clone())
    }
}

impl Drop for Eviction {
    fn drop(&mut self) {
        self.place.with(|port, number| drop(port.connections.remove(&number)));
    }
}

impl PendingHandshake {
    /// Waits for the client's first byte. Returns false if the connection ends without one.
    pub async fn begin(&self, stream: &TcpStream) -> bool {
        let has_begun = stream.peek(&mut [0]).await.is_ok_and(|bytes| bytes > 0);
        self.0.with(|port, number| _ = port.set_handshaking(number, has_begun));
        has_begun
    }
}

impl Drop for PendingHandshake {
    fn drop(&mut self) {
        self.0.with(|port, number| {
            if port.set_handshaking(number, false) {
                port.progress = Some(Instant::now());
            }
        });
    }
}

impl Place {
    fn with(&self, change: impl FnOnce(&mut Evictable, u64)) {
        if let Some(port) = self.port.upgrade() {
            change(&mut port.lock(), self.number);
        }
    }
}

impl Share {
    pub(super) fn new(budget: Arc<SocketBudget>, most: usize) -> Self {
        let evictable = Arc::default();
        budget.ports.lock().push(Arc::downgrade(&evictable));
        Self { budget, evictable, most }
    }

    /// Makes room for a connection. Cancel safe.
    pub(super) async fn admit(&self, address: IpAddr) -> (Slot, Eviction) {
        while !self.evictable.lock().make_room(self.most) {
            sleep(GRACE).await;
        }
        let slot = match self.budget.limit.acquire(address) {
            Ok(slot) => slot,
            Err(_) => self.take_from_others(address).await,
        };
        let (signal, evicted) = oneshot::channel();
        let mut port = self.evictable.lock();
        port.accepted += 1;
        let place = Place { port: Arc::downgrade(&self.evictable), number: port.accepted };
        let candidate = Candidate { accepted: Instant::now(), is_handshaking: false, _signal: signal };
        port.connections.insert(place.number, candidate);
        (slot, Eviction { signal: Some(evicted), place })
    }

    /// Evicts the oldest connection of the fullest port, if it may.
    pub(super) fn evict(&self) {
        if let Some(port) = self.budget.fullest() {
            // Only the port that a storm of clients has reached waits for it.
            port.lock().evict_oldest(Arc::ptr_eq(&port, &self.evictable));
        }
    }

    async fn take_from_others(&self, address: IpAddr) -> Slot {
        let mut slot = pin!(self.budget.limit.wait(address));
        loop {
            self.evict();
            if let Ok(slot) = timeout(GRACE, &mut slot).await {
                return slot;
            }
        }
    }
}

impl Evictable {
    /// Returns whether there are fewer than `most` connections now.
    fn make_room(&mut self, most: usize) -> bool {
        if self.connections.len() >= most {
            self.evict_oldest(true);
        }
        self.connections.len() < most
    }

    /// A port that `is_patient` spares handshakes while they make progress, so that a storm of clients queues in the
    /// system's backlog. Evicting them would waste their work. Idle connections are evicted without a pause.
    fn evict_oldest(&mut self, is_patient: bool) {
        let waits = is_patient && self.progress.is_some_and(|progress| progress.elapsed() < STALL_TIME);
        if let Some(oldest) = self.connections.first_entry()
            && oldest.get().accepted.elapsed() >= GRACE
            && !(waits && oldest.get().is_handshaking)
        {
            oldest.remove();
        }
    }

    /// Returns the previous value.
    fn set_handshaking(&mut self, number: u64, is_handshaking: bool) -> bool {
        let connection = self.connections.get_mut(&number);
        connection.is_some_and(|it| std::mem::replace(&mut it.is_handshaking, is_handshaking))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures::FutureExt;
    use tokio::task::{JoinHandle, yield_now};

    use super::*;

    const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// A connection that stays until it is evicted.
    async fn idle(port: &Share) -> JoinHandle<()> {
        let (slot, eviction) = port.admit(HOST).await;
        tokio::spawn(eviction.evicted().map(|()| drop(slot)))
    }

    async fn handshaking(port: &Share) -> (PendingHandshake, Slot, Eviction) {
        let (slot, eviction) = port.admit(HOST).await;
        port.evictable.lock().set_handshaking(eviction.place.number, true);
        (eviction.handshake(), slot, eviction)
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_at_one_port_is_evicted_quickly_and_spares_the_other_ports() {
        let budget = SocketBudget::new(100);
        let [flooded, other] = [(); 2].map(|()| Share::new(Arc::clone(&budget), usize::MAX));
        let (probe, (_client, _), started) = (idle(&other).await, flooded.admit(HOST).await, Instant::now());
        let mut flood = Vec::new();
        for _ in 0..4000 {
            flood.push(idle(&flooded).await);
        }
        let peer = idle(&other).await;
        assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
        assert!(!probe.is_finished() && !peer.is_finished());
        assert_eq!(flood.iter().position(|connection| !connection.is_finished()), Some(4000 - 97));
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_evicts_its_oldest_connection_beyond_its_own_maximum() {
        let port = Share::new(SocketBudget::new(100), 2);
        let oldest = idle(&port).await;
        let _established = port.admit(HOST).await.0;
        let newer = [idle(&port).await, idle(&port).await];
        yield_now().await;
        assert!(oldest.is_finished() && !newer.iter().any(JoinHandle::is_finished));
    }

    #[tokio::test(start_paused = true)]
    async fn a_storm_queues_while_handshakes_complete_and_a_stall_does_not_block() {
        let port = Share::new(SocketBudget::new(100), 2);
        let mut pending = vec![handshaking(&port).await, handshaking(&port).await];
        for _ in 0..3 {
            drop(pending.pop());
            pending.push(handshaking(&port).await);
            assert!(timeout(Duration::from_millis(400), port.admit(HOST)).await.is_err());
        }
        assert!(timeout(Duration::from_millis(200), port.admit(HOST)).await.is_ok(), "they have stalled");
    }
}
