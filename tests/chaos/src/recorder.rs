//! Records the history of all clients.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use quorumkv_checker::{Action, Operation, Outcome};
use serde::Serialize;

/// The history so far, and when writes were last acknowledged.
#[derive(Debug)]
pub struct Recorder {
    begun: Instant,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    operations: Vec<Operation>,
    file: Option<BufWriter<File>>,
    /// Moments at which a write was acknowledged, as gaps longer than this between two of them.
    last_write: Instant,
    gaps: Vec<(Instant, Duration)>,
}

/// The minimum gap between writes that is recorded; shorter ones are not significant.
const GAP: Duration = Duration::from_millis(50);

impl Recorder {
    /// Starts a history, which is also written to a file as JSON lines.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn new(file: Option<&Path>) -> Result<Self> {
        let create = |path: &Path| {
            Ok(BufWriter::new(File::create(path).with_context(|| format!("make {}", path.display()))?))
        };
        let file = file.map(create).transpose().map_err(|error: anyhow::Error| error)?;
        let begun = Instant::now();
        let inner = Inner { operations: Vec::new(), file, last_write: begun, gaps: Vec::new() };
        Ok(Self { begun, inner: Mutex::new(inner) })
    }

    /// Nanoseconds since the history began.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("no run takes centuries")
    }

    /// Adds a completed operation.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn add(&self, operation: Operation) -> Result<()> {
        let mut inner = self.inner.lock();
        if matches!(operation.outcome, Outcome::Applied { .. }) {
            let now = Instant::now();
            let gap = now - inner.last_write;
            if gap > GAP {
                inner.gaps.push((now, gap));
            }
            inner.last_write = now;
        }
        if let Some(file) = &mut inner.file {
            serde_json::to_writer(&mut *file, &operation)?;
            file.write_all(b"\n")?;
        }
        inner.operations.push(operation);
        Ok(())
    }

    /// The longest gap between acknowledged writes that ends after `since`.
    #[must_use]
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let inner = self.inner.lock();
        let over = inner.gaps.iter().rev().take_while(|(end, _)| *end >= since).map(|(_, gap)| *gap);
        over.max().unwrap_or_default().max(inner.last_write.elapsed())
    }

    /// The number of operations.
    #[must_use]
    pub fn count(&self) -> usize {
        self.inner.lock().operations.len()
    }

    /// All operations, when the last client has stopped.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn take(&self) -> Result<Vec<Operation>> {
        let mut inner = self.inner.lock();
        if let Some(file) = &mut inner.file {
            file.flush()?;
        }
        Ok(std::mem::take(&mut inner.operations))
    }
}

/// The name of an operation's action.
#[must_use]
pub const fn action_name(action: &Action) -> &'static str {
    match action {
        Action::Get => "get",
        Action::Put { .. } => "put",
        Action::Delete => "delete",
        Action::CompareAndSet { .. } => "compare-and-set",
    }
}

/// The name of an operation's outcome.
#[must_use]
pub const fn outcome_name(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Found { .. } | Outcome::Absent | Outcome::Applied { .. } => "ok",
        Outcome::Mismatch { .. } => "mismatch",
        Outcome::Failed => "failed",
        Outcome::Unknown => "unknown",
    }
}

/// Counts operations by action and outcome.
#[must_use]
pub fn tally(operations: &[Operation]) -> BTreeMap<&'static str, BTreeMap<&'static str, u64>> {
    let mut tally: BTreeMap<_, BTreeMap<_, u64>> = BTreeMap::new();
    for operation in operations {
        let outcomes = tally.entry(action_name(&operation.action)).or_default();
        *outcomes.entry(outcome_name(&operation.outcome)).or_default() += 1;
    }
    tally
}

/// Answered operations per second.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
pub struct Rate {
    /// The mean, which includes the outages.
    pub mean: u64,
    /// In the best second.
    pub peak: u64,
}

/// The rate during a period of the history.
#[must_use]
pub fn rate(operations: &[Operation], period: &Range<u64>) -> Rate {
    const SECOND: u64 = 1_000_000_000;
    let mut counts = BTreeMap::<u64, u64>::new();
    let answered = operations.iter().filter(|operation| operation.outcome != Outcome::Failed);
    for returned in answered.filter_map(|operation| operation.returned).filter(|at| period.contains(at)) {
        *counts.entry(returned / SECOND).or_default() += 1;
    }
    let seconds = (period.end - period.start).div_ceil(SECOND).max(1);
    Rate { mean: counts.values().sum::<u64>() / seconds, peak: counts.into_values().max().unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_counts_answers_within_the_period_and_its_outages() {
        let get = |ms: u64, outcome| {
            let returned = Some(ms * 1_000_000);
            Operation { client: 0, key: String::new(), called: 0, returned, action: Action::Get, outcome }
        };
        let mut operations =
            Vec::from([900, 1000, 1100, 1200, 1300, 3000].map(|ms| get(ms, Outcome::Absent)));
        operations.extend([1400, 2500].map(|ms| get(ms, Outcome::Failed)));
        assert_eq!(rate(&operations, &(1_000_000_000..3_000_000_000)), Rate { mean: 2, peak: 4 });
    }
}
