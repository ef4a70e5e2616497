//! Combines the checks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::facts::{Facts, end};
use crate::operation::{Action, Operation, Outcome};
use crate::search::{self, Order};
use crate::stale::Stale;
use crate::versions::{self, Absences, Reads, SweepResult};
use crate::violation::Violation;
use crate::zones;

/// Limits of a search for one key: the maximum number of operations, and the most steps times operations,
/// which determines the memory.
const MAX_SEARCHED_OPERATIONS: usize = 20_000;
const MAX_SEARCH_COST: usize = 1_000_000_000;

/// The result of a successful check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// Operations in the history.
    pub operations: u64,
    /// Different keys in the history.
    pub keys: u64,
    /// Versions that were seen.
    pub versions: u64,
    /// Keys for which it was unclear which unanswered requests took effect, so that all orders were tried.
    pub searched: u64,
    /// Keys among them with too many orders to try. Nothing about them is known to be wrong.
    pub undecided: u64,
    /// The names of the undecided keys.
    pub undecided_keys: Vec<String>,
}

/// Checks that a history is linearizable, in the order of versions.
///
/// Keys that have to be searched are checked one by one. Their comparison with other keys assumes that any
/// number of their unanswered deletes took effect.
///
/// # Errors
/// A small set of operations that contradict each other.
pub fn check(operations: &[Operation]) -> Result<Checked, Box<Violation>> {
    let facts = Facts::new(operations)?;
    let passed = versions::pass(&facts, Reads::Fresh, Absences::Early)?;
    zones::check(&facts)?;
    let doubtful = in_doubt(&facts, Reads::Fresh, passed)?;
    search_keys(&facts, doubtful, |_| true)
}

/// Checks a history whose reads were served by single nodes from their own applied state. Such a read may be
/// stale; stale reads are counted. Everything else must hold as in other histories: the value was written,
/// under that version, before the response; and the writes are linearizable.
///
/// # Errors
/// A small set of operations that contradict each other.
pub fn check_local(operations: &[Operation]) -> Result<(Checked, Stale), Box<Violation>> {
    let facts = Facts::new(operations)?;
    let passed = versions::pass(&facts, Reads::Old, Absences::Early)?;
    let stale = passed.stale;
    let doubtful = in_doubt(&facts, Reads::Old, passed)?;
    let checked = search_keys(&facts, doubtful, |operation| operation.action != Action::Get)?;
    Ok((checked, stale))
}

/// The keys for which the unanswered requests may not suffice to explain the responses. If one placement of
/// the absences needs too many requests, another may not.
fn in_doubt(facts: &Facts<'_>, reads: Reads, passed: SweepResult) -> Result<BTreeSet<usize>, Box<Violation>> {
    let doubtful = passed.needs.assign(facts)?;
    if doubtful.is_empty() {
        return Ok(doubtful);
    }
    let cheaper = versions::pass(facts, reads, Absences::Cheap).and_then(|passed| passed.needs.assign(facts));
    Ok(cheaper.unwrap_or(doubtful))
}

fn counted(facts: &Facts<'_>) -> Checked {
    Checked {
        operations: facts.operations.len() as u64,
        keys: facts.chains.len() as u64,
        versions: facts.links.len() as u64,
        ..Checked::default()
    }
}

/// Tries all orders for some keys, and for some of the operations on them.
fn search_keys(
    facts: &Facts<'_>,
    keys: BTreeSet<usize>,
    counts: impl Fn(&Operation) -> bool,
) -> Result<Checked, Box<Violation>> {
    let mut checked = counted(facts);
    for key in keys {
        checked.searched += 1;
        let of_key = facts
            .operations
            .iter()
            .zip(&facts.keys)
            .filter(|(operation, of)| **of == key && counts(operation));
        let operations: Vec<Operation> = of_key.map(|(operation, _)| operation.clone()).collect();
        match explained(&operations) {
            Some(true) => {}
            None => {
                checked.undecided += 1;
                checked.undecided_keys.extend(operations.first().map(|operation| operation.key.clone()));
            }
            Some(false) => return Err(minimize(operations)),
        }
    }
    Ok(checked)
}

/// Whether some order explains the operations; `None` if finding out would cost too much.
fn explained(operations: &[Operation]) -> Option<bool> {
    let steps = MAX_SEARCH_COST / operations.len().max(1);
    if operations.len() > MAX_SEARCHED_OPERATIONS {
        None
    } else {
        search::within(operations, Order::Versions, steps as u64)
    }
}

/// Minimizes a contradiction by removing what it does not need: observations, and writes that ended before
/// the rest or came after it.
fn minimize(mut operations: Vec<Operation>) -> Box<Violation> {
    operations.sort_by_key(|operation| operation.called);
    // Starts with large chunks, because most of a long history has nothing to do with the contradiction.
    let mut chunk = operations.len().div_ceil(2);
    loop {
        let mut from = 0;
        while from < operations.len() {
            let to = (from + chunk).min(operations.len());
            let is_kept = |(at, operation): &(usize, &Operation)| {
                !(from..to).contains(at) || !is_observation(operation)
            };
            let rest: Vec<Operation> = operations
                .iter()
                .enumerate()
                .filter(is_kept)
                .map(|(_, operation)| operation.clone())
                .collect();
            if rest.len() < operations.len() && explained(&rest) == Some(false) {
                operations = rest;
            } else {
                from = to;
            }
        }
        if chunk <= 1 {
            break;
        }
        chunk = chunk.div_ceil(2);
    }
    let observed = || operations.iter().filter(|operation| is_observation(operation));
    let from = observed().map(|operation| operation.called).min().unwrap_or(0);
    let to = observed().map(end).max().unwrap_or(u64::MAX);
    let last = operations.iter().filter(|other| end(other) < from).max_by_key(|other| end(other));
    let shown = operations.iter().filter(|other| end(other) >= from && other.called <= to).chain(last);
    let reason = "No order explains the responses, whichever of the unanswered requests took effect.";
    Violation::new(reason, shown)
}

/// Whether a history without this operation is more permissive.
const fn is_observation(operation: &Operation) -> bool {
    matches!(operation.outcome, Outcome::Found { .. } | Outcome::Absent | Outcome::Mismatch { .. })
}
