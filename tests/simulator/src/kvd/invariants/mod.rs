//! The invariants that must hold at every moment of a run, and of its history.

mod accepts;
mod ages;
mod attachments;
mod bounds;
mod commits;
mod disks;
mod durability;
mod entries;
pub(crate) mod history;
mod leaders;
mod leases;
pub(crate) mod lifetimes;
mod membership;
mod progress;
mod promises;
mod reads;
mod repairs;
mod retention;
pub(crate) mod rights;
mod serial;
mod states;
mod upgrades;
mod versions;
pub(crate) mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::client::{Evidence, Versioned};
use quorumkv_protocol::membership::{ChangeRequest, Configuration};
use quorumkv_protocol::mutation::{Entry, Mutation};
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId, RequestId, Version};
use quorumkv_replica::{Input, LogRecord, Outgoing, Settings, Timestamp};

use crate::kvd::node::{Node, Process};
use crate::kvd::summary::Summary;
use crate::model::disk::Image;
use crate::model::store::Store;
use accepts::Accepts;
use ages::Ages;
use commits::Commits;
use disks::Disks;
use entries::Entries;
use history::History;
use leases::Leases;
use lifetimes::{Lifetimes, Moment};
use progress::Progress;
use promises::Promises;
use repairs::Repairs;
use retention::Retention;
use serial::Serial;
use upgrades::Upgrades;

/// All invariants.
pub(crate) struct Invariants {
    commits: Commits,
    promises: Promises,
    known: membership::Known,
    entries: Entries,
    progress: Progress,
    accepts: Accepts,
    disks: BTreeMap<NodeId, Disks>,
    repairs: Repairs,
    leases: Leases,
    upgrades: Upgrades,
    pub(crate) ages: Ages,
    pub(crate) serial: Serial,
    pub(crate) lifetimes: Lifetimes,
    pub(crate) retention: Retention,
}

impl Invariants {
    pub(crate) fn new(first: &Configuration, results: usize) -> Self {
        Self {
            commits: Commits::new(first.clone(), results),
            promises: Promises::default(),
            known: membership::Known::default(),
            entries: Entries::default(),
            progress: Progress::default(),
            accepts: Accepts::default(),
            disks: BTreeMap::new(),
            repairs: Repairs::default(),
            leases: Leases::default(),
            upgrades: Upgrades::default(),
            ages: Ages::default(),
            serial: Serial::new(),
            lifetimes: Lifetimes::default(),
            retention: Retention::default(),
        }
    }

    /// A node decided that these entries are committed.
    pub(crate) fn committed(&mut self, id: NodeId, entries: &[Arc<Entry>], nodes: &BTreeMap<NodeId, Node>) {
        let process = nodes[&id].process.as_ref().expect("it has just decided that");
        let promise = process.replica.status().promise;
        for entry in entries {
            let before = self.commits.configuration().clone();
            if self.commits.commit(id, promise, entry) {
                durability::check_quorum(entry.id, counting(id, nodes), nodes);
                membership::check_step(&before, self.commits.configuration());
                self.upgrades.commit(entry, self.commits.configuration(), nodes);
            }
        }
    }

    /// Passes the newly committed entries to the invariants of applications.
    pub(crate) fn execute_committed(&mut self, now: Moment, summary: &mut Summary) {
        while self.serial.executed() < now.committed.index {
            let (entry, before) = (self.commits.entry(self.serial.executed().next()), self.serial.settings());
            let versions = [self.serial.version(), self.commits.versions.after(entry.id.index)];
            attachments::check(entry, &self.serial);
            self.serial.commit(entry, versions[1]);
            summary.expiries += u64::from(self.lifetimes.commit(entry));
            let settings = [before, self.serial.settings()];
            summary.compactions += u64::from(self.retention.commit(entry, versions, settings, now.elapsed));
        }
    }

    /// The present, given the time that has elapsed on the fastest clocks.
    pub(crate) fn moment(&self, elapsed: Duration) -> Moment {
        Moment {
            elapsed,
            available: self.lifetimes.available,
            committed: self.commits.entries().last().map_or(EntryId::ZERO, |last| last.id),
        }
    }

    /// A node of a run with applications has handled input, and is about to log these records.
    pub(crate) fn observe_applications(
        &mut self,
        id: NodeId,
        nodes: &BTreeMap<NodeId, Node>,
        records: &[LogRecord],
        began: Moment,
    ) {
        let process = nodes[&id].process.as_ref().expect("it was awake");
        self.ages.observe(id, process);
        self.lifetimes.observe(id, process);
        let now = self.moment(began.elapsed);
        for record in records {
            if let LogRecord::Entry(entry) = record {
                self.lifetimes.logged(entry, now, process);
            }
        }
    }

    /// A node of a run with applications has handled these inputs, at this time of its clock.
    pub(crate) fn observe_disks(
        &mut self,
        id: NodeId,
        node: &Node,
        now: Timestamp,
        inputs: &[Input],
        log: &[LogRecord],
        settings: &Settings,
    ) {
        if self.disks.entry(id).or_default().observe(id, node, now, inputs, log, settings) {
            self.retention.ran_out_of_space(settings.negligible_history_bytes);
        }
    }

    /// A node is about to receive a message.
    pub(crate) fn receiving(&mut self, id: NodeId, promise: Epoch, envelope: &PeerEnvelope<Mutation>) {
        self.accepts.receiving(id, promise, envelope);
    }

    /// A node is about to log these records.
    pub(crate) fn logged(&mut self, id: NodeId, before: &Image, records: &[LogRecord]) {
        self.entries.logged(id, before, records, &self.commits);
        for record in records {
            if let LogRecord::Entry(entry) = record
                && let Some(configuration) = entry.configuration()
            {
                self.known.observe(id, configuration);
            }
        }
    }

    /// A node fetches a snapshot.
    pub(crate) fn restoring(&mut self, id: NodeId, process: &Process) {
        let status = process.replica.status();
        if status.damaged {
            self.repairs.began(id, status.promise);
        }
    }

    /// A node is about to serve a snapshot.
    pub(crate) fn serves(&self, id: NodeId, node: &Node) {
        let Some(process) = &node.process else { return };
        let misleads = process.knows_damage() && process.store.borrow().is_readable();
        let is_wrong = misleads && !self.matches_committed_log(process);
        assert!(!is_wrong, "{id} serves a snapshot of a state that it knows to be damaged");
    }

    /// A node has promised a later epoch. After a pause, it may pass through many in one step.
    pub(crate) fn promised(&mut self, id: NodeId) {
        self.repairs.over(id);
    }

    /// A node has replaced its corrupt state.
    pub(crate) fn repaired(&mut self, id: NodeId) {
        self.repairs.over(id);
    }

    /// A node has applied an entry.
    pub(crate) fn applied(&self, id: NodeId, store: &Store) {
        if !store.is_corrupt {
            states::check(id, store, &self.commits);
        }
    }

    /// A read was answered.
    pub(crate) fn read(&self, evidence: &Evidence, value: Option<&Versioned>) {
        reads::check(evidence, value, &self.entries, LogIndex::new(self.committed_entries()));
    }

    /// A node installed a snapshot.
    pub(crate) fn installed(&self, id: NodeId, store: &Store) {
        self.commits.check_state(id, store);
    }

    /// Whether the node's state is intact and not marked as damaged.
    pub(crate) fn is_intact(&self, node: &Node) -> bool {
        let process = node.process.as_ref();
        !node.damaged
            && self.commits.is_intact(&node.saved)
            && process.is_none_or(|process| self.matches_committed_log(process))
    }

    /// The state as it would be without corruption.
    pub(crate) fn as_committed(&self, store: &Store) -> Store {
        self.commits.state_at(store)
    }

    /// Whether the state of a running node is intact.
    pub(crate) fn matches_committed_log(&self, process: &Process) -> bool {
        self.commits.is_intact(&process.store.borrow())
    }

    /// A node sends a message.
    pub(crate) fn sent(&mut self, id: NodeId, message: &Outgoing, nodes: &BTreeMap<NodeId, Node>) {
        let knows_damage = nodes[&id].process.as_ref().is_some_and(Process::knows_damage);
        let shows = matches!(message.envelope.body, PeerMessage::ReadSampleReply(_));
        assert!(!(knows_damage && shows), "{id} shows a state that it knows to be damaged");
        self.promises.sent(id, message);
        self.accepts.sent(id, &message.envelope);
        durability::check_message(id, message, nodes);
        self.known.sent(id, message);
        self.upgrades.sent(id, message, nodes);
    }

    /// A node has started, with this promise.
    pub(crate) fn started(&mut self, id: NodeId, promise: Epoch, nodes: &BTreeMap<NodeId, Node>) {
        self.promises.started(id, promise);
        self.progress.started(id, &nodes[&id]);
        self.accepts.started(id);
        self.disks.remove(&id);
        self.repairs.over(id);
    }

    /// A node resets its log at a start, because its state is ahead.
    pub(crate) fn log_reset(&mut self, id: NodeId) {
        self.progress.log_reset(id);
    }

    /// A node's epoch is established.
    pub(crate) fn established(&mut self, id: NodeId, epoch: Epoch, now: u64, nodes: &BTreeMap<NodeId, Node>) {
        let knows_damage = nodes[&id].process.as_ref().is_some_and(Process::knows_damage);
        assert!(!knows_damage, "{id} leads with a state that it knows to be damaged");
        assert!(!counting(id, nodes).is_learner(id), "{id} leads as a learner, which nobody will promote");
        self.promises.established(id, epoch);
        self.leases.established(epoch, now, nodes);
        leaders::check_holds_all(id, epoch, &nodes[&id], &self.commits);
        membership::check_leader(epoch, counting(id, nodes), nodes);
    }

    /// A node was notified of its removal.
    pub(crate) fn removed(&self, id: NodeId, since: EntryId) {
        let configuration = self.commits.configuration_of(since);
        assert!(configuration.member(id).is_none(), "{id} is told that it was removed by {configuration:?}");
        let newest = self.commits.configuration();
        assert!(!newest.is_voter(id), "{id} is told that it was removed, and votes by {newest:?}");
    }

    /// A membership change was acknowledged.
    pub(crate) fn change_acknowledged(&self, request: &ChangeRequest) {
        let configuration = self.commits.entry_of(request.request).configuration();
        let configuration = configuration.expect("a membership change has an unexpected result");
        membership::check_acknowledged(request, configuration);
    }

    /// Checks a node after it has handled input.
    pub(crate) fn observe(&mut self, id: NodeId, nodes: &BTreeMap<NodeId, Node>, settings: &Settings) {
        let Some(process) = &nodes[&id].process else { return };
        let status = process.replica.status();
        self.known.observe(id, process.replica.configuration());
        self.known.observe(id, process.replica.committed_configuration());
        self.promises.observe(id, status.promise);
        self.leases.observe(id, process);
        self.progress.observe(id, status.committed, &nodes[&id]);
        bounds::check(id, process, &nodes[&id].disk.written, settings);
        assert!(status.applied <= status.committed, "{id} applied more than is committed");
        assert!(status.committed <= status.last.index, "{id} committed more than it has");
    }

    /// Asserts that all members have applied the whole committed log and have the same state.
    pub(crate) fn check_agreement(&self, nodes: &BTreeMap<NodeId, Node>, away: &BTreeSet<NodeId>) {
        for member in self.commits.configuration().members().filter(|member| !away.contains(&member.node)) {
            let id = member.node;
            let process = nodes[&id].process.as_ref().expect("all members run");
            assert_eq!(process.replica.load().barriers, 0, "{id} counts barriers that it has answered");
            let store = process.store.borrow();
            assert_eq!(
                usize::try_from(store.applied.index.get()).ok(),
                Some(self.commits.entries().len()),
                "{id} is not up to date"
            );
            self.commits.check_state(id, &store);
        }
    }

    pub(crate) fn check_history(&self, history: &History) {
        history.check(&self.commits);
    }

    pub(crate) fn committed_entries(&self) -> u64 {
        self.commits.entries().len() as u64
    }

    /// The version after the last committed entry.
    pub(crate) fn committed_version(&self) -> Version {
        self.commits.versions.newest()
    }

    /// Panics unless the request is committed.
    pub(crate) fn check_committed(&self, request: RequestId) {
        self.commits.entry_of(request);
    }

    /// Number of completed replacements.
    pub(crate) fn replacements(&self) -> u64 {
        self.commits.replacements()
    }

    /// The newest configuration that was ever committed.
    pub(crate) const fn committed_configuration(&self) -> &Configuration {
        self.commits.configuration()
    }
}

/// The configuration in which a node counted votes in its last step.
fn counting(id: NodeId, nodes: &BTreeMap<NodeId, Node>) -> &Configuration {
    let process = nodes[&id].process.as_ref().expect("it counts votes");
    process.counted.last().expect("it was awake")
}
