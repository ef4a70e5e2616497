//! A bounded index from versions to times.

use quorumkv_protocol::Version;
use quorumkv_protocol::history::CommitTime;

/// A full index merges neighbours, until a quarter of it is free.
pub(super) const MAX_PERIODS: usize = 32_768;

/// One observation of the state. Times are Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// No version after `applied` was committed before this time.
    pub(super) confirmed_ms: Option<u64>,
    pub(super) applied: Version,
    pub(super) time_ms: u64,
}

/// The bounds for the versions after those of the previous period, up to `last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Period {
    pub(super) last: Version,
    /// Zero if it is unknown.
    pub(super) earliest_ms: u64,
    pub(super) latest_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct TimeIndex {
    periods: Vec<Period>,
    /// The lower bound for the versions after the last period.
    floor_ms: u64,
}

impl TimeIndex {
    pub(super) fn new(periods: Vec<Period>) -> Self {
        Self { floor_ms: periods.last().map_or(0, |period| period.earliest_ms), periods }
    }

    pub(super) fn periods(&self) -> &[Period] {
        &self.periods
    }

    /// Returns the period that the sample adds, if it shows new versions.
    pub(super) fn observe(&mut self, sample: Sample) -> Option<Period> {
        let known = self.periods.last().map_or(Version::ZERO, |period| period.last);
        let period = (sample.applied > known).then(|| self.period_until(sample));
        self.periods.extend(period);
        self.floor_ms = sample.confirmed_ms.unwrap_or(self.floor_ms);
        period
    }

    pub(super) fn time_of(&self, version: Version, now: Sample) -> CommitTime {
        let recorded = self.periods.get(self.periods.partition_point(|period| period.last < version));
        let period = recorded.copied().unwrap_or_else(|| self.period_until(now));
        if version == Version::ZERO || version > period.last {
            return CommitTime::default();
        }
        CommitTime {
            earliest_ms: Some(period.earliest_ms).filter(|&ms| ms > 0),
            latest_ms: Some(period.latest_ms),
        }
    }

    /// Merges the periods that are shortest for their age, if the index is full. Returns whether it was.
    pub(super) fn thin(&mut self, now_ms: u64) -> bool {
        if self.periods.len() < MAX_PERIODS {
            return false;
        }
        let mut age_per_length = 8_192;
        while self.periods.len() > MAX_PERIODS / 4 * 3 {
            self.periods.dedup_by(|next, kept| {
                let (earliest_ms, latest_ms) =
                    (kept.earliest_ms.min(next.earliest_ms), kept.latest_ms.max(next.latest_ms));
                let is_short = latest_ms.abs_diff(earliest_ms).saturating_mul(age_per_length)
                    <= now_ms.abs_diff(latest_ms);
                if is_short {
                    *kept = Period { last: next.last, earliest_ms, latest_ms };
                }
                is_short
            });
            age_per_length /= 2;
        }
        true
    }

    const fn period_until(&self, sample: Sample) -> Period {
        // The clock may have been set back.
        let earliest_ms = if self.floor_ms <= sample.time_ms { self.floor_ms } else { 0 };
        Period { last: sample.applied, earliest_ms, latest_ms: sample.time_ms }
    }
}
