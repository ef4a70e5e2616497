//! The queue of a lock or an election: one rule for kvd's clients and for etcd's (docs/kvd/leases.md#locks).
//!
//! Each contender has the key `NAME/LEASE`, which is attached to its lease. The key with the lowest [`rank`] holds
//! the lock, and every other waits for the one before it.

use bytes::Bytes;

use crate::ids::{LeaseId, Version};
use crate::range::{KeyValue, Span};

/// Follows a contender's key in the key of its proclamation. While history is off, a put of the contender's key
/// itself would change its rank.
const PROCLAMATION: &[u8] = b"/value";

/// The lowest lease id that both kinds of clients spell alike.
pub const FIRST_UNPADDED_LEASE: LeaseId = LeaseId::new(1 << 60);

/// The ids that servers draw are above this, and the numbers in ordinary keys, such as dates, below it.
const FIRST_DRAWN_LEASE: LeaseId = LeaseId::new(1 << 44);

/// The keys of one lock or election.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Queue {
    prefix: Bytes,
}

impl Queue {
    /// The queue with this name.
    #[must_use]
    pub fn new(name: &[u8]) -> Self {
        Self { prefix: [name, b"/"].concat().into() }
    }

    /// The queue in which this is the key of that lease.
    #[must_use]
    pub fn of_key(key: &Bytes, lease: LeaseId) -> Option<Self> {
        let end = key.iter().rposition(|&byte| byte == b'/')? + 1;
        let queue = Self { prefix: key.slice(..end) };
        (queue.lease_named_by(key) == Some(lease)).then_some(queue)
    }

    /// `NAME/`.
    #[must_use]
    pub const fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// The span that has all its keys.
    #[must_use]
    pub fn span(&self) -> Span {
        Span::prefix(self.prefix.clone())
    }

    /// The key of a lease for kvd's clients, with 16 hex digits. Stored locks have this form.
    #[must_use]
    pub fn key(&self, lease: LeaseId) -> Bytes {
        [&self.prefix, lease.to_string().as_bytes()].concat().into()
    }

    /// The key of a lease for etcd's clients: a signed hex number without padding.
    #[must_use]
    pub fn etcd_key(&self, lease: LeaseId) -> Bytes {
        let lease = lease.get().cast_signed();
        let sign = if lease < 0 { "-" } else { "" };
        [&self.prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
    }

    /// Other keys may have the prefix too, such as those of the lock `NAME/other`.
    #[must_use]
    pub fn is_contender(&self, item: &KeyValue) -> bool {
        let (Some(named), Some(lease)) = (self.lease_named_by(&item.key), item.lease) else { return false };
        // A leader that clientv3 resumes in a new session puts its old key with the new lease.
        named == lease || (item.count > 1 && named >= FIRST_DRAWN_LEASE)
    }

    fn lease_named_by(&self, key: &[u8]) -> Option<LeaseId> {
        let digits = str::from_utf8(key.strip_prefix(&*self.prefix)?).ok()?;
        let signed = || i64::from_str_radix(digits, 16).map(i64::cast_unsigned);
        u64::from_str_radix(digits, 16).or_else(|_| signed()).ok().map(LeaseId::new)
    }
}

/// A contender's position in its queue, and its fencing version.
#[must_use]
pub const fn rank(contender: &KeyValue) -> Version {
    contender.created
}

/// The key in which kvd's clients publish later values of the contender with this key. It counts if it is newer
/// than that key: an older one was left by an earlier candidacy.
#[must_use]
pub fn proclamation_key(contender: &[u8]) -> Bytes {
    [contender, PROCLAMATION].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::KeyMeta;

    fn item(key: impl Into<Bytes>, lease: Option<LeaseId>, updates: u64) -> KeyValue {
        KeyMeta { lease, updates, ..KeyMeta::default() }.item(key.into(), Bytes::new(), Version::new(1))
    }

    #[test]
    fn keys_are_spelled_as_go_spells_them() {
        let key = |name: &[u8], lease: i64| Queue::new(name).etcd_key(LeaseId::new(lease.cast_unsigned()));
        assert_eq!(key(b"a", 0x0abc), "a/abc");
        assert_eq!(key(b"a/", -31), "a//-1f");
        assert_eq!(key(b"", i64::MIN), "/-8000000000000000");
    }

    #[test]
    fn both_spellings_of_any_lease_contend() {
        let queue = Queue::new(b"a");
        for lease in [1, 0xabc, 1 << 60, 1 << 63, u64::MAX].map(LeaseId::new) {
            for key in [queue.key(lease), queue.etcd_key(lease)] {
                assert_eq!(Queue::of_key(&key, lease).as_ref(), Some(&queue));
                assert!(queue.is_contender(&item(key, Some(lease), 0)), "{lease}");
            }
        }
        assert_eq!(queue.key(FIRST_UNPADDED_LEASE), queue.etcd_key(FIRST_UNPADDED_LEASE));
    }

    #[test]
    fn a_resumed_leader_contends_and_other_keys_do_not() {
        let (queue, lease) = (Queue::new(b"a"), Some(LeaseId::new(7)));
        assert!(queue.is_contender(&item("a/694d71ddacfda227", lease, 1)));
        for key in ["a/", "a/8", "a/20261229", "a/b/7", "a/7/value", "ab/7"] {
            assert!(!queue.is_contender(&item(key, lease, 1)), "{key}");
        }
        assert!(!queue.is_contender(&item("a/7", None, 0)));
    }
}
