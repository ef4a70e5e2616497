//! The effects of transactions that are logged but not applied yet.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use crate::core::tree::{Node, Tree};
use crate::core::txn::ZnodeOwner;
use crate::wire::Acl;

/// The effects of transactions that are logged but not applied yet.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct PendingChanges {
    /// Znodes as they will be after the last of these transactions. The map is never iterated, so its order
    /// cannot affect determinism.
    records: HashMap<Arc<str>, PendingNode>,
    /// The transaction that wrote each record, in order.
    queue: VecDeque<(i64, Arc<str>)>,
    /// The owner and the path of each ephemeral znode in `records`.
    ephemerals: BTreeSet<(i64, Arc<str>)>,
    /// Closing sessions, each with the transaction that closes it.
    closing: BTreeMap<i64, i64>,
    /// During a `multi`: what to restore if it fails.
    undo: Option<Undo>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct PendingNode {
    /// The last transaction that changes the znode.
    zxid: i64,
    /// The znode after it; `None` if it is deleted.
    state: Option<NodeState>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Undo {
    queued: usize,
    records: Vec<(Arc<str>, Option<PendingNode>)>,
}

/// The zxid that creates a znode, and the znode's path.
pub(super) type Created<'a> = (i64, &'a Arc<str>);

/// The fields of a znode that requests are checked against.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NodeState {
    pub(super) acl: Arc<[Acl]>,
    pub(super) owner: ZnodeOwner,
    pub(super) mtime: i64,
    pub(super) version: i32,
    pub(super) aversion: i32,
    pub(super) creations: i32,
    pub(super) children: usize,
}

impl NodeState {
    fn of(node: &Node) -> Self {
        let stat = node.stat();
        Self {
            acl: Arc::clone(node.shared_acl()),
            owner: node.owner(),
            mtime: stat.mtime,
            version: stat.version,
            aversion: stat.aversion,
            creations: node.creations(),
            children: node.children().len(),
        }
    }
}

impl PendingChanges {
    /// Creates an empty set.
    #[must_use]
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Whether nothing is pending.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.closing.is_empty()
    }

    /// Drops the transactions up to this one, whose effects are in the tree now.
    pub(crate) fn prune(&mut self, upto_zxid: i64) {
        while let Some((_, path)) = self.queue.pop_front_if(|(zxid, _)| *zxid <= upto_zxid) {
            if self.records.get(&path).is_some_and(|record| record.zxid <= upto_zxid) {
                self.replace(&path, None);
            }
        }
        self.closing.retain(|_, zxid| *zxid > upto_zxid);
    }

    /// # Panics
    /// If `zxid` does not come after everything that is applied or pending.
    pub(super) fn check_order(&self, tree: &Tree, zxid: i64) {
        let last = self.queue.back().map_or(0, |(zxid, _)| *zxid).max(tree.last_zxid());
        assert!(zxid > last, "transaction {zxid} is prepared after {last}");
    }

    /// A znode after all pending transactions.
    pub(super) fn lookup(&self, tree: &Tree, path: &str) -> Option<(Arc<str>, NodeState)> {
        match self.records.get_key_value(path) {
            Some((path, record)) => Some((Arc::clone(path), record.state.clone()?)),
            None => tree.entry(path).map(|(path, node)| (Arc::clone(path), NodeState::of(node))),
        }
    }

    /// Whether a znode exists after all pending transactions.
    pub(super) fn exists(&self, tree: &Tree, path: &str) -> bool {
        self.records.get(path).map_or_else(|| tree.get(path).is_some(), |record| record.state.is_some())
    }

    /// Records the future state of a znode.
    pub(super) fn put(&mut self, zxid: i64, path: Arc<str>, state: Option<NodeState>) {
        let before = self.replace(&path, Some(PendingNode { zxid, state }));
        if let Some(undo) = &mut self.undo {
            undo.records.push((Arc::clone(&path), before));
        }
        self.queue.push_back((zxid, path));
    }

    fn replace(&mut self, path: &Arc<str>, record: Option<PendingNode>) -> Option<PendingNode> {
        let owner = |record: &PendingNode| match record.state.as_ref()?.owner {
            ZnodeOwner::Session(session) => Some(session),
            ZnodeOwner::Nobody | ZnodeOwner::Container | ZnodeOwner::Ttl(_) => None,
        };
        let new_owner = record.as_ref().and_then(owner);
        let before = match record {
            Some(record) => self.records.insert(Arc::clone(path), record),
            None => self.records.remove(path),
        };
        let old_owner = before.as_ref().and_then(owner);
        if old_owner != new_owner {
            if let Some(session) = old_owner {
                self.ephemerals.remove(&(session, Arc::clone(path)));
            }
            if let Some(session) = new_owner {
                self.ephemerals.insert((session, Arc::clone(path)));
            }
        }
        before
    }

    /// Begins a group of changes that is kept or dropped as a whole.
    pub(super) fn begin(&mut self) {
        assert!(self.undo.is_none(), "multis are not nested");
        self.undo = Some(Undo { queued: self.queue.len(), records: Vec::new() });
    }

    /// Keeps all changes since [`Self::begin`].
    pub(super) fn commit(&mut self) {
        self.undo = None;
    }

    /// Drops all changes since [`Self::begin`].
    pub(super) fn roll_back(&mut self) {
        let undo = self.undo.take().expect("a multi has begun");
        for (path, record) in undo.records.into_iter().rev() {
            self.replace(&path, record);
        }
        self.queue.truncate(undo.queued);
    }

    /// Records that this transaction closes the session.
    pub(super) fn close(&mut self, session: i64, zxid: i64) {
        self.closing.insert(session, zxid);
    }

    /// Whether a pending transaction closes the session.
    pub(super) fn is_closing(&self, session: i64) -> bool {
        self.closing.contains_key(&session)
    }

    /// The ephemeral znodes of a session after all pending transactions: the existing ones, each with the
    /// transaction that created it, and the future ones, in the order of their transactions.
    pub(super) fn ephemerals_of<'a>(
        &'a self,
        tree: &'a Tree,
        session: i64,
    ) -> (Vec<Created<'a>>, Vec<Created<'a>>) {
        let is_its_own = |path: &str| {
            let state = self.records.get(path).map(|record| record.state.as_ref());
            state.is_none_or(|state| state.is_some_and(|state| state.owner == ZnodeOwner::Session(session)))
        };
        let applied = tree
            .shared_ephemerals_of(session)
            .filter(|path| is_its_own(path))
            .filter_map(|path| Some((tree.get(path)?.stat().czxid, path)))
            .collect();
        let mut pending: Vec<_> = self
            .ephemerals
            .range((session, Arc::from(""))..)
            .take_while(|(owner, _)| *owner == session)
            .filter(|(_, path)| {
                tree.get(path).is_none_or(|node| node.owner() != ZnodeOwner::Session(session))
            })
            .filter_map(|(_, path)| Some((self.records.get(path)?.zxid, path)))
            .collect();
        pending.sort_by_key(|(zxid, _)| *zxid);
        (applied, pending)
    }
}
