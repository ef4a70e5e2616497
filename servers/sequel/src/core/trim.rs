//! Finds the requests that can be deleted from the log.

use quorumkv_mutants::mutant;

/// The number of requests retained after every server has executed them, so that one restored from a backup
/// can catch up.
pub const MIN_RETAINED: u64 = 1_000;

/// The maximum number of requests retained for offline servers. ZooKeeper holds all of them in memory, and
/// the list of their names has to stay below 1 MiB.
pub const MAX_RETAINED: u64 = 50_000;

/// The position up to which requests can be deleted. `end` is the position of the next request, `trimmed` the
/// current trim point, and `durable` the durable position of each known server.
#[must_use]
pub fn deletable(trimmed: u64, end: u64, durable: &[u64]) -> u64 {
    let slowest = durable.iter().copied().min().unwrap_or(trimmed).min(end);
    let unneeded = mutant!(TrimsWhatIsNeeded => end, else slowest.min(end.saturating_sub(MIN_RETAINED)));
    let too_many = end.saturating_sub(MAX_RETAINED);
    trimmed.max(unneeded).max(too_many)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_a_known_server_needs_are_retained_up_to_the_limit() {
        assert_eq!(deletable(0, 500, &[500, 500]), 0);
        assert_eq!(deletable(0, 5_000, &[5_000, 4_990]), 4_000);
        assert_eq!(deletable(0, 5_000, &[5_000, 200]), 200);
        assert_eq!(deletable(300, 5_000, &[5_000, 200]), 300, "nothing comes back");
        assert_eq!(
            deletable(0, 90_000, &[90_000, 200]),
            40_000,
            "a server that is away for long needs a copy"
        );
        assert_eq!(deletable(7, 900, &[]), 7);
        let wrap = 1 << 32;
        assert_eq!(
            deletable(0, wrap + 200, &[200]),
            wrap + 200 - MAX_RETAINED,
            "the same number is another position"
        );
    }

    #[test]
    fn the_list_of_all_requests_fits_one_answer_of_zookeeper() {
        let end = 1 << 40;
        let name = format!("r-{}", quorumkv_zookeeper::number_text(i32::MIN));
        assert!((end - deletable(0, end, &[0])) * (4 + name.len() as u64) < 1 << 20);
    }
}
