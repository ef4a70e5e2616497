//! Evaluates a command once, at the leader, into the effects that every replica applies.
//!
//! Whatever depends on the state is logged, including a failed test or an unknown lease. The evaluation has seen
//! entries that may never commit, so its result is true only once it is committed itself.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Completion, Control, Effect, KeyMeta, Mutation, Outcome};
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::transaction::{LeaseUpdate, Path, Step, Transaction};
use quorumkv_protocol::{LeaseId, Limit, Rejection, Version};
use quorumkv_replica::{Proposal, Request, Unreadable};

use crate::bounds::Bounds;
use crate::duplicates;
use crate::newest::NewestState;
use crate::state::StateView;
use crate::transaction::{EvaluationError, choose_path};
use crate::users;
use crate::view::KeyView;

/// Overlapping deletes walk a key more than once. A transaction may walk so many times the keys that it may change.
const MAX_WALKS: usize = 4;

type Evaluated<T> = Result<T, EvaluationError<Unreadable>>;

impl From<Unreadable> for EvaluationError<Unreadable> {
    fn from(error: Unreadable) -> Self {
        Self::Unreadable(error)
    }
}

/// The bounds on commands that depend on the leader rather than on the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseBounds {
    /// The number of live leases.
    pub(crate) count: usize,
    /// The maximum number of a lease's keys that one entry deletes.
    pub(crate) keys_per_entry: usize,
}

/// The entry for a [valid](Command::validate) command. `is_pristine` if no entry has ever changed a key.
pub(crate) fn evaluate<S: StateView>(
    proposal: Proposal,
    state: &NewestState<S>,
    leases: LeaseBounds,
    is_pristine: bool,
) -> Result<Mutation, Unreadable> {
    let before = state.settings();
    // The first entry that older releases cannot read says so in the state, for all later leaders.
    let upgraded = ClusterSettings { protocol: before.protocol.max(proposal.protocol()), ..before };
    let mut evaluation = Evaluation {
        state,
        is_pristine,
        settings: upgraded,
        mutation: Mutation::default(),
        bytes: 0,
        recreated: 0,
    };
    let CommandRequest { request, floor, command, .. } = proposal.request;
    let (mut mutation, settings, outcome) = match evaluation.command(command, leases) {
        Ok(outcome) => (evaluation.mutation, evaluation.settings, outcome),
        Err(EvaluationError::Rejected(reason)) => (Mutation::default(), upgraded, Outcome::Rejected(reason)),
        Err(EvaluationError::Unreadable(error)) => return Err(error),
    };
    if settings != before {
        mutation.controls.push(Control::Settings(settings));
    }
    mutation.completion = Some(Completion { request, floor: floor.min(request.sequence), outcome });
    Ok(mutation)
}

/// The entry that ends a lease and deletes its keys, in their order. If they do not fit, it deletes some and marks
/// the lease as ending.
pub(crate) fn end_lease<S: StateView>(
    lease: Lease,
    state: &NewestState<S>,
    keys_per_entry: usize,
) -> Result<Mutation, Unreadable> {
    let attached = state.attached(lease.id, keys_per_entry)?;
    let control = if mutant!(EndingLeaseForgotten => true, else attached.is_complete) {
        Control::RemoveLease(lease.id)
    } else {
        Control::PutLease(Lease { phase: LeasePhase::Ending, ..lease })
    };
    let effects = attached.keys.into_iter().map(|key| Effect::Delete { key }).collect();
    Ok(Mutation { effects, controls: vec![control], ..Mutation::default() })
}

/// One command's changes so far. They are discarded if it is rejected.
struct Evaluation<'a, S> {
    state: &'a NewestState<'a, S>,
    is_pristine: bool,
    settings: ClusterSettings,
    mutation: Mutation,
    /// The bytes of the keys and values of its effects.
    bytes: usize,
    /// The number of keys that were deleted and then put. Their only effect is the put.
    recreated: usize,
}

impl<S: StateView> Evaluation<'_, S> {
    fn command(&mut self, command: Command, leases: LeaseBounds) -> Evaluated<Outcome> {
        let mut path = Path::default();
        match command {
            Command::Write(write) => return self.write(write),
            Command::Transaction(transaction) => path = self.transaction(&transaction, Bounds::Usual)?,
            Command::LargeTransaction { transaction, max_keys } => {
                path = self.transaction(&transaction, Bounds::Large { max_keys })?;
            }
            Command::Grant { lease, .. } if self.state.lease(lease).is_some() => {
                return Err(Rejection::LeaseExists(lease).into());
            }
            Command::Grant { lease: id, ttl_ms } => {
                Limit::Leases.check(leases.count + 1)?;
                self.mutation.controls.push(Control::PutLease(Lease {
                    id,
                    ttl_ms,
                    phase: LeasePhase::Fresh,
                }));
            }
            Command::Revoke { lease } => {
                let lease = self.state.live_lease(lease).ok_or(Rejection::LeaseNotFound(lease))?;
                self.mutation = end_lease(lease, self.state, leases.keys_per_entry)?;
            }
            Command::SetHistory(history) => {
                // The history of a cluster that never had a key is complete without any rows.
                let is_complete =
                    history.is_some() && mutant!(PastTakenForEmpty => true, else self.is_pristine);
                if history.is_some() != self.has_history() && !is_complete {
                    self.settings.compacted = self.state.next_version();
                }
                self.settings.history = history;
            }
            Command::Compact { version } => self.compact(version)?,
            Command::Access(change) => {
                let changes = users::evaluate(change, &self.state.access(), self.state.next_index())?;
                self.mutation.controls.extend(changes.into_iter().map(Box::new).map(Control::Access));
            }
            _ => return Err(Rejection::MalformedTransaction.into()),
        }
        let deleted = self.mutation.effects.iter().filter(|effect| effect.value().is_none()).count();
        Ok(Outcome::Executed {
            path,
            deleted: u32::try_from(deleted + self.recreated).expect("effects are limited"),
        })
    }

    fn write(&mut self, write: Write) -> Evaluated<Outcome> {
        match write {
            Write::Put { key, value } => self.put(key, value, None)?,
            Write::Delete { key } => {
                if self.version(&key)? == Version::ZERO {
                    return Ok(Outcome::NotFound);
                }
                self.push(Effect::Delete { key })?;
            }
            Write::CompareAndSet { key, expected, value } => {
                let actual = self.version(&key)?;
                if mutant!(SetsWithoutComparing => false, else actual != expected) {
                    return Ok(Outcome::Mismatch { actual });
                }
                self.put(key, value, None)?;
            }
        }
        Ok(Outcome::Applied)
    }

    fn transaction(&mut self, transaction: &Transaction, bounds: Bounds) -> Evaluated<Path> {
        // The gets are replayed from the history. Any branch counts, so that the mistake shows at once.
        if transaction.has_gets() && !self.has_history() {
            return Err(Rejection::HistoryOff.into());
        }
        let (path, steps) = choose_path(transaction, self.state, self.has_history(), bounds)?;
        if matches!(bounds, Bounds::Large { .. }) {
            duplicates::check(transaction, &steps)?;
        }
        let (mut deleted, mut walked) = (BTreeSet::new(), 0);
        for step in steps {
            match step {
                Step::Put { key, value, lease } if deleted.contains(key) => {
                    deleted.remove(key);
                    self.recreate(key.clone(), value.clone(), *lease)?;
                }
                Step::Update { key, .. } if deleted.contains(key) => {
                    return Err(Rejection::KeyNotFound.into());
                }
                Step::Put { key, value, lease } => self.put(key.clone(), value.clone(), *lease)?,
                Step::Update { key, value, lease } => {
                    self.update(key, value.as_ref(), *lease)?;
                    // The request does not bound the values that are kept.
                    self.check_size(bounds)?;
                }
                Step::RequireVersion { version } => self.require_version(*version)?,
                Step::Delete { span } => {
                    for key in self.keys_in(span, &mut walked, bounds)? {
                        if deleted.insert(key.clone()) {
                            self.push(Effect::Delete { key })?;
                        }
                    }
                    self.check_size(bounds)?;
                }
                _ => {}
            }
        }
        if self.recreated > 0 {
            self.mutation.effects.retain(|effect| effect.value().is_some() || deleted.contains(effect.key()));
        }
        if self.state.is_exhausted() {
            return Err(Rejection::LimitExceeded(Limit::TestedKeys).into());
        }
        self.check_size(bounds)?;
        // The node that answers decides the conditions again, and the version alone does not tell it on which state.
        Ok(if transaction.exceeds_path() { Path((!self.mutation.effects.is_empty()).into()) } else { path })
    }

    fn compact(&mut self, version: Version) -> Result<(), Rejection> {
        self.require_version(version)?;
        if version == self.settings.compacted {
            return Err(Rejection::Compacted { oldest: version });
        }
        self.settings.compacted = version;
        Ok(())
    }

    fn require_version(&self, version: Version) -> Result<(), Rejection> {
        let newest = self.state.version();
        if !self.has_history() {
            Err(Rejection::HistoryOff)
        } else if version > newest {
            Err(Rejection::FutureVersion { newest })
        } else if version < self.settings.compacted {
            Err(Rejection::Compacted { oldest: self.settings.compacted })
        } else {
            Ok(())
        }
    }

    fn require_live(&self, lease: Option<LeaseId>) -> Result<(), Rejection> {
        match lease {
            Some(lease) if self.state.live_lease(lease).is_none() => Err(Rejection::LeaseNotFound(lease)),
            _ => Ok(()),
        }
    }

    fn update(&mut self, key: &Bytes, value: Option<&Bytes>, lease: LeaseUpdate) -> Evaluated<()> {
        // As in etcd, an unknown lease is reported before an absent key.
        self.require_live(lease.apply(None))?;
        let projection = if value.is_some() { Projection::Keys } else { Projection::Values };
        let previous = self.state.item(key, projection)?.ok_or(Rejection::KeyNotFound)?;
        let lease = lease.apply(mutant!(UpdateDropsLease => None, else previous.lease));
        self.put(key.clone(), value.cloned().unwrap_or(previous.value), lease)
    }

    /// While history is off, a put does not look at the key.
    fn put(&mut self, key: Bytes, value: Bytes, lease: Option<LeaseId>) -> Evaluated<()> {
        self.require_live(lease)?;
        let is_tracked = mutant!(CreationNotTracked => false, else self.has_history());
        let previous = if is_tracked { self.state.item(&key, Projection::Keys)? } else { None };
        Ok(self.push(Effect::Put { key, value, meta: KeyMeta::after(previous.as_ref(), lease) })?)
    }

    /// Puts a key that an earlier step has deleted.
    fn recreate(&mut self, key: Bytes, value: Bytes, lease: Option<LeaseId>) -> Result<(), Rejection> {
        self.require_live(lease)?;
        self.recreated += 1;
        self.push(Effect::Put { key, value, meta: KeyMeta::after(None, lease) })
    }

    fn push(&mut self, effect: Effect) -> Result<(), Rejection> {
        if self.has_history() {
            Limit::TrackedKeyBytes.check(effect.key().len())?;
        }
        self.bytes += effect.key().len() + effect.value().map_or(0, Bytes::len);
        self.mutation.effects.push(effect);
        Ok(())
    }

    /// The keys of a span that is to be deleted. The walk ends as soon as a limit is exceeded.
    fn keys_in(&self, span: &Span, walked: &mut usize, bounds: Bounds) -> Evaluated<Vec<Bytes>> {
        let (mut keys, mut bytes, mut within_limits) = (Vec::new(), 0, Ok(()));
        self.state.scan(span, Order::Ascending, Projection::Keys, &mut |item| {
            *walked += 1;
            bytes += item.key.len();
            keys.push(item.key);
            let count = keys.len().max(walked.div_ceil(MAX_WALKS));
            within_limits =
                bounds.check(Limit::ChangedKeys, count).and(bounds.check(Limit::TransactionBytes, bytes));
            if within_limits.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        within_limits?;
        Ok(keys)
    }

    /// The version of the key; zero if it is absent.
    fn version(&self, key: &Bytes) -> Result<Version, Unreadable> {
        Ok(self.state.item(key, Projection::Keys)?.map_or(Version::ZERO, |item| item.version))
    }

    const fn has_history(&self) -> bool {
        self.settings.history.is_some()
    }

    fn check_size(&self, bounds: Bounds) -> Result<(), Rejection> {
        bounds.check(Limit::ChangedKeys, self.mutation.effects.len())?;
        bounds.check(Limit::TransactionBytes, self.bytes)
    }
}
