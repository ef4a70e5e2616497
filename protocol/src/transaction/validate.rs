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
        Limit::Steps.check(self.steps.len())?;
        Limit::Tests.check(self.tests().count())?;
        self.tests().try_for_each(|test| test.span.validate())?;
        self.steps.iter().try_for_each(validate_keys)?;
        Limit::ValueBytes.check(self.lengths().1)?;
        Limit::TransactionBytes.check(self.bytes())?;
        Limit::Conditions.check(longest_path(&self.steps, 0)?)?;
        self.check_duplicates()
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
        for (index, step) in self.steps.iter().enumerate() {
            let (first, end) = match step {
                Step::Put { key, .. } | Step::Update { key, .. } => {
                    (puts.partition_point(|put| put.0 < key), puts.partition_point(|put| put.0 <= key))
                }
                Step::Delete { span } => {
                    let first = puts.partition_point(|put| put.0 < span.start());
                    (first, first + puts[first..].partition_point(|put| span.contains(&put.0)))
                }
                Step::If { .. } | Step::Get { .. } | Step::RequireVersion { .. } => continue,
            };
            let mut others = puts[first..end].iter().map(|put| put.1).filter(|&put| put != index).peekable();
            if others.peek().is_none() {
                continue;
            }
            let excluded = self.opposite_branches(index);
            if let Some(put) = others.find(|put| !excluded.iter().any(|branch| branch.contains(put))) {
                return Err(Rejection::DuplicateKey { step: u16::try_from(put).expect("steps are limited") });
            }
        }
        Ok(())
    }

    /// The steps that are never on one path with the step at `index`.
    fn opposite_branches(&self, index: usize) -> Vec<Range<usize>> {
        let opposite = |(at, step): (usize, &Step)| {
            let Step::If { then, otherwise, .. } = *step else { return None };
            let first = at + 1..at + 1 + then as usize;
            let second = first.end..first.end + otherwise as usize;
            if first.contains(&index) { Some(second) } else { second.contains(&index).then_some(first) }
        };
        self.steps[..index].iter().enumerate().filter_map(opposite).collect()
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
fn longest_path(mut steps: &[Step], depth: usize) -> Result<usize, Rejection> {
    let mut conditions = 0;
    while let Some((step, rest)) = steps.split_first() {
        steps = rest;
        let Step::If { then, otherwise, .. } = *step else { continue };
        Limit::Nesting.check(depth + 1)?;
        let mut longest = 0;
        for length in [then, otherwise] {
            let (branch, rest) =
                steps.split_at_checked(length as usize).ok_or(Rejection::MalformedTransaction)?;
            longest = longest.max(longest_path(branch, depth + 1)?);
            steps = rest;
        }
        conditions += 1 + longest;
    }
    Ok(conditions)
}
