//! The task that owns the core, the replica, the log and the store.

mod access;
mod cleaner;
mod cluster;
mod host;
mod registry;
mod space;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_driver::Driver;
use quorumkv_links::log::LogOptions;
use quorumkv_links::{AddressBook, LogWriter, PeerEvent, Peers, ReplicaHost, Routes};
use quorumkv_protocol::ClusterId;
use quorumkv_protocol::membership::Configuration;
use quorumkv_replica::{self as replica, Intake, PersistId};
use quorumkv_scaling::Pod;
use quorumkv_wal as wal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

pub(super) use self::access::Access;
use self::space::SpaceMonitor;
use super::StartError;
use super::discovery::Discovery;
use super::enrolment::{Enrolment, LEADER_SILENCE};
use super::peers::PeerListener;
use super::tasks::TaskResult;
use crate::console::inspector::Query;
use crate::console::view::{Pulse, View};
use crate::core::log::Change;
use crate::core::state::State;
use crate::core::{Answer, Broker, ClientRequest, Core, Input, Now, RequestId, Settings};
use crate::server::registry::Registration;
use crate::storage::checkpoint::{Checkpoint, Checkpoints};
use crate::storage::data_dir::{DataDir, InitialMembers};
use crate::storage::transfer;
use crate::storage::{Store, now_ms};
use crate::wire::Request;

/// Interval of the core's ticks, which expire fetches and group sessions.
const TICK: Duration = Duration::from_millis(10);

/// Interval of the replica's ticks.
const HEARTBEAT: Duration = Duration::from_millis(50);

/// Interval of retention checks.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the leader reconciles the members with the registry, and free space is measured.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(1);

/// How often the view for the console and the metrics is refreshed.
const VIEW_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum number of events handled before their effects are executed.
const MAX_EVENTS_PER_TURN: usize = 1_024;

/// Capacity of the queue of peer messages.
const QUEUED_MESSAGES: usize = 1 << 14;

/// A message from a connection to the owner.
#[derive(Debug)]
pub(super) enum Event {
    /// A client request.
    Request { incoming: Box<ClientRequest>, reply: oneshot::Sender<Answer> },
    /// A fetch that found fewer than its `min_bytes`.
    DelayedFetch { incoming: Box<ClientRequest>, reply: oneshot::Sender<Answer> },
    /// An [`Input::Barrier`].
    Barrier { reply: oneshot::Sender<Answer> },
}

/// The state of the owner task.
pub(super) struct Owner {
    core: Core,
    host: ReplicaHost<Core>,
    log: LogWriter<Change>,
    store: Arc<Store>,
    checkpoints: Checkpoints,
    space: SpaceMonitor,
    durable: watch::Receiver<PersistId>,
    replies: HashMap<RequestId, oneshot::Sender<Answer>>,
    last_request_id: u64,
    origin: Instant,
    failure: Arc<watch::Sender<Option<String>>>,
    data_dir: DataDir,
    peers: mpsc::Receiver<PeerEvent<Change>>,
    done: (mpsc::Sender<TaskResult>, mpsc::Receiver<TaskResult>),
    /// The registered brokers; `None` if standalone.
    brokers: Option<watch::Receiver<BTreeMap<i32, Registration>>>,
    enrolment: Option<Enrolment>,
    /// The pod of this broker, if it runs in a StatefulSet.
    pod: Option<Pod>,
    /// The brokers and the leader, as last reported to the core.
    reported: (Vec<Broker>, Option<i32>),
    /// Whether this broker has caught up with a leader since its start or its last restore.
    has_caught_up: bool,
    /// Whether this broker is a voter.
    is_voter: bool,
    /// For the console and the metrics.
    view: watch::Sender<Arc<View>>,
    pulse: Pulse,
    access: Access,
}

impl Owner {
    /// Opens the log and the store. Blocks.
    pub(super) fn open(
        mut data_dir: DataDir,
        settings: Settings,
        discovery: Option<Discovery>,
        failure: watch::Sender<Option<String>>,
        closing: CancellationToken,
        view: watch::Sender<Arc<View>>,
        access: Access,
    ) -> Result<(Self, Arc<Store>), StartError> {
        let failed = |problem: io::Error| StartError::Records(problem);
        transfer::adopt(data_dir.path()).map_err(failed)?;
        let found = Checkpoint::read(data_dir.path()).map_err(failed)?;
        let first =
            data_dir.identity.first.as_ref().map_or(Configuration::UNKNOWN, InitialMembers::configuration);
        let Checkpoint { state, files } =
            found.unwrap_or_else(|| Checkpoint { state: State::new(first), files: Vec::new() });
        // In a cluster, the state may be ahead of this broker's log. A sole voter applies only what is durable.
        let is_sole_voter = state.members.is_quorum(|voter| voter == data_dir.node());
        let failure = Arc::new(failure);
        let (to_durable, durable) = watch::channel(PersistId::default());
        let (on_failure, routes) = (Arc::clone(&failure), Arc::new(Routes::default()));
        let options = LogOptions {
            must_exist: data_dir.has_log(),
            files: wal::Options { wait_for_space: true, ..wal::Options::default() },
            retain_bytes: if discovery.is_some() { RETAINED_LOG_BYTES } else { 0 },
            known_durable: if is_sole_voter { state.applied.index.get() } else { 0 },
        };
        let (log, recovered) = LogWriter::open(
            &data_dir.log(),
            options,
            state.applied,
            Arc::clone(&routes),
            move |last, _| {
                if let Some(last) = last {
                    to_durable.send_replace(last);
                }
            },
            Arc::new(move |reason: &str| drop(on_failure.send_replace(Some(reason.to_owned())))),
        )?;
        data_dir.mark_log_created().map_err(StartError::DataDir)?;
        // This deletes all records after the checkpoint, so the log must first prove that it can replay them.
        let store = Arc::new(Store::open(&data_dir.records(), &state, files).map_err(failed)?);
        if let Some(suspect) = discovery.is_none().then(|| store.take_suspects().pop()).flatten() {
            let problem = format!(
                "{} is missing or too short, and no other broker has a copy",
                suspect.path().display()
            );
            return Err(failed(io::Error::new(io::ErrorKind::InvalidData, problem)));
        }
        tracing::info!(topics = state.topics.len(), after = recovered.unapplied.len(), "opened the store");
        let (to_owner, peers) = mpsc::channel(QUEUED_MESSAGES);
        let links = Peers {
            me: data_dir.node(),
            routes,
            address_book: Arc::new(AddressBook::new()),
            dialer: discovery.as_ref().map(|discovery| discovery.dialer.clone()).unwrap_or_default(),
            events: to_owner,
            tasks: discovery.as_ref().map(|discovery| discovery.tasks.clone()).unwrap_or_default(),
        };
        let cluster = ClusterId::new(data_dir.identity.first.as_ref().map_or(0, |first| first.cluster));
        let pod = discovery.as_ref().and_then(|discovery| discovery.pod.clone());
        let registered = discovery.map(|Discovery { brokers, enrolment, listener, stopping, .. }| {
            let listening = PeerListener { cluster, peers: links.clone(), stopping };
            links.tasks.spawn(listening.run(listener));
            (brokers, enrolment)
        });
        let (brokers, enrolment) = registered.unzip();
        let mut driver = Driver::new(links.me, &recovered, state.members.clone());
        if let Some(enrolment) = &enrolment {
            enrolment.brief(&mut driver, replica::Timestamp::ZERO);
        }
        let host = {
            // Peer links are spawned on the runtime.
            let _entered = tokio::runtime::Handle::current().enter();
            ReplicaHost::new(driver, cluster, links, closing)
        };
        let checkpoints = Checkpoints::new(data_dir.path().to_owned(), Arc::clone(&store), state.applied);
        let origin = Instant::now();
        let core = Core::new(state, settings, now(origin));
        let owner = Self {
            core,
            host,
            log,
            store: Arc::clone(&store),
            checkpoints,
            space: SpaceMonitor::default(),
            durable,
            replies: HashMap::new(),
            last_request_id: 0,
            origin,
            failure,
            data_dir,
            peers,
            done: mpsc::channel(MAX_EVENTS_PER_TURN),
            brokers,
            enrolment,
            pod,
            reported: (Vec::new(), None),
            has_caught_up: false,
            is_voter: false,
            view,
            pulse: Pulse::default(),
            access,
        };
        // The replica reports no removal that the checkpoint already covers.
        if owner.core.was_removed(owner.host.peers.me) {
            owner.on_removed();
        }
        Ok((owner, store))
    }

    /// Runs until `closing` is cancelled or a write fails. `ready` fires once a leader is known.
    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Event>,
        mut queries: mpsc::Receiver<Query>,
        ready: oneshot::Sender<()>,
        closing: CancellationToken,
    ) -> Result<(), String> {
        let ticker = |period| {
            let mut ticker = interval(period);
            ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticker
        };
        let (mut tick, mut heartbeat) = (ticker(TICK), ticker(HEARTBEAT));
        let (mut maintenance, mut membership, mut refresh) =
            (ticker(MAINTENANCE_INTERVAL), ticker(MEMBERSHIP_INTERVAL), ticker(VIEW_INTERVAL));
        let (mut ready, mut intake) = (Some(ready), Intake::default());
        let (mut events, mut messages, mut done) = (Vec::new(), Vec::new(), Vec::new());
        let mut failure = self.failure.subscribe();
        let cleaning = CancellationToken::new();
        let cleaner = tokio::spawn(cleaner::run(Arc::clone(&self.store), cleaning.clone()));
        let ended = loop {
            self.log.push();
            let keeps_up = self.log.keeps_up() && self.host.replica().has_capacity();
            intake.set_blocked(!keeps_up, inbox.len());
            tokio::select! {
                changed = self.durable.changed() => {
                    if changed.is_err() {
                        break Err("the log thread has stopped".to_owned());
                    }
                }
                _ = self.peers.recv_many(&mut messages, MAX_EVENTS_PER_TURN) => {}
                _ = self.done.1.recv_many(&mut done, MAX_EVENTS_PER_TURN) => {}
                _ = inbox.recv_many(&mut events, MAX_EVENTS_PER_TURN), if keeps_up && !inbox.is_closed() => {}
                Some(query) = queries.recv() => query.answer(self.core.state()),
                _ = tick.tick() => {
                    intake.mark(self.host.now(), inbox.len());
                    if !keeps_up || inbox.is_closed() {
                        self.core.handle(now(self.origin), Input::TickUnderBackpressure);
                    }
                }
                _ = heartbeat.tick() => {
                    if let Err(reason) = self.follow_registry() {
                        break Err(reason);
                    }
                    self.host.handle(replica::Input::Tick);
                    self.report_progress();
                    self.report_to_pod();
                    self.report_space();
                }
                _ = maintenance.tick() => self.apply_retention(),
                _ = membership.tick() => {
                    self.reconcile_members();
                    self.confirm_catalog();
                    self.measure_space();
                }
                _ = refresh.tick(), if self.view.receiver_count() > 0 => self.publish_view(),
                () = closing.cancelled() => break Ok(()),
                failed = failure.wait_for(Option::is_some) => {
                    break Err(failed.map(|reason| reason.clone().unwrap_or_default()).unwrap_or_default());
                }
            }
            self.host.on_durable(&mut self.durable);
            messages.drain(..).for_each(|message| self.on_peer(message));
            if self.core.awaits_followers() {
                self.report_progress();
            }
            let worked = done.drain(..).try_for_each(|done| self.on_done(done));
            intake.taken(events.len());
            events.drain(..).for_each(|event| self.on_event(event));
            // A member of a group must not expire while its heartbeat waits in the queue.
            if intake.pass().is_some() {
                self.core.handle(now(self.origin), Input::Tick);
            }
            if let Err(error) = worked.and_then(|()| self.execute_effects()) {
                break Err(format!("records cannot be written: {error}"));
            }
            if (self.core.leads() || self.host.leader().is_some())
                && !self.is_forming()
                && let Some(ready) = ready.take()
            {
                // The caller that started the server may have given up.
                let _ = ready.send(());
            }
        };
        cleaning.cancel();
        let cleaned = cleaner.await.map_err(|error| format!("compaction has failed: {error}"));
        self.close(ended.and(cleaned)).await
    }

    async fn close(self, ended: Result<(), String>) -> Result<(), String> {
        let awaits_space = self.host.driver.awaits_space();
        let Self { core, log, checkpoints, failure, data_dir, .. } = self;
        if let Err(reason) = &ended {
            failure.send_replace(Some(reason.clone()));
        }
        let is_healthy = ended.is_ok() && !awaits_space;
        let closed = tokio::task::spawn_blocking(move || {
            log.close();
            // After a failure the segments cannot be trusted. The next start replays the log.
            let closed = if is_healthy { checkpoints.close(core.state()) } else { Ok(()) };
            drop(data_dir);
            closed
        });
        let closed = closed.await.map_err(|error| error.to_string())?;
        ended.and(closed.map_err(|error| format!("cannot write the final checkpoint: {error}")))
    }

    fn on_event(&mut self, event: Event) {
        if let Event::Request { incoming, .. } = &event
            && let Request::Produce(request) = &incoming.request
        {
            let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            let batches = partitions.filter_map(|partition| partition.records.as_ref());
            self.space.received(batches.map(|batch| batch.len() as u64).sum());
            if self.space.is_due() {
                self.measure_space();
            }
        }
        self.last_request_id += 1;
        let id = RequestId(self.last_request_id);
        let (input, reply) = match event {
            Event::Request { incoming, reply } => {
                (Input::Request(Box::new(ClientRequest { id, ..*incoming })), reply)
            }
            Event::DelayedFetch { incoming, reply } => {
                (Input::DelayedFetch(Box::new(ClientRequest { id, ..*incoming })), reply)
            }
            Event::Barrier { reply } => (Input::Barrier(id), reply),
        };
        self.replies.insert(id, reply);
        self.core.handle(now(self.origin), input);
    }

    /// Executes the effects of the core and the replica until neither produces more.
    fn execute_effects(&mut self) -> io::Result<()> {
        quorumkv_driver::run(self)?;
        self.report_brokers();
        self.publish_catalog(false);
        let awaits_space = self.host.driver.awaits_space();
        if self.space.is_due() || (awaits_space && !self.host.replica().is_disk_full()) {
            self.measure_space();
        }
        // The segments may hold a part of the entry that waits, which a checkpoint must not list.
        let covered = if awaits_space {
            self.checkpoints.collect()
        } else {
            self.checkpoints.advance(self.core.state())
        };
        if let Some(covered) = covered? {
            let base = self.log.trim(covered, None, None);
            self.host.handle(replica::Input::Trimmed(base));
        }
        Ok(())
    }

    /// Publishes the view if it has changed.
    fn publish_view(&self) {
        let me = self.core.me().id;
        let pages = self.brokers.as_ref().map(|brokers| {
            let registered = brokers.borrow();
            registered.values().filter(|other| other.id != me).filter_map(Registration::page).collect()
        });
        let status = self.host.replica().status();
        let hears_leader =
            status.leader.is_some() && self.host.now().since(status.leader_heard) <= LEADER_SILENCE;
        let is_ready = hears_leader
            && !self.is_forming()
            && !self.host.driver.is_joining()
            && !status.restoring
            && status.stall.is_none()
            && self.pod.as_ref().and_then(Pod::unreadiness).is_none();
        self.pulse.beat();
        let view = View {
            is_disk_full: self.core.is_disk_full() || self.host.replica().is_disk_full(),
            stall: status.stall,
            pulse: self.pulse.clone(),
            ..View::of(&self.core, pages.unwrap_or_default(), is_ready)
        };
        self.view.send_if_modified(|known| {
            let is_new = **known != view;
            if is_new {
                *known = Arc::new(view);
            }
            is_new
        });
    }

    /// Applies retention.
    fn apply_retention(&mut self) {
        let now = now(self.origin);
        let expired = self.store.expired(self.core.state(), now.wall_ms);
        self.core.handle(now, Input::Expired(expired));
    }

    fn measure_space(&mut self) {
        let free = wal::FreeSpace::of(self.data_dir.path()).map(wal::FreeSpace::usable_bytes);
        let is_full =
            self.space.is_full(free.unwrap_or(u64::MAX), self.host.replica().load().log_bytes as u64);
        // A quota shows only in a failed write.
        let is_full = is_full || self.host.driver.awaits_space() || self.log.is_blocked();
        match (self.host.replica().is_disk_full(), is_full) {
            (false, true) => tracing::warn!(
                "the disk is nearly full: records are refused unless a quorum of other brokers has space"
            ),
            (true, false) => tracing::info!("the disk has free space again"),
            _ => {}
        }
        self.host.handle(replica::Input::DiskFull(is_full));
        self.report_space();
    }

    /// Tells the core whether to refuse records.
    fn report_space(&mut self) {
        let refuses = self.host.replica().refuses_growth();
        match (self.core.is_disk_full(), refuses) {
            (false, false) | (true, true) => return,
            _ if !self.core.leads() => {}
            (false, true) => tracing::warn!("no quorum of brokers has disk space: records are refused"),
            (true, false) => tracing::info!("a quorum of brokers has disk space: records are accepted"),
        }
        self.core.handle(now(self.origin), Input::DiskFull(refuses));
    }
}

/// Log bytes retained for lagging followers.
const RETAINED_LOG_BYTES: u64 = 256 << 20;

fn now(origin: Instant) -> Now {
    Now { monotonic_ms: u64::try_from(origin.elapsed().as_millis()).unwrap_or(u64::MAX), wall_ms: now_ms() }
}
