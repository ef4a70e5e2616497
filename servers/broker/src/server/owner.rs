//! The task that owns the core, the replica, the log and the records.

mod cleaner;
mod cluster;
mod space;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use quorumkv_node::log::LogOptions;
use quorumkv_node::member::CHANGE;
use quorumkv_node::{AddressBook, LogWriter, Member, PeerEvent, Peers, Routes, Tasks};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, EntryId};
use quorumkv_replica::{self as replica, LogRecord, PersistId, footprint};
use quorumkv_wal as wal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::space::Space;
use super::StartError;
use super::discovery::Others;
use super::peers::PeerListener;
use super::tasks::Done;
use crate::console::view::View;
use crate::core::log::Change;
use crate::core::state::State;
use crate::core::{Answer, Asked, Broker, Core, Input, Now, RequestId, Settings};
use crate::server::registry::Registered;
use crate::storage::Store;
use crate::storage::checkpoint::{Checkpoint, Checkpoints};
use crate::storage::data_dir::{First, Home};
use crate::storage::transfer;
use crate::wire::Request;

/// How often waiting fetches and groups are looked at.
const TICK: Duration = Duration::from_millis(10);

/// How often the replica is told the time.
const HEARTBEAT: Duration = Duration::from_millis(50);

/// How often old records are looked for, and the room on the disk.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the leader looks for brokers that are to be members.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(1);

/// How often it is looked whether people have to see something new.
const VIEW_INTERVAL: Duration = Duration::from_millis(200);

/// A broker that has not heard its leader for this long is not ready.
const LEADER_SILENCE: Duration = Duration::from_secs(2);

/// Events that are handled before the log gets what they come to.
const MAX_EVENTS_PER_TURN: usize = 1_024;

/// Messages of other brokers that wait.
const QUEUED_MESSAGES: usize = 1 << 14;

/// A message of a connection to the owner.
#[derive(Debug)]
pub(super) enum Event {
    /// A client wants something.
    Asked { asked: Box<Asked>, reply: oneshot::Sender<Answer> },
    /// A fetch has found too little.
    Unfilled { asked: Box<Asked>, reply: oneshot::Sender<Answer> },
}

/// See the module.
pub(super) struct Owner {
    core: Core,
    member: Member<Change>,
    log: LogWriter<Change>,
    store: Arc<Store>,
    checkpoints: Checkpoints,
    space: Space,
    durable: watch::Receiver<PersistId>,
    persisted: PersistId,
    replies: HashMap<RequestId, oneshot::Sender<Answer>>,
    asked: u64,
    origin: Instant,
    failure: Arc<watch::Sender<Option<String>>>,
    home: Home,
    peers: mpsc::Receiver<PeerEvent<Change>>,
    done: (mpsc::Sender<Done>, mpsc::Receiver<Done>),
    /// The brokers that are registered; `None` if this one is alone.
    brokers: Option<watch::Receiver<BTreeMap<i32, Registered>>>,
    /// The brokers and their leader, as the core was last told.
    told: (Vec<Broker>, Option<i32>),
    /// Whether this broker has caught up with a leader since its start or its last restore.
    has_caught_up: bool,
    /// Whether it is a full member.
    votes: bool,
    /// For people.
    view: watch::Sender<Arc<View>>,
}

impl Owner {
    /// Opens log and records. Blocks.
    pub(super) fn open(
        home: Home,
        settings: Settings,
        others: Option<Others>,
        failure: watch::Sender<Option<String>>,
        closing: CancellationToken,
        view: watch::Sender<Arc<View>>,
    ) -> Result<(Self, Arc<Store>), StartError> {
        let failed = |problem: io::Error| StartError::Records(problem);
        transfer::adopt(home.path()).map_err(failed)?;
        let found = Checkpoint::read(home.path()).map_err(failed)?;
        let first = home.identity.first.as_ref().map_or(Configuration::UNKNOWN, First::configuration);
        let Checkpoint { state, files } =
            found.unwrap_or_else(|| Checkpoint { state: State::first(first), files: Vec::new() });
        let store = Arc::new(Store::open(&home.records(), &state, files).map_err(failed)?);
        if let Some(suspect) = others.is_none().then(|| store.take_suspects().pop()).flatten() {
            let problem = format!(
                "{} is missing or too short, and no other broker has a copy",
                suspect.path().display()
            );
            return Err(failed(io::Error::new(io::ErrorKind::InvalidData, problem)));
        }
        let failure = Arc::new(failure);
        let (to_durable, durable) = watch::channel(PersistId::default());
        let (on_failure, routes) = (Arc::clone(&failure), Arc::new(Routes::default()));
        let options = LogOptions {
            must_exist: home.has_log(),
            files: wal::Options::default(),
            retain_bytes: if others.is_some() { RETAINED } else { 0 },
            known_durable: 0,
        };
        let (log, recovered) = LogWriter::open(
            &home.log(),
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
        home.log_exists().map_err(StartError::Home)?;
        tracing::info!(topics = state.topics.len(), after = recovered.unapplied.len(), "opened the records");
        let (to_owner, peers) = mpsc::channel(QUEUED_MESSAGES);
        let links = Peers {
            me: home.node(),
            routes,
            address_book: Arc::new(AddressBook::new()),
            events: to_owner,
            tasks: Tasks::default(),
        };
        let cluster = ClusterId::new(home.identity.first.as_ref().map_or(0, |first| first.cluster));
        let brokers = others.map(|Others { brokers, listener, stopping }| {
            let listening = PeerListener { cluster, peers: links.clone(), stopping };
            links.tasks.spawn(listening.run(listener));
            brokers
        });
        let members = Arc::new(Mutex::new(state.members.clone()));
        let member = {
            // Links to others are opened on the runtime.
            let _entered = tokio::runtime::Handle::current().enter();
            Member::new(&recovered, members, cluster, links, closing)
        };
        let checkpoints = Checkpoints::new(home.path().to_owned(), Arc::clone(&store), state.applied);
        let origin = Instant::now();
        let core = Core::new(state, settings, now(origin));
        let owner = Self {
            core,
            member,
            log,
            store: Arc::clone(&store),
            checkpoints,
            space: Space::default(),
            durable,
            persisted: PersistId::default(),
            replies: HashMap::new(),
            asked: 0,
            origin,
            failure,
            home,
            peers,
            done: mpsc::channel(MAX_EVENTS_PER_TURN),
            brokers,
            told: (Vec::new(), None),
            has_caught_up: false,
            votes: false,
            view,
        };
        Ok((owner, store))
    }

    /// Runs until it is told to close, or until something cannot be written. `ready` is told when there is a
    /// leader.
    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Event>,
        ready: oneshot::Sender<()>,
        closing: CancellationToken,
    ) -> Result<(), String> {
        let ticker = |period| {
            let mut ticker = interval(period);
            ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticker
        };
        let (mut tick, mut heartbeat) = (ticker(TICK), ticker(HEARTBEAT));
        let (mut care, mut arrange, mut look) =
            (ticker(MAINTENANCE_INTERVAL), ticker(MEMBERSHIP_INTERVAL), ticker(VIEW_INTERVAL));
        let mut ready = Some(ready);
        let (mut events, mut messages, mut done) = (Vec::new(), Vec::new(), Vec::new());
        let mut failure = self.failure.subscribe();
        let cleaning = CancellationToken::new();
        let cleaner = tokio::spawn(cleaner::run(Arc::clone(&self.store), cleaning.clone()));
        let ended = loop {
            self.log.push();
            let keeps_up = self.log.keeps_up() && self.member.replica.has_capacity();
            tokio::select! {
                changed = self.durable.changed() => {
                    if changed.is_err() {
                        break Err("the log has ended".to_owned());
                    }
                }
                _ = self.peers.recv_many(&mut messages, MAX_EVENTS_PER_TURN) => {}
                _ = self.done.1.recv_many(&mut done, MAX_EVENTS_PER_TURN) => {}
                _ = inbox.recv_many(&mut events, MAX_EVENTS_PER_TURN), if keeps_up && !inbox.is_closed() => {}
                _ = tick.tick() => self.core.handle(now(self.origin), Input::Tick),
                _ = heartbeat.tick() => {
                    self.member.handle(replica::Input::Tick);
                    self.report_progress();
                }
                _ = care.tick() => self.care(),
                _ = arrange.tick() => self.arrange(),
                _ = look.tick(), if self.view.receiver_count() > 0 => self.look(),
                () = closing.cancelled() => break Ok(()),
                failed = failure.wait_for(Option::is_some) => {
                    break Err(failed.map(|reason| reason.clone().unwrap_or_default()).unwrap_or_default());
                }
            }
            let last = *self.durable.borrow_and_update();
            if last > self.persisted {
                self.persisted = last;
                self.member.handle(replica::Input::Persisted(last));
            }
            messages.drain(..).for_each(|message| self.member.on_peer(message));
            if self.core.awaits_followers() {
                self.report_progress();
            }
            let worked = done.drain(..).try_for_each(|done| self.on_done(done));
            events.drain(..).for_each(|event| self.take_in(event));
            if let Err(error) = worked.and_then(|()| self.carry_out()) {
                break Err(format!("records cannot be written: {error}"));
            }
            if (self.core.leads() || self.member.leader().is_some())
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
        let Self { core, log, checkpoints, failure, home, .. } = self;
        if let Err(reason) = &ended {
            failure.send_replace(Some(reason.clone()));
        }
        let is_well = ended.is_ok();
        let closed = tokio::task::spawn_blocking(move || {
            log.close();
            // After a failure nothing is certain of the files. The log has it all.
            let closed = if is_well { checkpoints.close(core.state()) } else { Ok(()) };
            drop(home);
            closed
        });
        let closed = closed.await.map_err(|error| error.to_string())?;
        ended.and(closed.map_err(|error| format!("the last checkpoint cannot be made: {error}")))
    }

    fn take_in(&mut self, event: Event) {
        if let Event::Asked { asked, .. } = &event
            && let Request::Produce(request) = &asked.request
        {
            let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            let batches = partitions.filter_map(|partition| partition.records.as_ref());
            self.space.received(batches.map(|batch| batch.len() as u64).sum());
            if self.space.is_due() {
                self.measure_space();
            }
        }
        self.asked += 1;
        let id = RequestId(self.asked);
        let (input, reply) = match event {
            Event::Asked { asked, reply } => (Input::Asked(Box::new(Asked { id, ..*asked })), reply),
            Event::Unfilled { asked, reply } => (Input::Unfilled(Box::new(Asked { id, ..*asked })), reply),
        };
        self.replies.insert(id, reply);
        self.core.handle(now(self.origin), input);
    }

    /// Carries out what core and replica want, until there is nothing more.
    fn carry_out(&mut self) -> io::Result<()> {
        loop {
            let effects = self.core.flush();
            for (id, answer) in effects.answers {
                if let Some(reply) = self.replies.remove(&id) {
                    // The client may be gone.
                    let _ = reply.send(answer);
                }
            }
            self.have_made(effects.missing);
            self.member.propose(effects.log);
            if let Some(number) = effects.settle {
                self.member.sync(number);
            }
            let effects = self.member.flush();
            self.member.peers.routes.send_all(effects.sends);
            let bytes: usize = effects.log.iter().map(bytes_of).sum();
            self.space.logged(bytes as u64);
            if effects.persist.is_some() {
                self.checkpoints.logged(bytes as u64);
                self.log.submit(&effects.log, effects.persist, effects.when_durable);
            }
            let mut is_told = !effects.apply.is_empty();
            for entry in effects.apply {
                self.apply(entry)?;
            }
            for (token, reply) in effects.replies {
                if token == CHANGE {
                    tracing::debug!(?reply, "the change of the members was answered");
                } else {
                    let is_certain = matches!(reply, replica::Reply::Ready);
                    self.core.handle(now(self.origin), Input::Settled(token.0, is_certain));
                    is_told = true;
                }
            }
            effects.tasks.into_iter().for_each(|task| self.start(task));
            for notice in effects.notices {
                is_told |= self.on_notice(&notice);
            }
            if !is_told {
                break;
            }
        }
        self.tell_of_brokers();
        if self.space.is_due() {
            self.measure_space();
        }
        if let Some(covered) = self.checkpoints.go_on(self.core.state())? {
            let base = self.log.trim(covered, None, None);
            self.member.handle(replica::Input::Trimmed(base));
        }
        Ok(())
    }

    /// The records are stored first, since a client that hears of them may read them at once.
    fn apply(&mut self, entry: Arc<Entry<Change>>) -> io::Result<()> {
        if let Body::Write(change) = &*entry.body {
            self.store.apply(change, self.core.state())?;
        }
        let version = entry.id.version;
        self.core.handle(now(self.origin), Input::Committed(vec![entry]));
        self.member.set_members(&self.core.state().members);
        self.member.handle(replica::Input::Applied(version));
        Ok(())
    }

    /// Shows people what has changed.
    fn look(&self) {
        let me = self.core.me().id;
        let others = self.brokers.as_ref().map(|brokers| {
            let registered = brokers.borrow();
            registered.values().filter(|other| other.id != me).filter_map(Registered::page).collect()
        });
        let status = self.member.replica.status();
        let hears_leader =
            status.leader.is_some() && self.member.now().since(status.leader_heard) <= LEADER_SILENCE;
        let view = View::of(&self.core, others.unwrap_or_default(), hears_leader && !status.restoring);
        self.view.send_if_modified(|known| {
            let is_new = **known != view;
            if is_new {
                *known = Arc::new(view);
            }
            is_new
        });
    }

    /// Removes old records, and looks whether the disk has room.
    fn care(&mut self) {
        self.measure_space();
        self.allow_rewrites();
        let now = now(self.origin);
        let expired = self.store.expired(self.core.state(), now.wall_ms);
        self.core.handle(now, Input::Expired(expired));
    }

    fn measure_space(&mut self) {
        let free = wal::FreeSpace::of(self.home.path()).map(wal::FreeSpace::usable_bytes);
        let is_full =
            self.space.is_full(free.unwrap_or(u64::MAX), self.member.replica.load().log_bytes as u64);
        // The leader refuses records when the disk of any voter is nearly full.
        self.member.handle(replica::Input::DiskFull(is_full));
        let refuses = self.member.replica.is_disk_full();
        match (self.core.is_disk_full(), refuses) {
            (false, true) if is_full => tracing::warn!("the disk is nearly full: records are refused"),
            (false, true) => tracing::warn!("the disk of another broker is nearly full: records are refused"),
            (true, false) => tracing::info!("no disk is known to be nearly full any more"),
            _ => {}
        }
        self.core.handle(now(self.origin), Input::DiskFull(refuses));
    }
}

/// The bytes of the log that are kept for brokers that lag.
const RETAINED: u64 = 256 << 20;

fn bytes_of(record: &LogRecord<Change>) -> usize {
    match record {
        LogRecord::Entry(entry) => footprint(entry),
        LogRecord::Promise(_) | LogRecord::Base(EntryId { .. }) => 0,
    }
}

fn now(origin: Instant) -> Now {
    let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Now {
        monotonic_ms: u64::try_from(origin.elapsed().as_millis()).unwrap_or(u64::MAX),
        wall_ms: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX),
    }
}
