//! ZooKeeper's znodes and sessions while its log is replayed over a fuzzy snapshot.
//!
//! Each znode of such a snapshot is from another moment, so the znodes form no valid [`Tree`] until the replay
//! has passed the last of those moments. A transaction states results, and all later ones are replayed too. So
//! each may overwrite whatever it finds, and skip a znode that is absent: a later transaction has deleted it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use super::error::Problem;
use super::{owner, password};
use crate::core::tree::{Node, Session, Tree};
use crate::core::txn::{Change, Txn, ZnodeOwner};
use crate::server::Limits;
use crate::wire::{Acl, path};

/// The maximum data of a znode: what the largest request can write.
const MAX_DATA_BYTES: usize = Limits::LARGEST_PACKET as usize;

#[derive(Debug, Default)]
pub(super) struct Image {
    /// The timeout of each session, in milliseconds.
    pub(super) sessions: BTreeMap<i64, i32>,
    /// The znodes, without their lists of children.
    nodes: HashMap<Arc<str>, Box<Node>>,
    ephemerals: BTreeMap<i64, BTreeSet<Arc<str>>>,
    /// The znodes whose ACL is newer than the snapshot's list of ACLs. The log has to supply it.
    without_acl: BTreeSet<Arc<str>>,
    /// The ACLs of the log, so that equal ones share their memory.
    acls: HashSet<Arc<[Acl]>>,
}

impl Image {
    pub(super) fn znodes(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.nodes.iter().map(|(path, node)| (&**path, &**node))
    }

    /// Adds a znode of the snapshot.
    pub(super) fn load(&mut self, path: &Arc<str>, node: Node, has_acl: bool) -> Result<(), Problem> {
        if self.nodes.contains_key(path) {
            return Err(Problem::Damaged(format!("it has the znode {path} twice")));
        }
        self.insert(path, node);
        if !has_acl {
            self.without_acl.insert(Arc::clone(path));
        }
        Ok(())
    }

    /// Applies a transaction that some znodes may reflect already. Returns whether it [fitted](Self::fits).
    pub(super) fn replay(&mut self, txn: &Txn) -> bool {
        self.change(&txn.change, txn)
    }

    /// Builds the tree, once the whole log is replayed.
    pub(super) fn into_tree(mut self, last_zxid: i64) -> Result<Tree, Problem> {
        self.check()?;
        // A killed ZooKeeper can leave ephemeral znodes without a session. Those expire at once.
        for (&id, _) in self.ephemerals.iter().filter(|(_, paths)| !paths.is_empty()) {
            if !self.sessions.contains_key(&id) && owner::is_reserved(id) {
                return Err(Problem::Unknown { what: "kind of znode", number: id });
            }
            self.sessions.entry(id).or_insert(0);
        }
        // A stored list would override the settings, and name the wrong servers on other machines.
        if let Some(config) = self.nodes.get_mut(path::CONFIG) {
            (config.data, config.version) = (Some(Bytes::new()), 0);
        }
        let session = |(id, timeout_ms)| (id, Session { timeout_ms, password: password::of_session(id) });
        Tree::assemble(last_zxid, self.sessions.into_iter().map(session), self.nodes.into_iter().collect())
            .map_err(|error| Problem::Damaged(error.to_string()))
    }

    fn check(&self) -> Result<(), Problem> {
        if let Some(path) = self.without_acl.first() {
            return Err(Problem::Damaged(format!("neither it nor the log has the ACL of {path}")));
        }
        for (path, node) in self.znodes() {
            if node.data_len() > MAX_DATA_BYTES {
                let what = format!("the size of {path}");
                return Err(Problem::Limit { what, found: node.data_len(), limit: MAX_DATA_BYTES });
            }
            let is_in_place = match path::parent(path) {
                Some(parent) => {
                    self.nodes.get(parent).is_some_and(|it| !matches!(it.owner, ZnodeOwner::Session(_)))
                }
                None => node.owner == ZnodeOwner::Nobody,
            };
            if !is_in_place {
                return Err(Problem::Damaged(format!("neither it nor the log has a valid parent of {path}")));
            }
        }
        Ok(())
    }

    /// Whether a leader with these znodes could have issued the change.
    fn fits(&self, change: &Change) -> bool {
        let follows = |path: &str, counter: fn(&Node) -> i32, next: i32| {
            self.nodes.get(path).is_some_and(|node| next <= counter(node).saturating_add(1))
        };
        match change {
            Change::Create { path, parent_creations, .. } => {
                !self.nodes.contains_key(path)
                    && path::parent(path).is_some_and(|it| follows(it, Node::creations, *parent_creations))
            }
            Change::Delete { path } => self.nodes.contains_key(path),
            Change::SetData { path, version, .. } => follows(path, |node| node.version, *version),
            Change::SetAcl { path, version, .. } => follows(path, |node| node.aversion, *version),
            _ => true,
        }
    }

    fn change(&mut self, change: &Change, txn: &Txn) -> bool {
        let mut fits = self.fits(change);
        match change {
            Change::CreateSession { timeout_ms, .. } | Change::ResumeSession { timeout_ms } => {
                self.sessions.insert(txn.session, *timeout_ms);
            }
            Change::CloseSession { ephemerals } => {
                self.sessions.remove(&txn.session);
                let owned = self.ephemerals.remove(&txn.session).unwrap_or_default();
                owned.iter().chain(ephemerals).for_each(|path| self.delete(path, txn.zxid));
            }
            Change::Create { path, data, acl, owner, parent_creations } => {
                let node = Node::new(data.clone(), self.intern(acl), *owner, txn.zxid, txn.time_ms);
                self.remove(path);
                self.insert(path, node);
                if let Some(parent) = self.parent(path).filter(|it| it.creations < *parent_creations) {
                    (parent.creations, parent.pzxid) = (*parent_creations, txn.zxid);
                }
            }
            Change::Delete { path } => self.delete(path, txn.zxid),
            Change::SetData { path, data, version } => {
                if let Some(node) = self.nodes.get_mut(path) {
                    (node.data, node.version) = (data.clone(), *version);
                    (node.mzxid, node.mtime) = (txn.zxid, txn.time_ms);
                }
            }
            Change::SetAcl { path, acl, version } => {
                let acl = self.intern(acl);
                self.without_acl.remove(path);
                if let Some(node) = self.nodes.get_mut(path) {
                    (node.acl, node.aversion) = (acl, *version);
                }
            }
            Change::Check => {}
            Change::Multi(changes) => changes.iter().for_each(|change| fits &= self.change(change, txn)),
        }
        fits
    }

    /// The parent changes even if the child is gone already, because the snapshot took the parent earlier.
    fn delete(&mut self, path: &str, zxid: i64) {
        self.remove(path);
        if let Some(parent) = self.parent(path) {
            parent.pzxid = parent.pzxid.max(zxid);
        }
    }

    fn parent(&mut self, path: &str) -> Option<&mut Node> {
        Some(self.nodes.get_mut(path::parent(path)?)?)
    }

    fn insert(&mut self, path: &Arc<str>, node: Node) {
        if let ZnodeOwner::Session(id) = node.owner {
            self.ephemerals.entry(id).or_default().insert(Arc::clone(path));
        }
        self.nodes.insert(Arc::clone(path), Box::new(node));
    }

    fn remove(&mut self, path: &str) {
        self.without_acl.remove(path);
        if let Some(ZnodeOwner::Session(id)) = self.nodes.remove(path).map(|node| node.owner)
            && let Some(paths) = self.ephemerals.get_mut(&id)
        {
            paths.remove(path);
        }
    }

    fn intern(&mut self, acl: &Arc<[Acl]>) -> Arc<[Acl]> {
        self.acls.get(acl).cloned().unwrap_or_else(|| {
            self.acls.insert(Arc::clone(acl));
            Arc::clone(acl)
        })
    }
}
