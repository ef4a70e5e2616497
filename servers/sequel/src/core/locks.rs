//! The table of advisory locks that all servers share.
//!
//! Each server changes only the entries of its own clients, and those of servers that are gone. Every operation
//! is idempotent, so a server whose update may have been lost applies it again.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum number of held and awaited locks in a cluster. The table is one znode.
pub const MAX_LOCKS: usize = 5_000;

/// An advisory lock of PostgreSQL, in one of its two modes.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Lock {
    /// The key, or two keys of 32 bits.
    pub key: i64,
    /// Whether it has two keys. Such locks are distinct from those with one.
    pub is_pair: bool,
    /// Whether it excludes only the exclusive mode.
    pub is_shared: bool,
}

/// A client's session.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockOwner {
    /// The ZooKeeper session of its server.
    pub server: i64,
    /// Its number on that server.
    pub client: u64,
}

/// A lock that a session holds or waits for.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    /// The session.
    pub owner: LockOwner,
    /// The lock.
    pub lock: Lock,
    /// Whether the session holds it.
    pub is_granted: bool,
}

/// Why a request is not granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial {
    /// Another session holds the lock, or is ahead in its queue.
    Busy,
    /// The holder waits for the requester.
    Deadlock,
    /// The table has [`MAX_LOCKS`] entries.
    Full,
}

/// All claims. This is a stored format.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct LockTable {
    /// A database at this position of the log has all writes that were made under released locks.
    pub position: u64,
    /// In the order of their arrival.
    claims: Vec<Claim>,
}

impl Lock {
    /// Parses the form that `Display` and `locks.sql` write.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (key, flags) = text.split_once(',')?;
        let (is_pair, is_shared) = flags.split_once(',')?;
        Some(Self {
            key: key.parse().ok()?,
            is_pair: is_pair.parse().ok()?,
            is_shared: is_shared.parse().ok()?,
        })
    }

    fn has_key_of(self, other: Self) -> bool {
        (self.key, self.is_pair) == (other.key, other.is_pair)
    }
}

impl fmt::Display for Lock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{},{},{}", self.key, self.is_pair, self.is_shared)
    }
}

impl LockTable {
    /// Requests a lock. `None` means that the request is queued, and has to be repeated when the table changes.
    pub fn request(&mut self, owner: LockOwner, lock: Lock, waits: bool) -> Option<Result<(), Denial>> {
        let known = self.claims.iter().position(|claim| (claim.owner, claim.lock) == (owner, lock));
        let at = known.unwrap_or(self.claims.len());
        if known.is_none() {
            if at >= MAX_LOCKS {
                return Some(Err(Denial::Full));
            }
            self.claims.push(Claim { owner, lock, is_granted: false });
        }
        // As in PostgreSQL, a request passes the queue if that would otherwise wait for the requester.
        let may_pass = || {
            self.blockers(at, false).next().is_none()
                && self.claims.iter().any(|claim| claim.owner == owner && claim.is_granted)
                && self.waits_for_itself(at, true)
        };
        if self.claims[at].is_granted || self.blockers(at, true).next().is_none() || waits && may_pass() {
            self.claims[at].is_granted = true;
            return Some(Ok(()));
        }
        if waits && !self.waits_for_itself(at, false) {
            return None;
        }
        self.claims.remove(at);
        Some(Err(if waits { Denial::Deadlock } else { Denial::Busy }))
    }

    /// Removes all other claims. Their owners' writes are before `position`.
    pub fn retain(&mut self, position: u64, keeps: impl Fn(&Claim) -> bool) {
        if self.claims.extract_if(.., |claim| !keeps(claim)).filter(|claim| claim.is_granted).count() > 0 {
            self.position = self.position.max(position);
        }
    }

    /// The servers that have claims.
    #[must_use]
    pub fn servers(&self) -> BTreeSet<i64> {
        self.claims.iter().map(|claim| claim.owner.server).collect()
    }

    /// The holders for which a claim waits, and optionally the sessions that are ahead in the queue.
    fn blockers(&self, at: usize, with_queue: bool) -> impl Iterator<Item = LockOwner> {
        let Claim { owner, lock, .. } = self.claims[at];
        self.claims.iter().enumerate().filter_map(move |(index, other)| {
            let conflicts = other.lock.has_key_of(lock) && !(lock.is_shared && other.lock.is_shared);
            let counts = other.is_granted || with_queue && index < at;
            (conflicts && counts && other.owner != owner).then_some(other.owner)
        })
    }

    fn waits_for_itself(&self, at: usize, with_queue: bool) -> bool {
        let (mut pending, mut reached) = (vec![at], BTreeSet::new());
        while let Some(next) = pending.pop() {
            for owner in self.blockers(next, with_queue).filter(|owner| reached.insert(*owner)) {
                pending
                    .extend(self.claims.iter().position(|claim| claim.owner == owner && !claim.is_granted));
            }
        }
        reached.contains(&self.claims[at].owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::MAX_BATCH;

    const A: LockOwner = LockOwner { server: 1, client: 1 };
    const B: LockOwner = LockOwner { server: 1, client: 2 };
    const C: LockOwner = LockOwner { server: 2, client: 1 };
    const GRANTED: Option<Result<(), Denial>> = Some(Ok(()));

    const fn exclusive(key: i64) -> Lock {
        Lock { key, is_pair: false, is_shared: false }
    }

    const fn shared(key: i64) -> Lock {
        Lock { is_shared: true, ..exclusive(key) }
    }

    #[test]
    fn waiters_are_served_in_order_and_learn_the_position_of_the_release() {
        let mut table = LockTable::default();
        assert_eq!(table.request(A, shared(1), true), GRANTED);
        assert_eq!(table.request(B, Lock { is_pair: true, ..exclusive(1) }, false), GRANTED);
        assert_eq!(table.request(B, exclusive(1), true), None);
        let before = table.clone();
        assert_eq!(table.request(A, shared(1), false), GRANTED);
        assert_eq!(table.request(C, shared(1), false), Some(Err(Denial::Busy)));
        assert_eq!(table, before);
        assert_eq!(table.request(C, shared(1), true), None);
        table.retain(7, |claim| claim.owner != A);
        assert_eq!(table.request(C, shared(1), true), None);
        assert_eq!(table.request(B, exclusive(1), true), GRANTED);
        table.retain(5, |claim| claim.owner != B);
        assert_eq!((table.request(C, shared(1), true), table.position), (GRANTED, 7));
    }

    #[test]
    fn only_the_request_that_closes_a_cycle_fails() {
        let mut table = LockTable::default();
        for (owner, key) in [(A, 1), (B, 2), (C, 3)] {
            assert_eq!(table.request(owner, exclusive(key), true), GRANTED);
        }
        assert_eq!(table.request(A, exclusive(2), true), None);
        assert_eq!(table.request(B, exclusive(3), true), None);
        assert_eq!(table.request(C, shared(1), true), Some(Err(Denial::Deadlock)));
        assert_eq!(table.request(A, exclusive(2), true), None);
    }

    #[test]
    fn a_holder_passes_the_sessions_that_wait_for_it() {
        let mut table = LockTable::default();
        assert_eq!(table.request(A, shared(1), true), GRANTED);
        assert_eq!(table.request(B, exclusive(1), true), None);
        assert_eq!(table.request(A, exclusive(1), true), GRANTED);
    }

    #[test]
    fn a_full_table_fits_into_a_znode_and_refuses_more() {
        let owner = LockOwner { server: i64::MIN, client: u64::MAX };
        let claims = (i64::MIN..).map(|key| Claim { owner, lock: exclusive(key), is_granted: true });
        let mut table = LockTable { position: u64::MAX, claims: claims.take(MAX_LOCKS).collect() };
        assert!(postcard::to_allocvec(&table).expect("it encodes").len() < MAX_BATCH);
        assert_eq!(table.request(A, exclusive(1), true), Some(Err(Denial::Full)));
        assert_eq!(table.request(owner, exclusive(i64::MIN), true), GRANTED);
    }
}
