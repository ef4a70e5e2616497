//! Tracks the size of the history by version, so that it can be compacted to a size without being read.

use bytes::BufMut;
use quorumkv_protocol::Version;

use crate::format::{Malformed, take};

/// A bucket of several versions holds at most this fraction of the total, or a minimum. So their number grows with
/// the logarithm of the size, and the error stays near one percent.
const BUCKETS_PER_TOTAL: u64 = 128;
const MIN_BUCKET_BYTES: u64 = 1 << 10;

/// The bytes that ranges of versions have added to the history, oldest first.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Ledger {
    buckets: Vec<Bucket>,
    total: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Bucket {
    first: Version,
    last: Version,
    bytes: u64,
}

impl Bucket {
    /// The bytes from a version on, if they are spread evenly.
    fn bytes_from(&self, mark: Version) -> u64 {
        if mark > self.last {
            return 0;
        }
        let versions = |from: Version| u128::from(self.last.since(from)) + 1;
        let bytes = u128::from(self.bytes) * versions(mark.max(self.first)) / versions(self.first);
        u64::try_from(bytes).expect("a part is no larger than the whole")
    }
}

impl Ledger {
    /// Adds a change. Changes come in the order of their versions.
    pub(crate) fn add(&mut self, version: Version, bytes: u64) {
        let capacity = (self.total / BUCKETS_PER_TOTAL).max(MIN_BUCKET_BYTES);
        self.total += bytes;
        match &mut self.buckets[..] {
            [.., newest] if version <= newest.last => newest.bytes += bytes,
            // A version joins a bucket only when its size is known. A large one, such as the delete of a range, keeps
            // its own: a compaction at that version must not spread its bytes over the earlier ones.
            [.., earlier, newest] if earlier.bytes + newest.bytes <= capacity => {
                (earlier.last, earlier.bytes) = (newest.last, earlier.bytes + newest.bytes);
                *newest = Bucket { first: version, last: version, bytes };
            }
            _ => self.buckets.push(Bucket { first: version, last: version, bytes }),
        }
    }

    /// Forgets the changes before a compaction mark, and returns their bytes.
    pub(crate) fn compact(&mut self, mark: Version) -> u64 {
        let before = self.total;
        self.buckets.retain(|bucket| bucket.last >= mark);
        if let Some(bucket) = self.buckets.first_mut() {
            *bucket = Bucket { first: bucket.first.max(mark), bytes: bucket.bytes_from(mark), ..*bucket };
        }
        self.total = self.bytes_from(mark);
        before - self.total
    }

    /// The bytes of the changes from a version on.
    pub(crate) fn bytes_from(&self, mark: Version) -> u64 {
        self.buckets.iter().map(|bucket| bucket.bytes_from(mark)).sum()
    }

    /// The lowest version, from `mark` on, after which at most so many bytes follow.
    pub(crate) fn start_within(&self, mark: Version, max_bytes: u64) -> Version {
        let mut bytes = 0;
        let exceeding = self.buckets.iter().rev().find(|bucket| {
            bytes += bucket.bytes_from(mark);
            bytes > max_bytes
        });
        exceeding.map_or(mark, |bucket| bucket.last.next())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = Vec::new();
        for Bucket { first, last, bytes } in &self.buckets {
            [first.get(), last.get(), *bytes].into_iter().for_each(|number| value.put_u64(number));
        }
        value
    }

    pub(crate) fn decode(mut value: &[u8]) -> Result<Self, Malformed> {
        let mut ledger = Self::default();
        while !value.is_empty() {
            ledger.decode_bucket(&mut value).ok_or(Malformed("the size of the history"))?;
        }
        Ok(ledger)
    }

    fn decode_bucket(&mut self, value: &mut &[u8]) -> Option<()> {
        let (first, last, bytes) = (Version::new(take(value)?), Version::new(take(value)?), take(value)?);
        self.total = self.total.checked_add(bytes)?;
        self.buckets.push(Bucket { first, last, bytes });
        (first <= last && last.get() < u64::MAX).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_at_a_large_delete_still_counts_all_of_it() {
        let (mut ledger, delete) = (Ledger::default(), Version::new(20));
        (1..20).for_each(|put| ledger.add(Version::new(put), 40));
        [40, 100 << 20].into_iter().for_each(|bytes| ledger.add(delete, bytes));
        (21..30).for_each(|put| ledger.add(Version::new(put), 40));
        assert_eq!(ledger.compact(delete), 19 * 40);
        assert_eq!(ledger.start_within(delete, 16 << 20), delete.next());
        assert_eq!(ledger.compact(delete.next()), 40 + (100 << 20));
    }

    #[test]
    fn a_large_history_has_few_buckets_and_a_small_error() {
        let (mut ledger, start) = (Ledger::default(), 1 << 50);
        let at = |number: u64| Version::new(start + number);
        (0..1_000_000).for_each(|number| ledger.add(at(number), 1000));
        assert!(ledger.buckets.len() < 2000, "{}", ledger.buckets.len());
        assert_eq!(ledger.bytes_from(Version::ZERO), 1_000_000_000);
        assert_eq!(ledger.bytes_from(at(900_000)), 100_000_000);
        assert_eq!(ledger.start_within(at(5), 1_000_000_000), at(5));
        assert!((at(750_000)..at(760_000)).contains(&ledger.start_within(at(5), 250_000_000)));
        assert_eq!(ledger.start_within(at(5), 0), at(1_000_000));

        ledger.compact(at(900_000));
        assert_eq!((ledger.total, ledger.bytes_from(Version::ZERO)), (100_000_000, 100_000_000));
        assert_eq!(Ledger::decode(&ledger.encode()).as_ref(), Ok(&ledger));
        ledger.compact(at(1_000_000));
        assert_eq!(ledger, Ledger::default());
    }
}
