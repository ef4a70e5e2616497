//! The owner of the replica: the only task that touches it.

mod damage;
mod damage_reports;
mod dispatch;
mod effects;
mod lending;
mod long_steps;
mod members;
mod repair;
mod report;
mod scaling;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kvd_machine::Keyed;
use quorumkv_links::Links;
use quorumkv_protocol::history::{ClusterSettings, LARGE_ENTRIES};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::{ClusterId, EntryId};
use quorumkv_replica::{Input, Intake, Replica, Timestamp};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

pub(super) use self::damage_reports::DamageReports;
pub(super) use self::lending::Lending;
pub(super) use self::long_steps::LongSteps;
pub(super) use self::repair::Repair;
use super::election::{Election, ElectionAction};
use super::errands;
use super::inbox::{BATCH, Inbox};
use super::maintenance::Maintenance;
use super::mirror::Mirror;
use super::pending::Pending;
use super::rollback_detection::StartCounter;
use super::succession::Succession;
use super::takeover::Stopwatch;
use crate::apply::{Applier, LogWriter, SnapshotServer, StateHandle};
use crate::cold_reads::Prefetcher;
use crate::fatal::die;
use crate::shared::{Done, Event, Node};

/// The interval of the replica's ticks.
const TICK_INTERVAL: Duration = Duration::from_millis(10);

/// The time budget for handling events before their effects are executed. Other nodes wait for those effects,
/// above all for heartbeats.
const TURN_TIME: Duration = Duration::from_millis(10);

/// How long a stopping node waits for its requests to be answered.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The processor time of this thread. A turn has no `await`, so it stays on one thread.
fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Owns the replica, and everything that executes its effects.
pub(super) struct Owner {
    pub(super) node: Arc<Node>,
    pub(super) replica: Replica<Keyed<StateHandle>>,
    pub(super) log: LogWriter,
    pub(super) applier: Applier,
    pub(super) snapshots: SnapshotServer,
    pub(super) pending: Pending,
    pub(super) prefetcher: Prefetcher,
    pub(super) election: Election,
    pub(super) takeover: Stopwatch,
    /// Set if the node runs in etcd's data directory.
    pub(super) succession: Option<Arc<Succession>>,
    pub(super) cluster: ClusterId,
    pub(super) links: Links<Event>,
    pub(super) long_steps: LongSteps,
    /// Members that this node knows of while its own log names none. It must reach them to be restored.
    pub(super) known_members: Vec<Member>,
    pub(super) mirror: Mirror,
    pub(super) done: mpsc::UnboundedSender<Done>,
    /// The origin of timestamps.
    pub(super) origin: Instant,
    /// The time of the replica's last input.
    pub(super) last_input: Timestamp,
    /// When the members were last compared with the StatefulSet.
    pub(super) scaled: Instant,
    pub(super) inbox: Inbox,
    /// The progress through [`Sources::events`].
    pub(super) intake: Intake,
    pub(super) maintenance: Maintenance,
    /// The cluster's settings, as they were last reported.
    pub(super) settings: ClusterSettings,
    pub(super) damage: DamageReports,
    pub(super) repair: Repair,
    pub(super) lending: Lending,
    /// The configuration that removed this node.
    pub(super) removed: Option<EntryId>,
    /// Increments the start counter when the node stops; `None` without a data directory.
    pub(super) counter: Option<StartCounter>,
    /// Cancelled if this node does not know all of its promises. It must then send nothing more.
    pub(super) outdated_signal: CancellationToken,
}

/// What the owner returns when it has stopped.
pub(super) struct Stopped {
    pub(super) log: LogWriter,
    pub(super) applier: Applier,
    /// Set if the node was removed from the cluster.
    pub(super) removed: Option<EntryId>,
}

/// The queues of events.
pub(super) struct Sources {
    /// Messages from peers. They are exempt from backpressure, or the peers would suspect this node.
    pub(super) peers: mpsc::Receiver<Event>,
    /// Client requests. They are subject to backpressure while the log is behind.
    pub(super) events: mpsc::Receiver<Event>,
    pub(super) done: mpsc::UnboundedReceiver<Done>,
    pub(super) election: mpsc::Receiver<kvd_election::ElectionEvent>,
}

impl Owner {
    /// Runs until the node is stopped or removed, and has drained its requests.
    pub(super) async fn run(mut self, mut sources: Sources) -> Stopped {
        self.reconfigured();
        let mut tick = interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut finished = Vec::with_capacity(BATCH);
        let stopping = self.node.stopping.clone();
        let mut drain_until: Option<Instant> = None;
        loop {
            tokio::select! {
                count = sources.done.recv_many(&mut finished, BATCH) => {
                    assert!(count > 0, "the owner itself holds a sender");
                }
                event = sources.peers.recv(), if self.inbox.is_empty() => {
                    self.take(event.expect("the node itself holds a sender"), &mut sources);
                }
                event = sources.events.recv(), if self.inbox.is_empty() && self.log.keeps_up() => {
                    self.intake.taken(1);
                    self.take(event.expect("the node itself holds a sender"), &mut sources);
                }
                () = std::future::ready(()), if !self.inbox.is_empty() => {}
                event = sources.election.recv() => match event {
                    Some(event) => self.on_election(event),
                    None if drain_until.is_some() => break,
                    None => die("the coordination task has exited"),
                },
                _ = tick.tick() => {
                    self.intake.mark(self.now(), sources.events.len());
                    self.tick();
                }
                () = stopping.cancelled(), if drain_until.is_none() => {
                    drain_until = Some(Instant::now() + STOP_TIMEOUT);
                    tracing::info!("stopping: leaving the election and draining in-flight requests");
                    // This node keeps serving until another one leads, so no client waits for the counter.
                    let (counter, coordinator) = (self.counter.take(), self.election.coordinator().clone());
                    self.node.tasks.spawn(async move {
                        if let Some(counter) = counter {
                            counter.advance().await;
                        }
                        errands::withdraw(coordinator).await;
                    });
                }
            }
            if self.outdated_signal.is_cancelled() {
                return self.stopped();
            }
            let started = thread_time();
            self.handle_events(finished.drain(..), &mut sources.done);
            if self.inbox.is_empty()
                && let Some(until) = self.intake.pass()
            {
                self.step_replica(Input::RequestsTaken(until));
            }
            self.execute_effects();
            self.node.metrics.owner_ran(thread_time().saturating_sub(started));
            if drain_until.is_some_and(|until| until <= Instant::now()) {
                break;
            }
        }
        let unanswered = |owner: &Self| {
            !owner.pending.is_empty() || !owner.prefetcher.is_empty() || !owner.node.forwarded.is_empty()
        };
        while unanswered(&self) && drain_until.is_some_and(|until| until > Instant::now()) {
            self.finish(&mut sources).await;
        }
        self.stopped()
    }

    fn stopped(self) -> Stopped {
        Stopped { log: self.log, applier: self.applier, removed: self.removed }
    }

    /// One iteration after the node has left the election: completes the work in flight.
    async fn finish(&mut self, sources: &mut Sources) {
        tokio::select! {
            done = sources.done.recv() => self.handle_events(done, &mut sources.done),
            event = sources.peers.recv() => {
                self.take(event.expect("the node itself holds a sender"), sources);
            }
            event = sources.events.recv() => {
                self.take(event.expect("the node itself holds a sender"), sources);
            }
            () = tokio::time::sleep(TICK_INTERVAL) => self.tick(),
        }
        while !self.inbox.is_empty() {
            self.handle_events(None, &mut sources.done);
        }
        self.execute_effects();
    }

    /// Takes an event, and all others that are queued by now.
    fn take(&mut self, event: Event, sources: &mut Sources) {
        self.inbox.add(event);
        self.inbox.add_all(&mut sources.peers);
        if self.log.keeps_up() {
            self.intake.taken(self.inbox.add_all(&mut sources.events));
        }
    }

    /// Handles the finished tasks, including all that are in `done` by now, and then events, for one turn.
    ///
    /// This order makes reads linearizable. A vote leaves as soon as it is durable. So an event may follow a
    /// write that was acknowledged with this node's vote, and has to find that write durable here.
    fn handle_events(
        &mut self,
        finished: impl IntoIterator<Item = Done>,
        done: &mut mpsc::UnboundedReceiver<Done>,
    ) {
        for finished in finished {
            self.on_done(finished);
        }
        while let Ok(finished) = done.try_recv() {
            self.on_done(finished);
        }
        let Some(first) = self.inbox.next() else { return };
        self.on_event(first);
        let until = self.last_input + TURN_TIME;
        while self.last_input < until
            && let Some(event) = self.inbox.next()
        {
            self.on_event(event);
        }
    }

    fn now(&self) -> Timestamp {
        self.timestamp(Instant::now())
    }

    fn timestamp(&self, instant: Instant) -> Timestamp {
        let micros = instant.saturating_duration_since(self.origin).as_micros();
        Timestamp::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    pub(super) fn step_replica(&mut self, input: Input) {
        if matches!(&input, Input::Write { request, .. } if request.request.command.protocol() == LARGE_ENTRIES)
        {
            self.expect_long_step();
        }
        self.last_input = self.now();
        self.replica.handle(self.last_input, input);
    }

    fn tick(&mut self) {
        // The log's queue is normally refilled when records become durable, but a lone barrier causes no such
        // event.
        self.log.push();
        self.step_replica(Input::Dialing(self.node.topology.dialing_leader()));
        self.step_replica(Input::Loading(self.prefetcher.progress()));
        self.step_replica(Input::Tick);
        self.tick_keepalives();
        let action = self.election.tick(&self.replica.status(), self.now());
        self.apply_election_action(action);
        self.pending.redirect_reads_if_cut_off();
        self.report_settings();
        if let Some(at) = self.replica.confirmed_at() {
            self.node.freshness.confirm_state(self.origin + at.since(Timestamp::ZERO));
        }
        self.follow_stateful_set();
        self.promote_intended_voter();
        self.tick_repair();
        self.maintenance.tick(&self.replica.status(), &mut self.log, &self.applier);
    }

    fn apply_election_action(&mut self, action: Option<ElectionAction>) {
        match action {
            Some(ElectionAction::Lead(counter)) => self.step_replica(Input::Elected { counter }),
            Some(ElectionAction::StepDown) => self.step_replica(Input::StepDown),
            None => {}
        }
    }
}
