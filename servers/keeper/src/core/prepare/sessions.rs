//! Prepares the changes that the server initiates: closing sessions, and reaping containers and TTL znodes.

use std::sync::Arc;

use super::PendingChanges;
use super::pending::Created;
use crate::core::tree::Tree;
use crate::core::txn::{Change, ZnodeOwner};
use crate::wire::path;

/// The maximum total length of the paths that one transaction deletes when a session closes. This is below
/// the limit of one log record.
const MAX_CLOSE_BYTES: usize = 1 << 20;

/// The maximum encoding overhead of a path in the log.
const PATH_OVERHEAD: usize = 6;

impl PendingChanges {
    /// Closes a session, and deletes its ephemeral znodes, including pending ones. From then on, the session
    /// accepts no requests.
    ///
    /// Returns the changes for the transactions from `zxid` on. The last one closes the session. There are
    /// others only if the paths are too long for one transaction.
    pub(crate) fn close_session(&mut self, tree: &Tree, session: i64, mut zxid: i64) -> Vec<Change> {
        self.check_order(tree, zxid);
        let (applied, pending) = self.ephemerals_of(tree, session);
        let (mut changes, mut ephemerals, mut bytes) = (Vec::new(), Vec::new(), 0);
        for path in in_order(applied, pending) {
            if bytes + path.len() + PATH_OVERHEAD > MAX_CLOSE_BYTES && !ephemerals.is_empty() {
                let delete = |path| Change::Delete { path };
                changes.push(Change::Multi(ephemerals.drain(..).map(delete).collect()));
                zxid += 1;
                bytes = 0;
            }
            bytes += path.len() + PATH_OVERHEAD;
            ephemerals.push(Arc::clone(&path));
            let parent = path::parent(&path).and_then(|parent| self.lookup(tree, parent));
            self.put_deleted(zxid, parent.expect("every znode has a parent"), path);
        }
        self.close(session, zxid);
        changes.push(Change::CloseSession { ephemerals });
        changes
    }

    /// Deletes a container that has lost all its children, or an expired TTL znode without children. `None`
    /// if the znode is neither, after all pending transactions.
    pub(crate) fn reap(&mut self, tree: &Tree, path: &str, zxid: i64, now_ms: i64) -> Option<Change> {
        self.check_order(tree, zxid);
        let (key, state) = self.lookup(tree, path)?;
        let is_due = match state.owner {
            ZnodeOwner::Container => state.creations != 0,
            ZnodeOwner::Ttl(ttl) => state.mtime.saturating_add(ttl) < now_ms,
            ZnodeOwner::Nobody | ZnodeOwner::Session(_) => false,
        };
        if !is_due || state.children > 0 {
            return None;
        }
        let parent = path::parent(path).and_then(|parent| self.lookup(tree, parent));
        self.put_deleted(zxid, parent.expect("every znode has a parent"), Arc::clone(&key));
        Some(Change::Delete { path: key })
    }
}

/// The order in which ZooKeeper deletes a session's znodes, which clients that watch several of them can see.
/// It is that of the Java `HashSet` in which ZooKeeper collects them.
fn in_order(applied: Vec<Created<'_>>, pending: Vec<Created<'_>>) -> Vec<Arc<str>> {
    // A copied set has as many buckets as its elements need, and a new set has 16. Both double when they are
    // three quarters full.
    let copied = match applied.len() {
        0 => 16,
        length => (length * 4 / 3 + 1).next_power_of_two(),
    };
    let length = applied.len() + pending.len();
    let buckets = std::iter::successors(Some(copied), |buckets| Some(buckets * 2))
        .find(|buckets| length <= buckets * 3 / 4)
        .unwrap_or(copied);
    let mut paths: Vec<_> = applied
        .into_iter()
        .map(|(zxid, path)| (bucket(path, buckets), false, zxid, path))
        .chain(pending.into_iter().map(|(zxid, path)| (bucket(path, buckets), true, zxid, path)))
        .collect();
    paths.sort();
    paths.into_iter().map(|(_, _, _, path)| Arc::clone(path)).collect()
}

/// The bucket of a string in a Java `HashMap` with this many buckets, which is a power of two.
fn bucket(path: &str, buckets: usize) -> usize {
    let hash = path.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}
