//! Decides whether the disk is nearly full. Free space is measured by bytes as well as by time, since a fast
//! producer would use up the reserve between two ticks.

/// Records are refused if the disk would have less free space than this.
const MIN_FREE: u64 = 256 << 20;

/// Free space is measured again after this many bytes of records.
const MEASURE_BYTES: u64 = 8 << 20;

/// A record is written to the log, and to its partition.
const COPIES: u64 = 2;

/// Counts the records that a measurement of the free space does not show.
#[derive(Default, Debug)]
pub(super) struct SpaceMonitor {
    /// Bytes since the last measurement.
    unmeasured: u64,
    /// Bytes received from producers and not yet proposed.
    unproposed: u64,
}

impl SpaceMonitor {
    /// Counts bytes received from a producer.
    pub(super) const fn received(&mut self, bytes: u64) {
        self.unmeasured += bytes;
        self.unproposed += bytes;
    }

    /// Counts logged bytes. All accepted records have been proposed by now.
    pub(super) const fn logged(&mut self, bytes: u64) {
        self.unmeasured += bytes.saturating_sub(self.unproposed);
        self.unproposed = 0;
    }

    pub(super) const fn is_due(&self) -> bool {
        self.unmeasured >= MEASURE_BYTES
    }

    /// Whether the disk is nearly full once the `backlog` of the replica and all received bytes are written.
    pub(super) const fn is_full(&mut self, free: u64, backlog: u64) -> bool {
        self.unmeasured = 0;
        free < MIN_FREE + COPIES * (backlog + self.unproposed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_refused_before_it_reaches_the_reserve() {
        let (mut space, free) = (SpaceMonitor::default(), MIN_FREE + (100 << 20));
        let accepted = (0..1_000).take_while(|_| {
            space.received(1 << 20);
            !(space.is_due() && space.is_full(free, 10 << 20))
        });
        assert_eq!(accepted.count(), 47);
    }

    #[test]
    fn a_follower_measures_by_what_it_logs() {
        let mut space = SpaceMonitor::default();
        space.logged(MEASURE_BYTES);
        assert!(space.is_due() && space.is_full(MIN_FREE - 1, 0) && !space.is_due());
    }
}
