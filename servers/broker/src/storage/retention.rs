//! The rules by which segments age. Timestamps come from producers, and may be missing or implausible.

use std::time::SystemTime;

use quorumkv_mutants::mutant;

/// The time from which the age of a record counts: its timestamp, unless it has none or one that was in the
/// future when it was written.
#[must_use]
pub fn age_origin_ms(time_ms: i64, written_ms: i64) -> i64 {
    let is_plausible = mutant!(RetentionTrustsTimestamps => true, else (0..written_ms).contains(&time_ms));
    if is_plausible { time_ms } else { written_ms }
}

/// The time that a segment would span with its next batch. Timestamps decide where they can, so that all
/// brokers roll at the same offsets.
pub(super) fn span_ms(first_ms: i64, created_ms: i64, next_ms: i64, now_ms: i64) -> i64 {
    if (0..=now_ms).contains(&first_ms) && next_ms > first_ms {
        next_ms - first_ms
    } else {
        // Timestamps that are missing, constant or decreasing would never roll the segment.
        now_ms - created_ms
    }
}

/// The wall clock, in Unix milliseconds.
pub(crate) fn now_ms() -> i64 {
    milliseconds(SystemTime::now())
}

pub(super) fn milliseconds(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_rolls_by_the_clock_unless_its_timestamps_advance() {
        let span = |first_ms, next_ms| span_ms(first_ms, 1_000, next_ms, 9_000);
        assert_eq!(
            [span(500, 700), span(-1, 700), span(i64::MAX, 700), span(500, -1)],
            [200, 8_000, 8_000, 8_000]
        );
        assert_eq!([span(500, 400), span(500, 500)], [8_000; 2]);
    }
}
