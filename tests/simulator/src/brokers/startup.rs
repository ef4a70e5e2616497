//! How brokers start and stop during a disaster: the IO around the real `Registry`, `Standing` and
//! `Enrolment`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use quorumkv_broker::core::log::Change;
use quorumkv_broker::core::state::State;
use quorumkv_broker::server::enrolment::{Duties, Enrolment, PeerEvent};
use quorumkv_broker::server::records::Records;
use quorumkv_broker::server::registry::{
    Bootstrap, Findings, Host, REFRESH_INTERVAL, Registration, Registry, Report, SESSION_TIMEOUT,
};
use quorumkv_broker::server::standing::{Remedy, Standing};
use quorumkv_broker::storage::data_dir::Rescue;
use quorumkv_protocol::peer::PeerEnvelope;
use quorumkv_protocol::{ClusterId, EntryId, NodeId, membership};
use quorumkv_replica::Timestamp;
use tokio::sync::watch;

use super::servers::{Process, broker};
use super::world::{Event, World, address, number};
use super::zookeeper::{Session, ZooKeeper, finish, suspend};
use crate::cluster::Cluster;
use crate::network::Pair;

/// How often a broker looks at the findings of its registry task, in microseconds.
const FOLLOW_INTERVAL: u64 = 50_000;

/// How often a task tries to reach a ZooKeeper that is down, in microseconds.
const RECONNECT_INTERVAL: u64 = 100_000;

/// The registry, and the flags and processes of the brokers that use it.
#[derive(Default)]
pub(super) struct Site {
    pub(super) zookeeper: Rc<ZooKeeper>,
    /// The `--cluster-size` of the brokers that start from now on.
    pub(super) size: usize,
    /// The peer addresses of the brokers that have moved, by broker id.
    pub(super) moved: BTreeMap<u8, String>,
    attempts: BTreeMap<NodeId, Attempt>,
}

/// What a data directory has beside its log and its checkpoint.
#[derive(Clone, Default)]
pub(super) struct Identity {
    pub(super) first: Option<Bootstrap>,
    pub(super) rescue: Option<Rescue>,
    /// The start counter.
    pub(super) starts: u64,
}

/// A broker's attempt to start, which lasts for as long as the broker runs.
struct Attempt {
    session: u64,
    began: u64,
    task: Pin<Box<dyn Future<Output = ()>>>,
    shared: Rc<Shared>,
    standing: watch::Receiver<Standing>,
    voters: watch::Receiver<Vec<NodeId>>,
    brokers: watch::Receiver<BTreeMap<i32, Registration>>,
    first: watch::Receiver<Option<Bootstrap>>,
    report: watch::Sender<Report>,
    /// Present once the replica runs.
    enrolment: Option<Enrolment>,
    /// The registered addresses, as the links know them.
    located: BTreeMap<NodeId, String>,
    /// Whether it accepts clients.
    is_ready: bool,
}

/// The state that a registry task shares with the world.
#[derive(Default)]
struct Shared {
    starts: Cell<u64>,
    /// Whether the task waits for its next refresh.
    is_idle: Cell<bool>,
    is_stopping: Cell<bool>,
}

struct Machine {
    shared: Rc<Shared>,
    zookeeper: Rc<ZooKeeper>,
    /// An attempt founds at most one cluster.
    cluster: ClusterId,
}

impl Host for Machine {
    fn starts(&self) -> u64 {
        self.shared.starts.get()
    }

    async fn write_starts(&self, count: u64) -> io::Result<()> {
        suspend().await;
        self.shared.starts.set(count);
        Ok(())
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.zookeeper.now.get())
    }

    fn has_outlived_sessions(&self) -> bool {
        true
    }

    fn new_cluster(&self) -> ClusterId {
        self.cluster
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

async fn keep_registered(mut registry: Registry<Machine>, session: Session) {
    let (records, shared) = (Records { session: &session, root: "" }, Rc::clone(&registry.host.shared));
    while !shared.is_stopping.get() {
        // The broker id may still be registered for a killed broker at another address.
        let _ = registry.refresh(&records).await;
        shared.is_idle.set(true);
        suspend().await;
    }
    registry.count_stop(&records).await.expect("the model refuses nothing");
}

impl Site {
    pub(super) fn address(&self, number: u8) -> String {
        self.moved.get(&number).cloned().unwrap_or_else(|| address(number))
    }

    /// Whether the broker has a process, which may still wait for the registry.
    pub(super) fn runs(&self, id: NodeId) -> bool {
        self.attempts.contains_key(&id)
    }

    pub(super) fn is_ready(&self, id: NodeId) -> bool {
        self.attempts.get(&id).is_some_and(|attempt| attempt.is_ready)
    }

    /// The changes by which a leader admits the brokers that it has found; `None` before the disaster.
    pub(super) fn membership_changes(
        &self,
        id: NodeId,
        process: &Process,
    ) -> Option<Vec<membership::Change>> {
        let attempt = self.attempts.get(&id)?;
        let brokers = attempt.brokers.borrow();
        let found =
            brokers.values().filter_map(|it| it.node().map(|node| (number(node), it.peers.clone(), node)));
        let mut changes = process.core.membership_changes(id, found.collect());
        attempt.enrolment.as_ref()?.hold_promotions(&mut changes, &process.driver);
        Some(changes)
    }
}

impl World {
    /// Starts the process of a broker, which first asks the registry.
    pub(super) fn begin_attempt(&mut self, id: NodeId) {
        if self.site.runs(id) {
            return;
        }
        self.note(|| format!("{id} asks the registry"));
        let Identity { first: known, rescue, starts } = self.servers[&id].identity.clone();
        let mut me = Registration::new(&broker(number(id)), id, self.site.address(number(id)), None);
        me.began_empty = !self.has_entries(id);
        let (to_brokers, brokers) = watch::channel(BTreeMap::new());
        let (to_first, first) = watch::channel(None);
        let (to_standing, standing) = watch::channel(Standing::default());
        let (to_voters, voters) = watch::channel(Vec::new());
        let (report, reported) = watch::channel(Report::default());
        let shared = Rc::new(Shared { starts: starts.into(), ..Shared::default() });
        let (zookeeper, cluster) = (Rc::clone(&self.site.zookeeper), ClusterId::new(self.rng.u64(..)));
        let session = zookeeper.connect();
        let registry = Registry {
            host: Machine { shared: Rc::clone(&shared), zookeeper, cluster },
            size: self.site.size,
            me,
            node: id,
            known,
            replaces: rescue.and_then(|rescue| rescue.replaces).map(ClusterId::new),
            counted: None,
            findings: Findings {
                brokers: to_brokers,
                first: to_first,
                voters: to_voters,
                standing: to_standing,
            },
            report: reported,
        };
        self.schedule(0, Event::Registry(id, session.id));
        let attempt = Attempt {
            session: session.id,
            began: self.now,
            task: Box::pin(keep_registered(registry, session)),
            shared,
            standing,
            voters,
            brokers,
            first,
            report,
            enrolment: None,
            located: BTreeMap::new(),
            is_ready: false,
        };
        self.site.attempts.insert(id, attempt);
    }

    /// Lets a registry task make one operation.
    pub(super) fn poll_registry(&mut self, id: NodeId, session: u64) {
        let Site { zookeeper, attempts, .. } = &mut self.site;
        let Some(attempt) = attempts.get_mut(&id).filter(|attempt| attempt.session == session) else {
            return;
        };
        zookeeper.now.set(self.now);
        let delay = if self.now < zookeeper.down_until.get() {
            RECONNECT_INTERVAL
        } else {
            let polled = attempt.task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_pending(), "the task ends only when its broker stops");
            if attempt.shared.is_idle.take() { micros(REFRESH_INTERVAL) } else { self.rng.u64(100..10_000) }
        };
        let (starts, is_open) = (attempt.shared.starts.get(), attempt.enrolment.is_some());
        self.server(id).identity.starts = starts;
        self.schedule(delay, Event::Registry(id, session));
        if !is_open {
            self.join(id);
        }
    }

    /// Starts the replica once the broker knows its cluster, and has waited long enough for a verdict.
    fn join(&mut self, id: NodeId) {
        let (now, server) = (self.timestamp(), self.servers.get_mut(&id).expect("the broker exists"));
        let attempt = self.site.attempts.get_mut(&id).expect("the broker runs");
        let (standing, rescue) = (*attempt.standing.borrow(), server.identity.rescue);
        if server.identity.first.is_none() {
            let Some(first) = attempt.first.borrow().clone() else { return };
            server.storage.saved.iter_mut().for_each(|saved| saved.state = State::new(first.1.clone()));
            server.identity.first = Some(first);
        } else if self.now - attempt.began < micros(standing.patience(rescue.is_some())) {
            return;
        } else if standing.objection().is_some() {
            return self.act_on(id, standing);
        }
        let (standing, report) = (attempt.standing.clone(), attempt.report.clone());
        let size = rescue.map(|_| self.site.size);
        attempt.enrolment =
            Some(Enrolment::new(standing, attempt.voters.clone(), report, String::new(), size, now));
        self.open(id);
        self.schedule(0, Event::Follow(id, self.servers[&id].incarnation));
    }

    /// What the owner does at each heartbeat.
    pub(super) fn follow_registry(&mut self, id: NodeId, incarnation: u64) {
        self.expect_no_vote(id);
        let (now, server) = (self.timestamp(), self.servers.get_mut(&id).expect("the broker exists"));
        let Process { core, driver, .. } = server.process.as_mut().expect("the broker runs");
        let attempt = self.site.attempts.get_mut(&id).expect("the broker runs");
        let enrolment = attempt.enrolment.as_mut().expect("its replica runs");
        let followed = enrolment.follow(core, driver, &attempt.brokers.borrow(), now);
        enrolment.brief(driver, now);
        let Ok(Duties { located, ends_rescue }) = followed else {
            let standing = *attempt.standing.borrow();
            return self.act_on(id, standing);
        };
        if let Some(located) = located {
            attempt.located = located;
        }
        server.identity.rescue.take_if(|_| ends_rescue);
        let knows_leader =
            driver.leader().is_some_and(|it| driver.replica.configuration().member(it).is_some());
        attempt.is_ready |= (core.leads() || knows_leader) && !enrolment.is_forming();
        self.schedule(FOLLOW_INTERVAL, Event::Follow(id, incarnation));
    }

    /// Ends an attempt to which the registry has objected. A broker that was ready exits, and its supervisor
    /// restarts it, which has the same result.
    fn act_on(&mut self, id: NodeId, standing: Standing) {
        let remedy = standing.remedy(self.has_entries(id));
        self.note(|| format!("{id} is {standing:?}: {remedy:?}"));
        self.stop(id);
        match remedy {
            Remedy::Retry => {}
            Remedy::SetAside => return self.new_broker(number(id)),
            Remedy::ForgetCluster => {
                let identity = &mut self.server(id).identity;
                (identity.first, identity.rescue) = (None, None);
            }
            Remedy::Exit => return,
        }
        self.start(id);
    }

    /// Stops a broker by SIGTERM: it counts the stop and closes its session, if ZooKeeper answers.
    pub(super) fn stop(&mut self, id: NodeId) {
        if self.now >= self.site.zookeeper.down_until.get()
            && let Some(attempt) = self.site.attempts.remove(&id)
        {
            attempt.shared.is_stopping.set(true);
            finish(attempt.task);
            self.site.zookeeper.close(attempt.session);
            self.server(id).identity.starts = attempt.shared.starts.get();
        }
        self.crash(id);
    }

    /// Ends the registry task of a broker that is killed. It stays registered until its session expires.
    pub(super) fn abandon_attempt(&mut self, id: NodeId) {
        if let Some(attempt) = self.site.attempts.remove(&id) {
            self.schedule(micros(SESSION_TIMEOUT), Event::Expire(attempt.session));
        }
    }

    /// Returns a peer's message if it may reach the replica.
    pub(super) fn admit(
        &mut self,
        id: NodeId,
        from: NodeId,
        envelope: PeerEnvelope<Change>,
    ) -> Option<PeerEnvelope<Change>> {
        let Some(attempt) = self.site.attempts.get(&id) else { return Some(envelope) };
        let (now, event) = (self.timestamp(), PeerEvent::Message { from, envelope });
        let driver = &mut self.servers.get_mut(&id)?.process.as_mut()?.driver;
        let is_admitted = attempt.enrolment.as_ref()?.admits(&event, driver, now);
        match event {
            PeerEvent::Message { envelope, .. } if is_admitted => Some(envelope),
            _ => None,
        }
    }

    /// Whether a link reaches its peer. Links go to the members and the leader, try the configured and the
    /// registered address, and stay within one cluster.
    pub(super) fn finds(&self, (from, to): Pair) -> bool {
        let cluster = |id| self.servers[&id].identity.first.as_ref().map(|(cluster, _)| *cluster);
        let Some(process) = &self.servers[&from].process else { return false };
        let (replica, address) = (&process.driver.replica, self.site.address(number(to)));
        let member =
            replica.configuration().member(to).or_else(|| replica.committed_configuration().member(to));
        let is_located = self.site.attempts[&from].located.get(&to) == Some(&address);
        cluster(from) == cluster(to)
            && match member {
                Some(member) => member.address == address || is_located,
                None => process.driver.leader() == Some(to) && is_located,
            }
    }

    fn has_entries(&self, id: NodeId) -> bool {
        let storage = &self.servers[&id].storage;
        storage.saved[1].state.applied != EntryId::ZERO || storage.disk.synced.last() != EntryId::ZERO
    }
}
