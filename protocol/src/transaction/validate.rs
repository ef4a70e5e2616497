//! The checks of a transaction that do not depend on the state.

use std::ops::Range;

use bytes::Bytes;

use super::{LeaseUpdate, Step, Transaction};
use crate::entry::is_key;
use crate::rejection::{Limit, Rejection};

impl Transaction {
    /// Checks the limits and the structure, and that no path writes a key twice, whichever is taken.
    ///
    /// # Errors
    /// The reason for which every node would reject it.
    pub fn validate(&self) -> Result<(), Rejection> {
        self.validate_within(|limit| limit)?;
        self.check_duplicates()
    }

    /// Checks the structure, and the limits that `applied` gives for the usual ones.
    pub(crate) fn validate_within(&self, applied: fn(Limit) -> Limit) -> Result<(), Rejection> {
        applied(Limit::Steps).check(self.steps.len())?;
        applied(Limit::Tests).check(self.tests().count())?;
        self.tests().try_for_each(|test| test.span.validate())?;
        self.steps.iter().try_for_each(validate_keys)?;
        applied(Limit::ValueBytes).check(self.lengths().1)?;
        applied(Limit::TransactionBytes).check(self.bytes())?;
        applied(Limit::Conditions).check(longest_path(&self.steps, 0, applied(Limit::Nesting))?)
    }

    /// Whether a [large transaction](crate::command::Command::LargeTransaction) can reach more conditions than a
    /// [`Path`](super::Path) records.
    #[must_use]
    pub fn exceeds_path(&self) -> bool {
        let exceeds = |conditions| Limit::Conditions.check(conditions).is_err();
        exceeds(self.steps.len()) && longest_path(&self.steps, 0, Limit::LargeNesting).is_ok_and(exceeds)
    }

    fn check_duplicates(&self) -> Result<(), Rejection> {
        let key_of = |(index, step): (usize, &Step)| Some((step.put_key()?.clone(), index));
        let is_write = |step: &&Step| step.put_key().is_some() || matches!(step, Step::Delete { .. });
        if self.steps.iter().filter(is_write).count() < 2 {
            return Ok(());
        }
        // Sorted, so that long keys are compared n log n times, and only indexes n² times.
        let mut puts: Vec<(Bytes, usize)> = self.steps.iter().enumerate().filter_map(key_of).collect();
        puts.sort_unstable();
        // The two branches of each condition around a step, innermost last.
        let mut enclosing: Vec<[Range<usize>; 2]> = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            while enclosing.pop_if(|[_, second]| second.end <= index).is_some() {}
            let (first, end) = match step {
                Step::Put { key, .. } | Step::Update { key, .. } => {
                    (puts.partition_point(|put| put.0 < key), puts.partition_point(|put| put.0 <= key))
                }
                Step::Delete { span } => {
                    let first = puts.partition_point(|put| put.0 < span.start());
                    (first, first + puts[first..].partition_point(|put| span.contains(&put.0)))
                }
                Step::If { then, otherwise, .. } => {
                    let second = index + 1 + *then as usize;
                    enclosing.push([index + 1..second, second..second + *otherwise as usize]);
                    continue;
                }
                Step::Get { .. } | Step::RequireVersion { .. } => continue,
            };
            let is_opposite = |put: &usize| {
                enclosing
                    .iter()
                    .any(|[first, second]| if first.contains(&index) { second } else { first }.contains(put))
            };
            let mut others = puts[first..end].iter().map(|put| put.1).filter(|&put| put != index);
            if let Some(put) = others.find(|put| !is_opposite(put)) {
                return Err(Rejection::DuplicateKey { step: u16::try_from(put).expect("steps are limited") });
            }
        }
        Ok(())
    }
}

fn validate_keys(step: &Step) -> Result<(), Rejection> {
    match step {
        Step::Put { key, .. } | Step::Update { key, .. } if !is_key(key) => {
            Err(Rejection::LimitExceeded(Limit::KeyBytes))
        }
        Step::Put { key, lease: Some(_), .. }
        | Step::Update { key, lease: LeaseUpdate::Set(Some(_)), .. } => {
            Limit::TrackedKeyBytes.check(key.len())
        }
        Step::Delete { span } | Step::Get { span, .. } => span.validate(),
        Step::Put { .. } | Step::Update { .. } | Step::If { .. } | Step::RequireVersion { .. } => Ok(()),
    }
}

/// Checks that the branches of a block at this depth fit in it. Returns the most conditions on one path.
fn longest_path(mut steps: &[Step], depth: usize, nesting: Limit) -> Result<usize, Rejection> {
    let mut conditions = 0;
    while let Some((step, rest)) = steps.split_first() {
        steps = rest;
        let Step::If { then, otherwise, .. } = *step else { continue };
        nesting.check(depth + 1)?;
        let mut longest = 0;
        for length in [then, otherwise] {
            let (branch, rest) =
                steps.split_at_checked(length as usize).ok_or(Rejection::MalformedTransaction)?;
            longest = longest.max(longest_path(branch, depth + 1, nesting)?);
            steps = rest;
        }
        conditions += 1 + longest;
    }
    Ok(conditions)
}
