//! Every committed command has the outcome, the effects and the reads of a serial execution in the order of the
//! log, and every query those of the state at its version (docs/design/transactions.md).
//!
//! The oracle shares no code with the replica: it copies the whole state, and executes conditions by recursion.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::LeasePhase;
use quorumkv_protocol::mutation::{Body, Completion, Control, Entry, Outcome};
use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeOptions, RangeResult, Span};
use quorumkv_protocol::transaction::{
    Comparison, LeaseUpdate, Operand, Path, Step, Test, Transaction, TransactionResult,
};
use quorumkv_protocol::{LeaseId, LogIndex, Rejection, RequestId, Version};

use super::rights::Rows;

pub(crate) type Keys = BTreeMap<Bytes, KeyValue>;

/// Each lease that exists, and whether it is live rather than ending.
pub(super) type Leases = BTreeMap<LeaseId, bool>;

/// The serial execution of the committed log.
pub(crate) struct Serial {
    commands: BTreeMap<RequestId, (Command, Actor)>,
    executed: LogIndex,
    /// The keys from each version on, starting with zero.
    states: Vec<(Version, Rc<Keys>)>,
    reads: BTreeMap<RequestId, Vec<RangeResult>>,
    settings: ClusterSettings,
    pub(super) leases: Leases,
    pub(crate) rows: Rows,
}

impl Serial {
    pub(super) fn new() -> Self {
        Self {
            commands: BTreeMap::new(),
            executed: LogIndex::ZERO,
            states: vec![(Version::ZERO, Rc::default()), (Version::FIRST, Rc::default())],
            reads: BTreeMap::new(),
            settings: ClusterSettings::default(),
            leases: Leases::new(),
            rows: Rows::default(),
        }
    }

    pub(crate) fn asks(&mut self, request: RequestId, command: Command, actor: Actor) {
        self.commands.insert(request, (command, actor));
    }

    /// The last entry that was executed.
    pub(super) const fn executed(&self) -> LogIndex {
        self.executed
    }

    /// The version after it.
    pub(super) fn version(&self) -> Version {
        self.states[self.states.len() - 1].0
    }

    pub(super) fn at(&self, version: Version) -> &Keys {
        assert!(version <= self.version(), "version {version} is not committed");
        &self.states[self.states.partition_point(|&(from, _)| from <= version) - 1].1
    }

    pub(crate) fn newest(&self) -> &Keys {
        self.at(self.version())
    }

    pub(crate) const fn settings(&self) -> ClusterSettings {
        self.settings
    }

    pub(crate) fn any_lease(&self) -> Option<LeaseId> {
        self.leases.keys().next().copied()
    }

    /// Checks the next entry of the committed log, after which the state has this version, and applies it.
    pub(super) fn commit(&mut self, entry: &Entry, version: Version) {
        let mut keys = Rc::clone(&self.states[self.states.len() - 1].1);
        let mut settings = self.settings;
        if let Body::Write(mutation) = &*entry.body
            && let Some(completion) = mutation.completion
        {
            let (command, actor) =
                self.commands.remove(&completion.request).expect("it was sent, and is executed once");
            let keys_of = |lease| {
                let attached = keys.values().filter(|item| item.lease == Some(lease));
                attached.map(|item| Span::Key(item.key.clone())).collect()
            };
            let is_permitted = self.rows.permit(&actor, &command, keys_of);
            assert!(
                is_permitted,
                "{} executes {command:?}, which {actor:?} may not: {:?}",
                entry.id, self.rows
            );
            match &command {
                Command::Access(change) => self.rows.commit(entry, change, completion.outcome),
                command => self.check_command(entry, command, completion, &mut settings),
            }
        }
        for effect in entry.key_effects() {
            match effect.item(version) {
                Some(item) => Rc::make_mut(&mut keys).insert(item.key.clone(), item),
                None => Rc::make_mut(&mut keys).remove(effect.key()),
            };
        }
        self.executed = entry.id.index;
        self.states.push((version, keys));
        for control in entry.controls() {
            match *control {
                Control::Settings(logged) => self.settings = logged,
                Control::PutLease(lease) => {
                    _ = self.leases.insert(lease.id, lease.phase != LeasePhase::Ending);
                }
                Control::RemoveLease(id) => _ = self.leases.remove(&id),
                Control::Access(_) => {}
            }
        }
        if entry.completion().is_some() {
            let history = |settings: ClusterSettings| (settings.history, settings.compacted);
            assert_eq!(history(self.settings), history(settings), "the settings after {}", entry.id);
        }
    }

    fn check_command(
        &mut self,
        entry: &Entry,
        command: &Command,
        Completion { request, outcome: logged, .. }: Completion,
        settings: &mut ClusterSettings,
    ) {
        let version =
            if settings.counts_versions() { self.version().next() } else { entry.id.index.as_version() };
        let mut execution = Execution::new(self.newest(), &self.leases, version, settings.history.is_some());
        (execution.newest, execution.compacted) = (self.version(), settings.compacted);
        let turns_history_on = matches!(command, Command::SetHistory(Some(_))) && settings.history.is_none();
        let mark = settings.compacted;
        let outcome = execution.command(command, settings).unwrap_or_else(|reason| {
            execution.changes.clear();
            Outcome::Rejected(reason)
        });
        let Execution { changes, reads, .. } = execution;
        // A leader may know that there never was a key, and then keeps the mark.
        let kept =
            |control: &Control| matches!(control, Control::Settings(logged) if logged.compacted == mark);
        if turns_history_on
            && entry.controls().iter().any(kept)
            && self.states.iter().all(|(_, keys)| keys.is_empty())
        {
            settings.compacted = mark;
        }
        let effects: Vec<_> =
            entry.key_effects().iter().map(|effect| (effect.key().clone(), effect.item(version))).collect();
        let phase_of = |lease: LeaseId| {
            entry.controls().iter().find_map(|control| match *control {
                Control::PutLease(logged) if logged.id == lease => Some(logged.phase),
                Control::RemoveLease(id) if id == lease => Some(LeasePhase::Ending),
                _ => None,
            })
        };
        match (command, outcome) {
            // The leader chooses which keys go first: `attachments` checks them.
            (Command::Revoke { lease }, Outcome::Executed { path, .. }) => {
                let deleted = u32::try_from(effects.len()).expect("there are few keys");
                assert_eq!(logged, Outcome::Executed { path, deleted }, "the outcome of {command:?}");
                return assert_eq!(phase_of(*lease), Some(LeasePhase::Ending), "{command:?} at {version}");
            }
            (Command::Grant { lease, .. }, Outcome::Executed { .. }) => {
                assert_eq!(phase_of(*lease), Some(LeasePhase::Fresh), "{command:?} at {version}");
            }
            _ => {}
        }
        assert_eq!(logged, outcome, "the outcome at {version} of {command:?}");
        assert_eq!(effects, changes, "the effects at {version} of {command:?}");
        self.reads.insert(request, reads);
    }

    /// A node has replayed the gets of a transaction.
    pub(crate) fn check_reads(&self, request: RequestId, reads: &[RangeResult]) {
        assert_eq!(reads, self.reads[&request], "the reads of the transaction {request}");
    }

    /// A node has executed a transaction that only reads.
    pub(crate) fn check_query(
        &self,
        transaction: &Transaction,
        at: Version,
        has_history: bool,
        result: &Result<TransactionResult, Rejection>,
    ) {
        let mut execution = Execution::new(self.at(at), &self.leases, at, has_history);
        let expected = execution.transaction(transaction);
        let expected =
            expected.map(|()| TransactionResult { at, path: execution.path, reads: execution.reads });
        assert_eq!(*result, expected, "the result of {transaction:?}");
    }
}

/// One command, executed on a copy of the state.
struct Execution<'a> {
    before: &'a Keys,
    leases: &'a Leases,
    /// The version of its changes, and the one before.
    version: Version,
    newest: Version,
    has_history: bool,
    compacted: Version,
    keys: Keys,
    changes: Vec<(Bytes, Option<KeyValue>)>,
    reads: Vec<RangeResult>,
    path: Path,
    conditions: u32,
}

impl<'a> Execution<'a> {
    fn new(before: &'a Keys, leases: &'a Leases, version: Version, has_history: bool) -> Self {
        let (keys, changes, reads, path) = (before.clone(), Vec::new(), Vec::new(), Path::default());
        Self {
            before,
            leases,
            version,
            newest: version.previous(),
            has_history,
            compacted: Version::ZERO,
            keys,
            changes,
            reads,
            path,
            conditions: 0,
        }
    }

    fn command(&mut self, command: &Command, settings: &mut ClusterSettings) -> Result<Outcome, Rejection> {
        match *command {
            Command::Write(ref write) => return self.write(write),
            Command::Transaction(ref transaction) if transaction.has_gets() && !self.has_history => {
                return Err(Rejection::HistoryOff);
            }
            Command::Transaction(ref transaction) => self.transaction(transaction)?,
            Command::Grant { lease, .. } if self.leases.contains_key(&lease) => {
                return Err(Rejection::LeaseExists(lease));
            }
            Command::Grant { .. } => {}
            Command::Revoke { lease } => self.require_live(lease)?,
            Command::SetHistory(history) if history.is_some() == self.has_history => {
                settings.history = history;
            }
            Command::SetHistory(history) => (settings.history, settings.compacted) = (history, self.version),
            Command::Compact { .. } if !self.has_history => return Err(Rejection::HistoryOff),
            Command::Compact { version } if version > self.newest => {
                return Err(Rejection::FutureVersion { newest: self.newest });
            }
            Command::Compact { version } if version <= settings.compacted => {
                return Err(Rejection::Compacted { oldest: settings.compacted });
            }
            Command::Compact { version } => settings.compacted = version,
            _ => unreachable!("no client sends {command:?}"),
        }
        let deleted = self.changes.iter().map(|(_, item)| u32::from(item.is_none())).sum();
        Ok(Outcome::Executed { path: self.path, deleted })
    }

    fn write(&mut self, write: &Write) -> Result<Outcome, Rejection> {
        let actual = self.before.get(write.key()).map_or(Version::ZERO, |item| item.version);
        match write {
            Write::Delete { .. } if actual == Version::ZERO => return Ok(Outcome::NotFound),
            Write::Delete { key } => self.delete(&Span::Key(key.clone())),
            Write::CompareAndSet { expected, .. } if *expected != actual => {
                return Ok(Outcome::Mismatch { actual });
            }
            Write::Put { key, value } | Write::CompareAndSet { key, value, .. } => {
                self.put(key, value, None)?;
            }
        }
        Ok(Outcome::Applied)
    }

    fn transaction(&mut self, transaction: &Transaction) -> Result<(), Rejection> {
        let needs_history = |test: &Test| match test.operand {
            Operand::Created(version) => version.get() > 0,
            Operand::Count(count) => count > 0,
            _ => false,
        };
        if !self.has_history && transaction.tests().any(needs_history) {
            return Err(Rejection::HistoryOff);
        }
        self.block(&transaction.steps)
    }

    fn block(&mut self, steps: &[Step]) -> Result<(), Rejection> {
        let Some((step, mut rest)) = steps.split_first() else { return Ok(()) };
        match step {
            Step::If { tests, then, otherwise } => {
                let (then, tail) = rest.split_at(*then as usize);
                let (otherwise, tail) = tail.split_at(*otherwise as usize);
                let held = tests.iter().all(|test| holds(test, self.before));
                self.path.0 += u64::from(held) << self.conditions;
                self.conditions += 1;
                self.block(if held { then } else { otherwise })?;
                rest = tail;
            }
            Step::Put { key, value, lease } => self.put(key, value, *lease)?,
            Step::Update { key, value, lease } => {
                let old = self.before.get(key);
                let lease = match *lease {
                    LeaseUpdate::Keep => old.and_then(|old| old.lease),
                    LeaseUpdate::Set(lease) => lease,
                };
                lease.map_or(Ok(()), |lease| self.require_live(lease))?;
                let old = old.ok_or(Rejection::KeyNotFound)?;
                self.put(key, value.as_ref().unwrap_or(&old.value), lease)?;
            }
            Step::RequireVersion { .. } if !self.has_history => return Err(Rejection::HistoryOff),
            Step::RequireVersion { version } if *version > self.newest => {
                return Err(Rejection::FutureVersion { newest: self.newest });
            }
            Step::RequireVersion { version } if *version < self.compacted => {
                return Err(Rejection::Compacted { oldest: self.compacted });
            }
            Step::RequireVersion { .. } => {}
            Step::Delete { span } => self.delete(span),
            Step::Get { span, options } => self.reads.push(get(&self.keys, span, *options)),
            _ => unreachable!("no client sends {step:?}"),
        }
        self.block(rest)
    }

    fn put(&mut self, key: &Bytes, value: &Bytes, lease: Option<LeaseId>) -> Result<(), Rejection> {
        lease.map_or(Ok(()), |lease| self.require_live(lease))?;
        let (key, value, version) = (key.clone(), value.clone(), self.version);
        let previous = self.keys.get(&key).filter(|_| self.has_history);
        let (created, count) = previous.map_or((version, 1), |item| (item.created, item.count + 1));
        let item = KeyValue { key: key.clone(), value, version, created, count, lease };
        self.keys.insert(key.clone(), item.clone());
        self.changes.push((key, Some(item)));
        Ok(())
    }

    fn delete(&mut self, span: &Span) {
        let deleted = self.keys.extract_if(.., |key, _| span.contains(key));
        self.changes.extend(deleted.map(|(key, _)| (key, None)));
    }

    fn require_live(&self, lease: LeaseId) -> Result<(), Rejection> {
        if self.leases.get(&lease) == Some(&true) { Ok(()) } else { Err(Rejection::LeaseNotFound(lease)) }
    }
}

fn holds(test: &Test, keys: &Keys) -> bool {
    let compare = |item: &KeyValue| {
        let ordering = match &test.operand {
            Operand::Version(version) => item.version.cmp(version),
            Operand::Created(version) => item.created.cmp(version),
            Operand::Count(count) => item.count.cmp(count),
            Operand::Lease(lease) => item.lease.cmp(lease),
            Operand::Value(value) => item.value.cmp(value),
        };
        matches!(
            (test.comparison, ordering),
            (Comparison::Equal, Ordering::Equal)
                | (Comparison::Less | Comparison::NotEqual, Ordering::Less)
                | (Comparison::Greater | Comparison::NotEqual, Ordering::Greater)
        )
    };
    let mut items = keys.values().filter(|item| test.span.contains(&item.key)).peekable();
    if items.peek().is_some() {
        return items.all(compare);
    }
    let (key, value, zero) = (Bytes::new(), Bytes::new(), Version::ZERO);
    !matches!(test.operand, Operand::Value(_))
        && compare(&KeyValue { key, value, version: zero, created: zero, count: 0, lease: None })
}

fn get(keys: &Keys, span: &Span, RangeOptions { limit, order, projection }: RangeOptions) -> RangeResult {
    let mut items: Vec<KeyValue> = keys.values().filter(|item| span.contains(&item.key)).cloned().collect();
    let found = items.len();
    if order == Order::Descending {
        items.reverse();
    }
    match projection {
        Projection::Count => return RangeResult { items: Vec::new(), count: found as u64, more: false },
        Projection::Keys => items.iter_mut().for_each(|item| item.value.clear()),
        Projection::Values => {}
    }
    if limit > 0 {
        items.truncate(limit as usize);
    }
    RangeResult { count: items.len() as u64, more: items.len() < found, items }
}
