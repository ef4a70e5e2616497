//! The data tree: znodes and sessions, in memory.
//!
//! [`Tree::clone`] takes constant time, because the trees share structure. So a snapshot is written while the
//! server keeps running.
//!
//! Znodes are keyed by their full path in one ordered map, so a subtree is a contiguous range.

mod apply;
mod idle;
mod node;
mod quota;
mod snapshot;
mod sums;
mod transfer;

#[cfg(test)]
pub(crate) mod fuzz;
#[cfg(test)]
mod invariants;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

pub use node::{Names, Node};
pub use snapshot::DecodeError;
pub(crate) use transfer::Export;

use self::sums::{Sum, Sums};
use crate::core::txn::ZnodeOwner;
use crate::wire::path;
use crate::wire::{Acl, Id, permission};

/// All znodes and sessions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tree {
    nodes: OrdMap<Arc<str>, Arc<Node>>,
    sessions: OrdMap<i64, Session>,
    /// The owner and the path of each ephemeral znode.
    ephemerals: OrdSet<(i64, Arc<str>)>,
    /// Containers that have lost all their children.
    idle_containers: OrdSet<Arc<str>>,
    /// The expiry time of each TTL znode, and its path.
    deadlines: OrdSet<(i64, Arc<str>)>,
    /// Every ACL in use, and the number of its znodes.
    acls: OrdMap<Arc<[Acl]>, u64>,
    /// The paths with a quota.
    quotas: OrdSet<Arc<str>>,
    sums: Sums,
    /// The bytes of all paths and data.
    data_bytes: u64,
    last_zxid: i64,
    /// An empty string, with which the ranges of `ephemerals` begin.
    empty_path: Arc<str>,
}

/// A session, as it is stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Session {
    /// Its timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The password with which a client resumes the session.
    pub password: [u8; 16],
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

impl Tree {
    /// A tree with the permanent znodes.
    #[must_use]
    pub fn new() -> Self {
        let mut tree = Self::empty();
        for path in [path::ROOT, path::SYSTEM, path::QUOTA, path::CONFIG] {
            tree.add_permanent(path);
        }
        tree
    }

    fn empty() -> Self {
        Self {
            nodes: OrdMap::new(),
            sessions: OrdMap::new(),
            ephemerals: OrdSet::new(),
            idle_containers: OrdSet::new(),
            deadlines: OrdSet::new(),
            acls: OrdMap::new(),
            quotas: OrdSet::new(),
            sums: Sums::new(),
            data_bytes: 0,
            last_zxid: 0,
            empty_path: Arc::from(""),
        }
    }

    /// Adds a permanent znode. It does not count as a creation: the root of a new server has a `cversion` of
    /// -1.
    fn add_permanent(&mut self, path: &str) {
        let (acl, aversion) = if path == path::CONFIG {
            (vec![Acl { permissions: permission::READ, id: Id::anyone() }], -1)
        } else {
            (Acl::open(), 0)
        };
        let node = Node {
            aversion,
            ..Node::new(Some(Bytes::new()), self.intern(&acl.into()), ZnodeOwner::Nobody, 0, 0)
        };
        let key: Arc<str> = Arc::from(path);
        if let Some(parent) = path::parent(path).and_then(|parent| self.nodes.get_mut(parent)) {
            Arc::make_mut(parent).children.insert(Arc::clone(&key));
        }
        self.insert(&key, node);
    }

    /// A znode. The empty path is another name of the root, as in ZooKeeper.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&Node> {
        let path = if path.is_empty() { path::ROOT } else { path };
        self.nodes.get(path).map(|node| &**node)
    }

    /// A znode and its path, shared.
    pub(crate) fn entry(&self, path: &str) -> Option<(&Arc<str>, &Node)> {
        self.nodes.get_key_value(path).map(|(path, node)| (path, &**node))
    }

    /// The last applied transaction; 0 if there is none.
    #[must_use]
    pub const fn last_zxid(&self) -> i64 {
        self.last_zxid
    }

    /// A live session.
    #[must_use]
    pub fn session(&self, id: i64) -> Option<&Session> {
        self.sessions.get(&id)
    }

    /// All sessions, by their ids.
    pub fn sessions(&self) -> impl Iterator<Item = (i64, &Session)> {
        self.sessions.iter().map(|(id, session)| (*id, session))
    }

    /// The number of sessions.
    #[must_use]
    pub fn sessions_len(&self) -> usize {
        self.sessions.len()
    }

    /// The paths of a session's ephemeral znodes, in order.
    pub fn ephemerals_of(&self, session: i64) -> impl Iterator<Item = &str> {
        self.shared_ephemerals_of(session).map(|path| &**path)
    }

    pub(crate) fn shared_ephemerals_of(&self, session: i64) -> impl Iterator<Item = &Arc<str>> {
        self.ephemerals
            .range((session, Arc::clone(&self.empty_path))..)
            .take_while(move |(owner, _)| *owner == session)
            .map(|(_, path)| path)
    }

    /// The number of znodes. (ZooKeeper's `znode_count` is one more, because it counts the root under both of
    /// its names.)
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Always false, because the permanent znodes exist.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The number of ephemeral znodes.
    #[must_use]
    pub fn ephemerals_len(&self) -> usize {
        self.ephemerals.len()
    }

    /// The bytes of all paths and data.
    #[must_use]
    pub const fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// The number of znodes below a path, at any depth.
    #[must_use]
    pub fn all_children_number(&self, path: &str) -> usize {
        if matches!(path, "" | path::ROOT) { self.len() - 1 } else { self.sum_below(path).znodes }
    }

    /// Interns an ACL. Each call needs a later [`Self::release`].
    fn intern(&mut self, acl: &Arc<[Acl]>) -> Arc<[Acl]> {
        if let Some((shared, users)) = self.acls.get_key_value_mut(acl) {
            *users += 1;
            return Arc::clone(shared);
        }
        self.acls.insert(Arc::clone(acl), 1);
        Arc::clone(acl)
    }

    fn release(&mut self, acl: &[Acl]) {
        let users = self.acls.get_mut(acl).expect("every ACL in use is interned");
        *users -= 1;
        if *users == 0 {
            self.acls.remove(acl);
        }
    }

    /// Adds a znode, and updates the indexes.
    fn insert(&mut self, path: &Arc<str>, node: Node) {
        self.index(path, &node);
        let sum = Sum::of(&node);
        self.nodes.insert(Arc::clone(path), Arc::new(node));
        self.add_to_sums(path, sum);
    }

    /// Adds a znode to the indexes.
    fn index(&mut self, path: &Arc<str>, node: &Node) {
        self.data_bytes += bytes_of(path, node);
        if let ZnodeOwner::Session(session) = node.owner {
            self.ephemerals.insert((session, Arc::clone(path)));
        }
        if let Some(deadline) = node.deadline() {
            self.deadlines.insert((deadline, Arc::clone(path)));
        }
        if node.is_idle_container() {
            self.idle_containers.insert(Arc::clone(path));
        }
        if let Some(root) = quota::root_of_limits(path) {
            self.quotas.insert(Arc::from(root));
        }
    }

    /// Removes a znode from the indexes.
    fn unindex(&mut self, path: &Arc<str>, node: &Node) {
        self.remove_from_sums(path, Sum::of(node));
        self.data_bytes -= bytes_of(path, node);
        self.release(&node.acl);
        if let ZnodeOwner::Session(session) = node.owner {
            self.ephemerals.remove(&(session, Arc::clone(path)));
        }
        if let Some(deadline) = node.deadline() {
            self.deadlines.remove(&(deadline, Arc::clone(path)));
        }
        self.idle_containers.remove(path);
        if let Some(root) = quota::root_of_limits(path) {
            self.quotas.remove(root);
        }
    }
}

fn bytes_of(path: &str, node: &Node) -> u64 {
    (path.len() + node.data_len()) as u64
}
