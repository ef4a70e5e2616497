//! The gap in the versions between an old cluster and its successor.
//!
//! The old cluster may have handed out versions after the last one that is kept. If the new one used them again, a
//! compare-and-set or a fencing version from the old one would pass, and a watch would skip changes.

use std::time::{Duration, SystemTime};

use quorumkv_protocol::Version;

use crate::RecoverError;

/// The default bump for data of no age. It covers clocks that differ.
const MIN_BUMP: u64 = 1_000_000_000;

/// More versions than any cluster uses in a second.
const VERSIONS_PER_SECOND: u64 = 1_000_000;

/// The start of 2026, since 1970. Data without a date counts as written then.
const UNDATED: Duration = Duration::from_secs(1_767_225_600);

/// The highest version at which a log may begin. It leaves the log as many again within a signed 64-bit number.
pub const MAX_VERSION: u64 = 1 << 62;

/// The default bump for data that was last written at this time. It grows with every second, so a second restore
/// of one backup also begins above the first.
pub fn default(written: SystemTime, now: SystemTime) -> u64 {
    let age = now.duration_since(written).unwrap_or_default();
    age.as_secs().saturating_mul(VERSIONS_PER_SECOND).saturating_add(MIN_BUMP)
}

/// The default bump for a snapshot of etcd, which does not say when it was taken. The time of its file would
/// not do: a fresh copy would begin below the cluster that was restored from the same snapshot before.
pub fn undated(now: SystemTime) -> u64 {
    default(SystemTime::UNIX_EPOCH + UNDATED, now)
}

/// The last version that the new cluster skips.
pub fn apply(last: Version, bump: u64) -> Result<Version, RecoverError> {
    let bumped = last.get().checked_add(bump).filter(|&version| version <= MAX_VERSION);
    bumped.map(Version::new).ok_or(RecoverError::Bump { last, bump })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_grows_with_the_age_and_ignores_a_clock_that_is_behind() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        assert_eq!(default(at(100), at(100)), 1_000_000_000);
        assert_eq!(default(at(100), at(3700)), 4_600_000_000);
        assert_eq!(default(at(100), at(0)), 1_000_000_000);
        assert_eq!([0, UNDATED.as_secs() + 2].map(|now| undated(at(now))), [1_000_000_000, 1_002_000_000]);
    }

    #[test]
    fn a_bump_must_leave_versions_for_the_new_log() {
        let last = Version::new(7);
        assert_eq!(apply(last, 0).unwrap(), last);
        assert_eq!(apply(last, MAX_VERSION - 7).unwrap().get(), MAX_VERSION);
        assert!(apply(last, MAX_VERSION - 6).is_err() && apply(last, u64::MAX).is_err());
    }
}
