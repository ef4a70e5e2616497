//! The tests and gets of transactions (docs/design/transactions.md).
//!
//! The leader decides the path of a transaction that writes, and logs its effects. It reads nothing for the gets:
//! the node that answers [replays](replay_gets) them on the state before the entry. So no value passes through the
//! log or the leader, and a retry gets the same answer at any node.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeResult, Span};
use quorumkv_protocol::transaction::{Operand, Path, Step, Test, Transaction, TransactionResult};
use quorumkv_protocol::{Limit, Rejection, Version};

use crate::bounds::Bounds;
use crate::view::{KeyView, ResponseBudget, Visitor, read_range, scan_layered};

/// Why a transaction has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EvaluationError<E> {
    /// The state does not permit it.
    Rejected(Rejection),
    /// The state cannot be read.
    Unreadable(E),
}

impl<E> From<Rejection> for EvaluationError<E> {
    fn from(reason: Rejection) -> Self {
        Self::Rejected(reason)
    }
}

/// Executes a [valid](Transaction::validate) transaction that only reads, on the state at version `at`.
///
/// # Errors
/// See [`EvaluationError`].
pub fn query<V: KeyView>(
    transaction: &Transaction,
    view: &V,
    at: Version,
    has_history: bool,
) -> Result<TransactionResult, EvaluationError<V::Error>> {
    if !transaction.is_read_only() {
        return Err(Rejection::MalformedTransaction.into());
    }
    let (path, steps) = choose_path(transaction, view, has_history, Bounds::Usual)?;
    let reads = execute_gets(&steps, view, at).map_err(EvaluationError::Unreadable)?;
    Ok(TransactionResult { at, path, reads })
}

/// The version of the state on which a committed transaction was executed, given its result.
#[must_use]
pub fn version_seen(transaction: &Transaction, path: Path, deleted: u32, version: Version) -> Version {
    let is_put = |step: &&Step| matches!(step, Step::Put { .. } | Step::Update { .. });
    let is_change = deleted > 0 || transaction.steps_on(path).iter().any(is_put);
    if mutant!(UnchangedGetsReadEarlier => true, else is_change) { version.previous() } else { version }
}

/// The results of the gets of a transaction that was committed at `version` with this path. `before` is the state
/// that it has [seen](version_seen).
///
/// # Errors
/// The state cannot be read.
pub fn replay_gets<V: KeyView>(
    transaction: &Transaction,
    path: Path,
    version: Version,
    before: &V,
) -> Result<Vec<RangeResult>, V::Error> {
    execute_gets(&transaction.steps_on(path), before, version)
}

/// Decides the conditions. Returns the path, and its other steps.
pub(crate) fn choose_path<'t, V: KeyView>(
    transaction: &'t Transaction,
    view: &V,
    has_history: bool,
    bounds: Bounds,
) -> Result<(Path, Vec<&'t Step>), EvaluationError<V::Error>> {
    // Without history, these fields only tell whether a key exists.
    let needs_history = |test: &Test| match test.operand {
        Operand::Created(version) => version != Version::ZERO,
        Operand::Count(count) => count != 0,
        Operand::Version(_) | Operand::Lease(_) | Operand::Value(_) => false,
    };
    if !has_history && transaction.tests().any(needs_history) {
        return Err(Rejection::HistoryOff.into());
    }
    let mut examined = Examined { keys: 0, bytes: 0, bounds };
    transaction.resolve(|tests| {
        for test in tests {
            if !holds(test, view, &mut examined)? {
                return Ok(false);
            }
            mutant!(OnlyFirstTestCounts => break);
        }
        Ok(true)
    })
}

/// The amount of data that the tests of one transaction have read.
struct Examined {
    bounds: Bounds,
    keys: usize,
    bytes: usize,
}

impl Examined {
    fn check(&self) -> Result<(), Rejection> {
        self.bounds.check(Limit::TestedKeys, self.keys).and(self.bounds.check(Limit::TestedBytes, self.bytes))
    }
}

fn holds<V: KeyView>(
    test: &Test,
    view: &V,
    examined: &mut Examined,
) -> Result<bool, EvaluationError<V::Error>> {
    let projection = test.projection();
    let mut verdict = None;
    let scanned = view.scan(&test.span, Order::Ascending, projection, &mut |item| {
        examined.keys += 1;
        examined.bytes += if projection == Projection::Values { item.value.len() } else { 0 };
        let holds = *verdict.insert(test.holds_for(Some(&item)));
        if holds && examined.check().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(EvaluationError::Unreadable)?;
    examined.check()?;
    Ok(verdict.unwrap_or_else(|| test.holds_for(None)))
}

/// Executes the gets among `steps`, each on `before` with the earlier steps on top, which write at `version`.
fn execute_gets<V: KeyView>(
    steps: &[&Step],
    before: &V,
    version: Version,
) -> Result<Vec<RangeResult>, V::Error> {
    let end = steps.iter().rposition(|step| matches!(step, Step::Get { .. })).map_or(0, |last| last + 1);
    let mut view = PartialTransaction { before, puts: BTreeMap::new(), deleted: Vec::new() };
    let (mut reads, mut budget) = (Vec::new(), ResponseBudget::TRANSACTION);
    for step in &steps[..end] {
        match step {
            Step::Put { key, value, lease } => {
                let meta = KeyMeta::after(before.item(key, Projection::Keys)?.as_ref(), *lease);
                view.puts.insert(key.clone(), meta.item(key.clone(), value.clone(), version));
            }
            Step::Update { key, value, lease } => {
                let projection = if value.is_some() { Projection::Keys } else { Projection::Values };
                let Some(previous) = before.item(key, projection)? else { continue };
                let meta = KeyMeta::after(Some(&previous), lease.apply(previous.lease));
                let value = value.clone().unwrap_or(previous.value);
                view.puts.insert(key.clone(), meta.item(key.clone(), value, version));
            }
            Step::Delete { span } => mutant!(GetMissesOwnDeletes => (), else view.deleted.push(span)),
            Step::Get { span, options } => reads.push(read_range(&view, span, *options, &mut budget)?),
            _ => {}
        }
    }
    Ok(reads)
}

/// The state in the middle of a transaction. No key is both put and deleted.
struct PartialTransaction<'a, V> {
    before: &'a V,
    puts: BTreeMap<Bytes, KeyValue>,
    deleted: Vec<&'a Span>,
}

impl<V: KeyView> KeyView for PartialTransaction<'_, V> {
    type Error = V::Error;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), V::Error> {
        if span.is_empty() {
            return Ok(());
        }
        let puts =
            self.puts.range::<[u8], _>(span.bounds()).map(|(key, item)| (key.clone(), Some(item.clone())));
        let below = |visit: Visitor| {
            self.before.scan(span, order, projection, &mut |item| {
                let is_deleted = self.deleted.iter().any(|span| span.contains(&item.key));
                if is_deleted { ControlFlow::Continue(()) } else { visit(item) }
            })
        };
        match order {
            Order::Ascending => scan_layered(order, puts, below, visit),
            Order::Descending => scan_layered(order, puts.rev(), below, visit),
        }
    }
}
