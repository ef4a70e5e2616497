//! The shell around each replica. It executes effects and guarantees only the ordering that they require.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;

use kvd_machine::Keyed;
use quorumkv_mutants::mutant;
use quorumkv_protocol::history::TRANSACTIONS;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::peer::SnapshotChunk;
use quorumkv_protocol::{EntryId, LogIndex, NodeId};
use quorumkv_replica::{
    DigestTask, Effects, Input, LogRecord, Notice, PersistId, Recovered, Replica, StepDownReason,
};

use crate::kvd::applications::{Backlog, Hub};
use crate::kvd::clock::Clock;
use crate::kvd::journal::Journal;
use crate::kvd::world::{Event, World};
use crate::model::disk::Disk;
use crate::model::render;
use crate::model::store::{ReadAhead, Shared, Snapshot, Staged, Store};
use crate::requests::Requests;

/// One node: what survives its crashes, and its process while it runs.
pub(crate) struct Node {
    /// The model of the content that its log must have.
    pub(crate) disk: Disk,
    /// The real log.
    pub(crate) journal: Journal,
    /// The state as it was last saved.
    pub(crate) saved: Store,
    pub(crate) process: Option<Process>,
    /// Number of starts.
    incarnation: u64,
    /// Whether its disk is lost. The invariants still inspect it, but the node never restarts.
    pub(crate) gone: bool,
    pub(crate) clock: Clock,
    /// Whether its disk is slow for a while.
    pub(crate) slow: bool,
    /// The durable marker of a damaged state.
    pub(crate) damaged: bool,
    /// The highest protocol version of its release.
    pub(crate) protocol: u16,
    /// Until when its process is suspended.
    pub(crate) paused_until: u64,
    /// No further sync completes before this time.
    pub(crate) last_sync: u64,
}

/// A running node.
pub(crate) struct Process {
    pub(crate) replica: Replica<Keyed<Shared>>,
    pub(crate) store: Rc<RefCell<Store>>,
    inbox: Vec<Input>,
    pub(crate) backlog: Backlog,
    /// Log bytes recovered at startup, held in memory until applied.
    pub(crate) recovered_bytes: usize,
    /// Whether its state was marked as damaged at the start of its last step.
    knew_damage: bool,
    /// Whether a snapshot has replaced a corrupt state, and the replica has not been told yet.
    pub(crate) replaced_corrupt: bool,
    /// The index of its last active configuration.
    configured: LogIndex,
    /// The configurations active during its last step, oldest first.
    pub(crate) counted: Vec<Configuration>,
    /// Pending state operations, executed in order.
    pub(crate) jobs: VecDeque<Job>,
    /// When the last completion is reported to the replica, to keep reports in order.
    pub(crate) reported: u64,
    /// The digest to compute when the state reaches its index.
    pub(crate) digest: Option<DigestTask>,
    pub(crate) staged: Option<Staged>,
    pub(crate) serving: BTreeMap<EntryId, Snapshot>,
    pub(crate) requests: Requests,
    /// Only runs with applications have watches.
    pub(crate) hub: Option<Hub>,
}

/// An asynchronous state operation.
pub(crate) enum Job {
    Digest(DigestTask),
    Apply(Vec<Arc<Entry>>),
    WriteChunk(SnapshotChunk),
    Install(EntryId),
}

impl Process {
    /// Whether its state has been marked as damaged since before its last step.
    pub(crate) fn knows_damage(&self) -> bool {
        self.knew_damage && self.replica.status().damaged
    }

    pub(crate) fn digested(&mut self) -> Option<Input> {
        self.store.borrow().digested(&mut self.digest)
    }
}

impl Node {
    pub(crate) fn new(saved: Store) -> Self {
        Self {
            disk: Disk::new(),
            journal: Journal::new(),
            saved,
            process: None,
            incarnation: 0,
            gone: false,
            clock: Clock::accurate(),
            slow: false,
            damaged: false,
            protocol: TRANSACTIONS,
            paused_until: 0,
            last_sync: 0,
        }
    }

    /// Whether the process of this incarnation still runs.
    pub(crate) const fn is_running(&self, incarnation: u64) -> bool {
        self.process.is_some() && self.incarnation == incarnation
    }

    pub(crate) const fn incarnation(&self) -> u64 {
        self.incarnation
    }
}

impl World {
    /// Starts a node with what it has on disk.
    pub(crate) fn start(&mut self, id: NodeId) {
        let (mut settings, workload) = (self.plan.settings.clone(), self.plan.workload);
        if self.nodes[&id].incarnation == 0 && !self.nodes[&id].gone {
            self.install_release(id);
        }
        // Before transactions, no leader enabled its protocol version without a request that needs it.
        if self.counts_versions && self.nodes[&id].protocol > TRANSACTIONS {
            settings.protocol = self.nodes[&id].protocol;
        }
        // In a seventh of the runs, the state is larger than its cache.
        let read_ahead = ReadAhead::lasting(if self.seed % 7 == 6 { 3 } else { 0 });
        let node = self.node(id);
        if node.process.is_some() || node.gone {
            return;
        }
        node.incarnation += 1;
        let incarnation = node.incarnation;
        if node.incarnation == 1 {
            node.journal.open().expect("an empty disk has an empty log");
        }
        let is_reset = !node.disk.synced.holds(node.saved.applied);
        if is_reset {
            let is_written =
                node.journal.write(&[LogRecord::Base(node.saved.applied)]) && node.journal.sync();
            assert!(is_written, "no disk fails at a start");
        }
        let recovered = Recovered { damaged: node.damaged, ..node.disk.recover(node.saved.applied) };
        let store = Rc::new(RefCell::new(node.saved.clone()));
        let replica =
            Replica::new(id, &recovered, Keyed::new(Shared(Rc::clone(&store), read_ahead)), settings);
        let promise = replica.status().promise;
        let recovered_bytes = replica.load().log_bytes;
        node.process = Some(Process {
            replica,
            store,
            inbox: Vec::new(),
            backlog: Backlog::default(),
            recovered_bytes,
            knew_damage: false,
            replaced_corrupt: false,
            configured: LogIndex::ZERO,
            counted: Vec::new(),
            jobs: VecDeque::new(),
            reported: 0,
            digest: None,
            staged: None,
            serving: BTreeMap::new(),
            requests: Requests::default(),
            hub: workload.map(|workload| Hub::new(&node.saved, workload.ring_bytes)),
        });
        if is_reset {
            self.invariants.log_reset(id);
        }
        self.invariants.started(id, promise, &self.nodes);
        self.note(|_| {
            format!(
                "{id} starts: promise {promise}, log to {}, applied {}",
                recovered.last, recovered.applied
            )
        });
        self.schedule(0, Event::Tick(id, incarnation));
        for peer in self.all().into_iter().filter(|&peer| peer != id) {
            for pair in [(id, peer), (peer, id)] {
                let delay = self.rng.u64(100..20_000);
                self.schedule(delay, Event::Connect(pair));
            }
        }
    }

    /// Crashes a node. Only some unsynced writes survive.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let mut rng = self.rng.fork();
        let node = self.node(id);
        if node.process.take().is_none() {
            return;
        }
        let unsynced = node.disk.unsynced();
        loop {
            node.journal.crash(&mut rng);
            // The disk may fail during recovery, which crashes the node again.
            let fails = rng.u8(0..8) == 0;
            if fails {
                node.journal.fail_syncs_after(rng.u32(0..4));
            }
            let found = match node.journal.open() {
                Ok(found) => found,
                Err(error) if fails && !error.is_loss() => continue,
                Err(error) => panic!("a crash has damaged the log of {id}: {error}: {:?}", error.source()),
            };
            assert!(
                node.disk.crash_to(&found),
                "{id} recovers what it never had, or not what was synced: {found:?}, where {:?} was synced",
                node.disk.synced
            );
            // A second crash during recovery must yield the same log.
            if !fails && rng.u8(0..8) > 0 {
                break;
            }
        }
        (node.last_sync, node.paused_until) = (0, 0);
        self.summary.crashes += 1;
        self.note(|_| format!("{id} crashes with {unsynced} unsynced records"));
        self.clients.node_died(id);
        self.members.node_died(id);
        for pair in self.network.pairs() {
            if pair.0 == id || pair.1 == id {
                self.sever(pair);
            }
        }
    }

    /// Queues an input for a node.
    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        let pause = self.rng.u64(0..100);
        let node = self.node(id);
        let incarnation = node.incarnation;
        let Some(process) = &mut node.process else { return };
        process.inbox.push(input);
        if process.inbox.len() == 1 {
            self.schedule(pause, Event::Wake(id, incarnation));
        }
    }

    /// Runs one step: handles all queued inputs and executes the effects.
    pub(crate) fn wake(&mut self, id: NodeId, incarnation: u64) {
        if let Some(pause @ 1..) = self.nodes[&id].paused_until.checked_sub(self.now) {
            return self.schedule(pause, Event::Wake(id, incarnation));
        }
        let (now, entropy) = (self.time_at(id), self.rng.u64(..));
        let moment = self.plan.workload.map(|_| self.moment());
        let node = self.nodes.get_mut(&id).expect("a node that wakes is there");
        let Some(process) = node.process.as_mut().filter(|_| node.incarnation == incarnation) else { return };
        let mut inbox = std::mem::take(&mut process.inbox);
        if let Some(moment) = moment {
            process.backlog.admit(&mut inbox, self.now, now, moment);
        }
        process.knew_damage = process.replica.status().damaged;
        let last = process.counted.len().saturating_sub(1);
        process.counted.drain(..last);
        if process.counted.first() != Some(process.replica.configuration()) {
            process.counted = vec![process.replica.configuration().clone()];
        }
        for input in &inbox {
            if let Input::Message { envelope, .. } = input {
                self.invariants.receiving(id, process.replica.status().promise, envelope);
            }
            process.replaced_corrupt &= !matches!(input, Input::Installed { .. });
            process.replica.handle(now, input.clone());
            if process.replica.configuration().id != process.counted[process.counted.len() - 1].id {
                process.counted.push(process.replica.configuration().clone());
            }
        }
        let effects = process.replica.flush(entropy);
        self.note_step(id, &inbox, &effects);
        self.invariants.observe(id, &self.nodes, &self.plan.settings);
        if let Some(moment) = moment {
            self.invariants.observe_applications(id, &self.nodes, &effects.log, moment);
            let node = &self.nodes[&id];
            self.invariants.observe_disks(id, node, now, &inbox, &effects.log, &self.plan.settings);
        }
        self.execute(id, effects);
    }

    fn note_step(&mut self, id: NodeId, inputs: &[Input], effects: &Effects) {
        self.note(|_| {
            let inputs = inputs
                .iter()
                .filter(|input| !matches!(input, Input::Tick | Input::RequestsTaken(_)))
                .map(render::input);
            let mut lines: Vec<String> =
                inputs.map(|input| format!("{}: {input}", render::node(id))).collect();
            let effects = render::effects(effects);
            if lines.is_empty() && !effects.is_empty() {
                lines.push(format!("{}: tick", render::node(id)));
            }
            lines.extend(effects.into_iter().map(|effect| format!("    {effect}")));
            lines.join("\n          ")
        });
    }

    fn execute(&mut self, id: NodeId, effects: Effects) {
        let incarnation = self.nodes[&id].incarnation;
        for record in &effects.log {
            if let LogRecord::Entry(entry) = record
                && let Some(configuration) = entry.configuration()
            {
                self.members.logs(configuration);
            }
        }
        if let Some(batch) = effects.persist {
            let slowness = if self.nodes[&id].slow { 50 } else { 1 };
            let pause = self.rng.u64(50..=self.plan.sync) * slowness;
            let now = self.now;
            self.invariants.logged(id, &self.nodes[&id].disk.written, &effects.log);
            let node = self.node(id);
            let is_written = node.journal.write(&effects.log);
            node.disk.write(batch, effects.log, effects.when_durable);
            if !is_written {
                return self.log_failed(id);
            }
            let node = self.node(id);
            node.last_sync = node.last_sync.max(now + pause);
            let delay = node.last_sync - now;
            self.schedule(delay, Event::Synced(id, incarnation, batch));
        } else {
            assert!(effects.log.is_empty() && effects.when_durable.is_empty(), "a batch without a name");
        }
        for message in effects.sends {
            self.send(id, message);
        }
        if let Some(task) = effects.digest {
            self.begin(id, Job::Digest(task));
        }
        if !effects.apply.is_empty() {
            self.invariants.committed(id, &effects.apply, &self.nodes);
            if self.plan.workload.is_some() {
                self.invariants.execute_committed(self.moment(), &mut self.summary);
                let committed = LogIndex::new(self.invariants.committed_entries());
                self.invariants.ages.committed(committed, self.now, &self.nodes);
            }
            mutant!(EventsBeforeState => self.publish_early(id, &effects.apply));
            self.begin(id, Job::Apply(effects.apply));
        }
        for (token, reply) in effects.replies {
            self.client_answered(token, reply);
        }
        for task in effects.tasks {
            self.perform(id, task);
        }
        for notice in &effects.notices {
            self.on_notice(id, notice);
        }
        if let Some(Notice::Removed { since }) =
            effects.notices.iter().find(|notice| matches!(notice, Notice::Removed { .. }))
        {
            self.retire(id, *since);
        }
    }

    fn on_notice(&mut self, id: NodeId, notice: &Notice) {
        match notice {
            Notice::EpochTooLow { promise } => {
                self.counter = self.counter.max(promise.counter());
                if self.rng.bool() && !self.healed {
                    self.elect(id);
                }
            }
            Notice::Established { epoch, .. } => {
                self.invariants.established(id, *epoch, self.now, &self.nodes);
                self.summary.epochs += 1;
                self.summary.own_elections += u64::from(self.elects_itself());
            }
            Notice::Restored { .. } => self.summary.snapshots += 1,
            Notice::ReadConflict { .. } => self.summary.conflicts += 1,
            Notice::Diverged { .. } => self.summary.diverged += 1,
            Notice::Degraded(_) => {
                if self.healed || self.rng.bool() {
                    self.input(id, Input::StepDown);
                }
            }
            Notice::SampleVoid { .. } => self.summary.voids += 1,
            Notice::SteppedDown { reason: StepDownReason::Removed, .. } => self.summary.abdications += 1,
            Notice::Reconfigured { id: by } => {
                if let Some(process) = &mut self.node(id).process {
                    let before = std::mem::replace(&mut process.configured, by.index);
                    self.summary.dropped += u64::from(by.index < before);
                }
            }
            Notice::Promises { behind: Some(_), .. } => self.summary.adopted += 1,
            Notice::Promises { behind: None, .. } => self.request_early_change(id),
            Notice::ProtocolViolation { node, what } => panic!("{id} says of {node}: {what}"),
            Notice::Corruption { .. }
            | Notice::Differs { .. }
            | Notice::Undecided { .. }
            | Notice::Damaged(_)
            | Notice::Restoring { .. }
            | Notice::Repaired { .. } => self.on_damage_notice(id, notice),
            Notice::Depose { .. } => {
                self.summary.impeachments += 1;
                if !self.healed && self.rng.bool() {
                    self.elect(id);
                }
            }
            Notice::Promised { .. } => self.invariants.promised(id),
            Notice::Following { .. }
            | Notice::Campaigning { .. }
            | Notice::SteppedDown {
                reason:
                    StepDownReason::Fenced { .. }
                    | StepDownReason::Requested
                    | StepDownReason::Learner
                    | StepDownReason::Damaged,
                ..
            }
            | Notice::TooFarBehind { .. }
            | Notice::NotAVoter
            | Notice::ConfigurationCommitted { .. }
            | Notice::Removed { .. } => {}
        }
    }

    fn on_damage_notice(&mut self, id: NodeId, notice: &Notice) {
        let process = self.nodes[&id].process.as_ref().expect("it just said so");
        match notice {
            Notice::Restoring { .. } => self.invariants.restoring(id, process),
            _ if self.plan.damages.is_none() => {
                panic!("{id} finds damage where there is none: {}", render::notice(notice))
            }
            Notice::Corruption { .. } => self.summary.corruptions += 1,
            Notice::Damaged(_) => {
                let is_corrupt = process.store.borrow().is_corrupt || process.replaced_corrupt;
                assert!(is_corrupt, "{id} wrongly considers its state damaged");
                self.summary.quarantines += 1;
                self.node(id).damaged = true;
            }
            Notice::Repaired { .. } => {
                self.summary.repairs += 1;
                self.invariants.repaired(id);
                self.node(id).damaged = false;
            }
            _ => {}
        }
    }

    /// A log write or sync failed: the process exits and is restarted.
    fn log_failed(&mut self, id: NodeId) {
        self.note(|_| format!("{id}: the log fails"));
        self.summary.failed_syncs += 1;
        self.crash(id);
        let downtime = self.rng.u64(1_000..500_000);
        self.schedule(downtime, Event::Restart(id));
    }

    /// Syncs all batches up to this one and releases their messages.
    pub(crate) fn synced(&mut self, id: NodeId, incarnation: u64, upto: PersistId) {
        let node = self.node(id);
        if !node.is_running(incarnation) {
            return;
        }
        if !node.journal.sync() {
            return self.log_failed(id);
        }
        loop {
            let node = self.node(id);
            if !node.is_running(incarnation) {
                return;
            }
            let Some((batch, messages)) = node.disk.sync() else { break };
            for message in messages {
                self.send(id, message);
            }
            if batch == upto {
                break;
            }
        }
        self.input(id, Input::Persisted(upto));
    }
}
