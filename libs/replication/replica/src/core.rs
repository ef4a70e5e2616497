//! The state that all roles share: the log, and everything that is derived from it.
//!
//! A role borrows the core and can change nothing else in the replica. The core does not depend on any role.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::MAX_ENTRIES;
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, LogIndex, NodeId};

use crate::configurations::Configurations;
use crate::effects::{Effects, LogRecord, Notice, PersistId, Reply, Token};
use crate::input::{Recovered, Settings};
use crate::integrity::Integrity;
use crate::log::{Log, footprint};
use crate::machine::Machine;
use crate::outbox::Outbox;
use crate::stage::Stall;
use crate::sync_times::SyncTimes;
use crate::time::Timestamp;
use crate::waiting::Waiting;

/// The usual upper bound on the entries in one append, for preallocation.
const USUAL_APPEND_ENTRIES: usize = 1024;

/// The state that all roles share.
pub(crate) struct Core<M: Machine> {
    pub(crate) me: NodeId,
    pub(crate) settings: Settings,
    pub(crate) now: Timestamp,
    /// No request from before this time waits in the shell.
    pub(crate) requests_taken: Timestamp,
    pub(crate) configurations: Configurations,
    /// The configuration that removed this node, once the removal is certain.
    pub(crate) removed: Option<EntryId>,
    /// Whether peers report that the configuration which added this node was truncated. Cleared on contact
    /// with a leader.
    pub(crate) disowned: bool,
    /// Whether this process has seen a committed configuration that includes this node.
    pub(crate) was_member: bool,
    /// The highest epoch that this replica follows or leads; it accepts nothing from lower ones.
    pub(crate) promise: Epoch,
    /// The highest epoch seen in any message. The election must allocate a higher one.
    pub(crate) highest_seen: Epoch,
    pub(crate) log: Log<M::Payload>,
    pub(crate) committed: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) machine: M,
    pub(crate) integrity: Integrity,
    /// The connected peers.
    pub(crate) links: BTreeSet<NodeId>,
    /// The protocol version of each peer that was ever reached.
    pub(crate) peer_protocols: BTreeMap<NodeId, u16>,
    /// When this node began to wait for links to all founders. The wait may outlast several candidacies.
    pub(crate) founders_awaited: Option<Timestamp>,
    /// Whether voters were restored from older copies, and no leader has committed an entry since.
    pub(crate) restored_from_copies: bool,
    /// The voters that a witness knows, while that is so.
    pub(crate) witnessed_voters: Vec<NodeId>,
    /// Whether the disk of this node is nearly full.
    pub(crate) disk_full: bool,
    /// When this node last asked to step down for a fault of its disk that would not keep it from being elected.
    pub(crate) disk_failed: Option<Timestamp>,
    /// The progress of the shell's reads from the disk, while requests wait for them.
    pub(crate) loading: Option<u64>,
    /// The stage for which this node last asked to step down, and the position at which that stood still.
    pub(crate) stalled_at: Option<(Stall, u64)>,
    pub(crate) waiting: Waiting,
    /// Writes received during the takeover, and large writes that await admission.
    pub(crate) queued: Vec<(Token, M::Request, Timestamp)>,
    /// The encoding buffer for this node's next entries.
    pub(crate) bodies: BytesMut,
    /// The last batch submitted to the log, and the last that is durable.
    pub(crate) persist: PersistId,
    pub(crate) persisted: PersistId,
    pub(crate) syncs: SyncTimes,
    pub(crate) out: Outbox<M::Payload>,
}

impl<M: Machine> Core<M> {
    /// Builds the core from the recovered log.
    ///
    /// # Panics
    /// If `recovered` contradicts itself or the state.
    pub(crate) fn recover(
        me: NodeId,
        recovered: &Recovered<M::Payload>,
        mut machine: M,
        settings: Settings,
    ) -> Self {
        let log = Log::recover(recovered);
        let applied = machine.configuration();
        assert!(applied.id.index <= recovered.applied.index, "the state has no configuration from after it");
        machine.reset(recovered.applied.index);
        for entry in &recovered.unapplied {
            machine.appended(entry);
        }
        let promised = mutant!(PromiseForgotten => Epoch::ZERO, else recovered.promise);
        let promise = promised.max(recovered.last.epoch);
        let was_member = applied.member(me).is_some();
        let configurations = Configurations::recover(applied, &recovered.unapplied);
        let is_sole_voter = configurations.latest().count(|voter| voter != me) == 0;
        Self {
            me,
            syncs: SyncTimes::new(settings.slowest_sync),
            settings,
            now: Timestamp::ZERO,
            requests_taken: Timestamp::MAX,
            configurations,
            removed: None,
            disowned: false,
            was_member,
            promise,
            highest_seen: promise,
            log,
            committed: recovered.applied.index,
            applied: recovered.applied.index,
            machine,
            integrity: Integrity::recover(recovered, is_sole_voter),
            links: BTreeSet::new(),
            peer_protocols: BTreeMap::new(),
            founders_awaited: None,
            restored_from_copies: false,
            witnessed_voters: Vec::new(),
            disk_full: false,
            disk_failed: None,
            loading: None,
            stalled_at: None,
            waiting: Waiting::default(),
            queued: Vec::new(),
            bodies: BytesMut::new(),
            persist: PersistId::default(),
            persisted: PersistId::default(),
            out: Outbox::default(),
        }
    }

    /// The active configuration: the newest in the log, committed or not.
    pub(crate) fn configuration(&self) -> &Configuration {
        self.configurations.latest()
    }

    /// Appends an entry in memory and submits it to the disk. Returns true if the configuration changed.
    #[must_use]
    pub(crate) fn append(&mut self, entry: Arc<Entry<M::Payload>>) -> bool {
        self.machine.appended(&entry);
        self.log.append(Arc::clone(&entry));
        let is_reconfigured = self.configurations.append(&entry);
        self.out.log(LogRecord::Entry(entry));
        if is_reconfigured {
            self.on_configuration_changed();
        }
        is_reconfigured
    }

    /// Appends an entry that this node created as leader, and that contains no configuration.
    pub(crate) fn append_own(&mut self, entry: Arc<Entry<M::Payload>>) {
        let is_reconfigured = self.append(entry);
        debug_assert!(!is_reconfigured, "a caller that appends a configuration has to act upon it");
    }

    /// Truncates the entries after `index`, which conflict with the leader's. Returns true if the
    /// configuration changed.
    #[must_use]
    pub(crate) fn truncate_after(&mut self, index: LogIndex) -> bool {
        for dropped in self.log.truncate_after(index) {
            self.machine.dropped(&dropped);
        }
        let is_reconfigured =
            mutant!(DroppedConfigurationCounts => false, else self.configurations.truncate_after(index));
        if is_reconfigured {
            self.on_configuration_changed();
        }
        is_reconfigured
    }

    /// Reports a new active configuration.
    pub(crate) fn on_configuration_changed(&mut self) {
        self.disowned = false;
        let id = self.configuration().id;
        self.out.notice(Notice::Reconfigured { id });
    }

    /// Commits up to `index`: applies the entries and replies to their clients.
    pub(crate) fn commit(&mut self, index: LogIndex) {
        // Only an entry of the new leader shows that a quorum has the best of the logs.
        if self.restored_from_copies && self.log.id_at(index).is_some_and(|id| id.epoch == self.promise) {
            self.restored_from_copies = false;
            self.witnessed_voters.clear();
        }
        if index <= self.committed {
            return;
        }
        assert!(index <= self.log.last(), "only what is in the log can be committed");
        let first = self.committed.next();
        self.committed = index;
        if mutant!(DamagedApplies => true, else !self.integrity.is_damaged()) {
            self.apply_from(first);
        }
        self.waiting.committed(index, &self.machine, &self.log, &mut self.out);
        self.commit_configurations();
    }

    /// Emits the committed entries from `first` on to be applied.
    pub(crate) fn apply_from(&mut self, first: LogIndex) {
        let mut next = first;
        let count = usize::try_from(self.committed.since(first.previous())).expect("they are in memory");
        self.out.effects.apply.reserve(count);
        while next <= self.committed {
            let entry = self.log.entry(next).expect("entries that are not applied are in memory");
            self.out.effects.apply.push(Arc::clone(entry));
            next = next.next();
        }
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed_id(&self) -> EntryId {
        self.log.id_at(self.committed).expect("what is committed is in the log or its base")
    }

    /// The last entry that the state has applied.
    pub(crate) fn applied_id(&self) -> EntryId {
        self.log.id_at(self.applied).unwrap_or(self.log.base())
    }

    /// Entries in memory from `first` on, about `max_bytes` of them, and at least one if there is one.
    pub(crate) fn entries_from(&self, first: LogIndex, max_bytes: usize) -> Vec<Arc<Entry<M::Payload>>> {
        let left = usize::try_from(self.log.last().since(first.previous())).unwrap_or(usize::MAX);
        let mut entries = Vec::with_capacity(left.min(USUAL_APPEND_ENTRIES));
        let (mut bytes, mut index) = (0, first);
        while let Some(entry) = self.log.entry(index) {
            bytes += footprint(entry);
            if !entries.is_empty() && (bytes > max_bytes || entries.len() == MAX_ENTRIES) {
                break;
            }
            entries.push(Arc::clone(entry));
            index = index.next();
        }
        entries
    }

    /// Whether the entries in memory exceed their budget.
    pub(crate) const fn is_full(&self) -> bool {
        self.log.memory_bytes() > self.settings.backlog_bytes + self.settings.cache_bytes
    }

    /// Marks this batch and all earlier ones as durable.
    pub(crate) fn persisted(&mut self, id: PersistId) {
        self.log.persisted(id);
        let batches = id.0.saturating_sub(self.persisted.0);
        self.syncs.completed(self.now, usize::try_from(batches).unwrap_or(usize::MAX));
        self.persisted = self.persisted.max(id);
    }

    /// How long a leader waits for the acknowledgement of a small append before it retransmits.
    pub(crate) fn append_timeout(&self) -> Duration {
        self.settings.resend + self.syncs.append_allowance(self.now)
    }

    /// The effects since the last call, numbered if they wait for the disk.
    pub(crate) fn take_effects(&mut self) -> Effects<M::Payload> {
        let mut effects = mem::take(&mut self.out.effects);
        if !effects.log.is_empty() || !effects.when_durable.is_empty() {
            self.persist.0 += 1;
            self.log.persisting(self.persist);
            self.syncs.submitted(self.now, !effects.log.is_empty());
            effects.persist = Some(self.persist);
        }
        effects
    }

    /// Fails a client's request.
    pub(crate) fn refuse(&mut self, token: Token, code: ErrorCode) {
        self.out.answer(token, Reply::failed(code));
    }

    /// Reports a message that no correct peer sends. The message is ignored.
    pub(crate) fn protocol_violation(&mut self, node: NodeId, what: &'static str) {
        self.out.notice(Notice::ProtocolViolation { node, what });
    }
}
