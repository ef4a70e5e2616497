//! Moves a whole tree into or out of an ensemble: for imports and backups.

use std::ops::Bound;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::snapshot::put_node;
use super::{DecodeError, Node, Session, Tree};
use crate::wire::{Acl, path};

/// Produces the bytes of [`Tree::encode`] part by part, with zeros for the passwords of sessions.
#[derive(Debug)]
pub(crate) struct Export {
    tree: Tree,
    acls: Vec<Arc<[Acl]>>,
    /// The last znode that was encoded.
    last: Arc<str>,
    pending: BytesMut,
}

impl Export {
    pub(crate) fn new(tree: &Tree) -> Self {
        let (mut tree, mut head) = (tree.clone(), Vec::new());
        tree.replace_passwords(|| [0; 16]);
        let acls = tree.encode_head(&mut head).expect("writing to memory cannot fail");
        Self { tree, acls, last: "".into(), pending: Bytes::from(head).into() }
    }

    /// The next bytes, at most `limit` of them. Empty at the end.
    pub(crate) fn next_part(&mut self, limit: usize) -> Bytes {
        let (after, mut record) = (Arc::clone(&self.last), Vec::new());
        for (path, node) in self.tree.nodes.range::<_, str>((Bound::Excluded(&*after), Bound::Unbounded)) {
            if self.pending.len() + record.len() >= limit {
                break;
            }
            put_node(&mut record, path, node, &self.acls);
            self.last = Arc::clone(path);
        }
        self.pending.extend_from_slice(&record);
        self.pending.split_to(limit.min(self.pending.len())).freeze()
    }
}

impl Tree {
    /// Builds a tree of znodes with distinct paths, in any order, that list no children yet. The usage of each
    /// quota is counted anew.
    pub(crate) fn assemble(
        last_zxid: i64,
        sessions: impl Iterator<Item = (i64, Session)>,
        mut nodes: Vec<(Arc<str>, Box<Node>)>,
    ) -> Result<Self, DecodeError> {
        let mut tree = Self { last_zxid, sessions: sessions.collect(), ..Self::empty() };
        nodes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let quotas: Vec<_> = nodes
            .iter()
            .map(|(path, _)| path)
            .filter(|path| path.starts_with(path::QUOTA))
            .cloned()
            .collect();
        for (path, node) in nodes {
            tree.load(&path, *node)?;
        }
        // A standalone ZooKeeper whose data began with version 3.4 lacks it.
        if tree.get(path::CONFIG).is_none() {
            tree.add_permanent(path::CONFIG);
        }
        tree.finish()?;
        for path in quotas {
            tree.count_stats(&path);
        }
        Ok(tree)
    }

    /// Every ACL in use.
    pub(crate) fn acls(&self) -> impl Iterator<Item = &[Acl]> {
        self.acls.keys().map(|acl| &**acl)
    }

    /// Gives each session another password.
    pub(crate) fn replace_passwords(&mut self, mut password: impl FnMut() -> [u8; 16]) {
        self.sessions =
            self.sessions().map(|(id, old)| (id, Session { password: password(), ..*old })).collect();
    }
}
