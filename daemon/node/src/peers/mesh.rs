//! The participant as the node's tasks share it. Each input is handled under a lock, and its effects are queued at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorumkv_keeper::core::ConnectionId;
use quorumkv_keeper::memory::Timing;
use quorumkv_protocol::NodeId;
use quorumkv_replica::{Status, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::announcement::{Announcement, Incarnation, Message, ReplicaReport};
use super::directory::Directory;
use super::founding::{Application, Survey};
use super::links::Contact;
use super::listing::Listing;
use super::moving::Move;
use super::participant::{Effect, Input, LinkId, Participant};
use crate::config::{Config, PeersConfig};
use crate::fatal::die;
use crate::shared::Node;

const TICK_INTERVAL: Duration = Duration::from_millis(20);

/// This node's part of the mesh.
#[derive(Debug)]
pub(crate) struct Mesh {
    pub(super) node: Arc<Node>,
    pub(super) shared: Mutex<Shared>,
    /// Signals each change of the node's announcement.
    pub(super) changes: watch::Sender<()>,
    pub(super) is_serving: watch::Sender<bool>,
    pub(super) closing: CancellationToken,
    /// Set under etcd's command line.
    pub(super) listing: Option<Listing>,
    origin: Instant,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) participant: Participant,
    /// The addresses from the settings, or from etcd's data.
    pub(super) seeds: BTreeSet<String>,
    /// The outcome of the last attempt at each address.
    pub(super) contacts: BTreeMap<String, Contact>,
    /// The queues of the connections. One that is full is dropped, which closes its connection.
    pub(super) links: BTreeMap<LinkId, mpsc::Sender<Message>>,
    pub(super) clients: BTreeMap<ConnectionId, mpsc::Sender<Bytes>>,
    /// The last id given to a link or a client.
    pub(super) last_id: u64,
    /// The start counter that this run has last stored.
    pub(super) counted: Option<u64>,
    /// The directory that this run has last written.
    pub(super) stored: Option<Directory>,
}

impl Mesh {
    /// Starts the tasks, which end when `closing` is cancelled.
    pub(crate) fn start(
        node: &Arc<Node>,
        config: &Config,
        peers: &PeersConfig,
        closing: CancellationToken,
    ) -> Arc<Self> {
        let own = Announcement::new(node.id, Incarnation(rand::random()), node.address.clone());
        let timing = Timing { heartbeat: config.heartbeat, failover: config.failover_timeout };
        let shared = Shared {
            participant: Participant::new(own, timing),
            seeds: peers.addresses.iter().map(ToString::to_string).collect(),
            contacts: BTreeMap::new(),
            links: BTreeMap::new(),
            clients: BTreeMap::new(),
            last_id: 0,
            counted: None,
            stored: None,
        };
        let port = config.etcd_mode.as_ref().map(|mode| mode.peer_port.clone());
        let mesh = Arc::new(Self {
            node: Arc::clone(node),
            shared: Mutex::new(shared),
            changes: watch::Sender::default(),
            is_serving: watch::Sender::default(),
            closing,
            listing: port.zip(peers.etcd_dir.clone()).map(|(port, dir)| Listing { port, dir }),
            origin: Instant::now(),
        });
        mesh.spawn(Arc::clone(&mesh).tick());
        mesh.connect();
        mesh.keep_listing();
        mesh
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.origin.elapsed()
    }

    /// Announces which cluster this node would found, and returns what the other nodes have announced.
    pub(crate) fn apply(&self, application: &Application) -> Survey {
        self.shared.lock().seeds.extend(application.addresses.iter().cloned());
        self.change(|participant| participant.own.application = Some(application.clone()));
        let Shared { participant, contacts, .. } = &*self.shared.lock();
        let own = &participant.own;
        let answer = |address: &String| match contacts.get(address) {
            _ if *address == own.address => Ok(own.clone()),
            Some(Contact::Itself) => Ok(own.clone()),
            Some(Contact::Open(link)) => {
                participant.peer_on(*link).cloned().ok_or_else(|| "disconnected".to_owned())
            }
            Some(Contact::Outside(reason) | Contact::Failed(reason)) => Err(reason.clone()),
            Some(Contact::Down) => Err("not running".to_owned()),
            None => Err("no answer".to_owned()),
        };
        let listed = application.addresses.iter().map(|address| (address.clone(), answer(address))).collect();
        Survey { own: own.clone(), listed, connected: participant.announcements().cloned().collect() }
    }

    /// Announces how far this node's move from etcd has come, and returns what the connected nodes have
    /// announced.
    pub(crate) fn report_move(&self, moving: Move) -> Vec<Announcement> {
        if self.shared.lock().participant.own.moving != Some(moving) {
            self.change(|participant| participant.own.moving = Some(moving));
        }
        self.shared.lock().participant.announcements().cloned().collect()
    }

    /// Announces the state of the replica, which hears this leader.
    pub(crate) fn report(&self, status: &Status, leader: Option<NodeId>) {
        let (configurations, last_epoch) = (self.node.topology.configurations(), status.last.epoch);
        let (latest, committed) = (&configurations.latest, &configurations.committed);
        let is_current = |own: &Announcement| {
            own.replica.as_ref().is_some_and(|it| (it.rank(), it.leader) == ((last_epoch, latest.id), leader))
                && own.directory.as_ref().is_none_or(|it| it.configuration.id.index >= committed.id.index)
        };
        if is_current(&self.shared.lock().participant.own) {
            return;
        }
        self.change(|Participant { own, .. }| {
            own.replica = Some(ReplicaReport { last_epoch, configuration: latest.clone(), leader });
            if let Some(directory) = &mut own.directory {
                directory.commit(committed);
            }
        });
    }

    /// The leader that may enrol first in a new ensemble: the one that this node has `heard`, or else one that a peer
    /// hears, since every restart of a follower begins an ensemble. A node's own word, or its death, overrules both.
    pub(crate) fn incumbent(&self, heard: Option<NodeId>) -> Option<NodeId> {
        let shared = self.shared.lock();
        let leader_of = |peer: &Announcement| peer.replica.as_ref()?.leader;
        let mut rumoured = heard.into_iter().chain(shared.participant.peers().filter_map(leader_of));
        rumoured.find(|&leader| match shared.participant.peers().filter(|peer| peer.node == leader).last() {
            Some(itself) => leader_of(itself) == Some(leader),
            None => !matches!(self.contact(&shared, leader), Some(Contact::Down)),
        })
    }

    /// Whether a member runs with an outside ZooKeeper, as some do while a cluster changes its form.
    pub(crate) fn is_outside(&self, node: NodeId) -> bool {
        let shared = self.shared.lock();
        matches!(self.contact(&shared, node), Some(Contact::Outside(_)))
            && shared.participant.peers().all(|peer| peer.node != node)
    }

    fn contact<'a>(&self, shared: &'a Shared, node: NodeId) -> Option<&'a Contact> {
        shared.contacts.get(&self.node.topology.address_of(node)?)
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.tasks.spawn_until(self.closing.clone(), task);
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Participant)) {
        change(&mut self.shared.lock().participant);
        self.handle(Input::Changed);
    }

    pub(super) fn handle(&self, input: Input) {
        let Shared { participant, links, clients, .. } = &mut *self.shared.lock();
        let step = std::panic::AssertUnwindSafe(|| participant.handle(self.now(), rand::random(), input));
        // A panic would end only the calling task, and leave a node that can never be elected.
        for effect in std::panic::catch_unwind(step).unwrap_or_else(|_| die("this node's keeper has failed"))
        {
            match effect {
                Effect::Send(link, message) => send_or_drop(links, &link, message),
                Effect::Reply(client, bytes) => send_or_drop(clients, &client, bytes),
                Effect::CloseClient(client) => drop(clients.remove(&client)),
                Effect::Announced => self.changes.send_replace(()),
            }
        }
        let is_serving = participant.is_serving();
        self.is_serving.send_if_modified(|was| std::mem::replace(was, is_serving) != is_serving);
        self.node.metrics.keeper_leads(participant.leads_keepers());
    }

    async fn tick(self: Arc<Self>) {
        loop {
            self.handle(Input::Tick);
            sleep(TICK_INTERVAL).await;
        }
    }
}

fn send_or_drop<K: Ord, T>(queues: &mut BTreeMap<K, mpsc::Sender<T>>, key: &K, item: T) {
    if queues.get(key).is_some_and(|queue| queue.try_send(item).is_err()) {
        queues.remove(key);
    }
}
