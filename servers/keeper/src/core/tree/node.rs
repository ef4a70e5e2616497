//! A znode.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use imbl::ordset;

use crate::core::txn::ZnodeOwner;
use crate::wire::path;
use crate::wire::{Acl, Stat};

/// A longer list of children is stored as a set.
const MAX_LISTED_CHILDREN: usize = 32;

/// A znode, without its path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    pub(crate) data: Option<Bytes>,
    /// Shared with all znodes that have an equal one.
    pub(crate) acl: Arc<[Acl]>,
    pub(crate) children: Children,
    pub(crate) owner: ZnodeOwner,
    pub(crate) czxid: i64,
    pub(crate) mzxid: i64,
    pub(crate) pzxid: i64,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    pub(crate) creations: i32,
}

impl Node {
    /// A znode as this transaction creates it.
    pub(crate) const fn new(
        data: Option<Bytes>,
        acl: Arc<[Acl]>,
        owner: ZnodeOwner,
        zxid: i64,
        time_ms: i64,
    ) -> Self {
        Self {
            data,
            acl,
            children: Children::none(),
            owner,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            version: 0,
            aversion: 0,
            creations: 0,
        }
    }

    /// Its data. Null is not the same as empty.
    #[must_use]
    pub const fn data(&self) -> Option<&Bytes> {
        self.data.as_ref()
    }

    /// Its access control list.
    #[must_use]
    pub fn acl(&self) -> &[Acl] {
        &self.acl
    }

    pub(crate) const fn shared_acl(&self) -> &Arc<[Acl]> {
        &self.acl
    }

    /// Its kind.
    #[must_use]
    pub const fn owner(&self) -> ZnodeOwner {
        self.owner
    }

    /// How many children it has had. Its next sequential child gets this number.
    #[must_use]
    pub const fn creations(&self) -> i32 {
        self.creations
    }

    /// The names of its children, in order.
    #[must_use]
    pub fn children(&self) -> Names<'_> {
        self.children.names()
    }

    /// The length of its data in bytes.
    #[must_use]
    pub fn data_len(&self) -> usize {
        self.data.as_ref().map_or(0, Bytes::len)
    }

    /// Its stat, in which containers and TTL znodes look like persistent ones.
    ///
    /// # Panics
    /// It has more children or bytes than fit into 31 bits, which no znode has.
    #[must_use]
    pub fn stat(&self) -> Stat {
        let num_children = i32::try_from(self.children.len()).expect("children fit into 31 bits");
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Each creation and each deletion counts. A child that was created and does not exist was
            // deleted.
            cversion: self.creations.wrapping_mul(2).wrapping_sub(num_children),
            aversion: self.aversion,
            ephemeral_owner: match self.owner {
                ZnodeOwner::Session(session) => session,
                ZnodeOwner::Nobody | ZnodeOwner::Container | ZnodeOwner::Ttl(_) => 0,
            },
            data_length: i32::try_from(self.data_len()).expect("data fits into 31 bits"),
            num_children,
            pzxid: self.pzxid,
        }
    }

    /// Whether it is a container that has lost all its children.
    pub(super) fn is_idle_container(&self) -> bool {
        self.owner == ZnodeOwner::Container && self.creations != 0 && self.children.len() == 0
    }

    /// When it expires, if it is a TTL znode.
    pub(super) const fn deadline(&self) -> Option<i64> {
        match self.owner {
            ZnodeOwner::Ttl(ttl) => Some(self.mtime.saturating_add(ttl)),
            ZnodeOwner::Nobody | ZnodeOwner::Session(_) | ZnodeOwner::Container => None,
        }
    }
}

/// The paths of a znode's children, in order. They share their strings with the tree.
///
/// Most znodes have few children or none, and a plain list takes the least memory for them. But a long list
/// would be copied as a whole when one child changes during a snapshot. So it is a persistent set instead.
#[derive(Clone, Debug)]
pub(crate) enum Children {
    Few(Vec<Arc<str>>),
    Many(OrdSet<Arc<str>>),
}

impl Children {
    pub(super) const fn none() -> Self {
        Self::Few(Vec::new())
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Few(paths) => paths.len(),
            Self::Many(paths) => paths.len(),
        }
    }

    pub(super) fn insert(&mut self, path: Arc<str>) {
        match self {
            Self::Few(paths) => {
                let Err(index) = paths.binary_search(&path) else { return };
                if paths.len() < MAX_LISTED_CHILDREN {
                    paths.insert(index, path);
                } else {
                    let mut many: OrdSet<Arc<str>> = paths.drain(..).collect();
                    many.insert(path);
                    *self = Self::Many(many);
                }
            }
            Self::Many(paths) => {
                paths.insert(path);
            }
        }
    }

    pub(super) fn remove(&mut self, path: &str) {
        match self {
            Self::Few(paths) => {
                if let Ok(index) = paths.binary_search_by(|child| (**child).cmp(path)) {
                    paths.remove(index);
                }
            }
            Self::Many(paths) => {
                paths.remove(path);
                // Hysteresis: the threshold is half of the other one.
                if paths.len() <= MAX_LISTED_CHILDREN / 2 {
                    *self = Self::Few(paths.iter().cloned().collect());
                }
            }
        }
    }

    pub(super) fn names(&self) -> Names<'_> {
        match self {
            Self::Few(paths) => Names(Paths::Few(paths.iter())),
            Self::Many(paths) => Names(Paths::Many { left: paths.len(), iter: paths.iter() }),
        }
    }
}

impl PartialEq for Children {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.names().eq(other.names())
    }
}

impl Eq for Children {}

/// The names of a znode's children, in order.
#[derive(Clone)]
pub struct Names<'a>(Paths<'a>);

#[derive(Clone)]
enum Paths<'a> {
    Few(std::slice::Iter<'a, Arc<str>>),
    Many { left: usize, iter: ordset::Iter<'a, Arc<str>, imbl::shared_ptr::DefaultSharedPtr> },
}

impl<'a> Iterator for Names<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let child = match &mut self.0 {
            Paths::Few(iter) => iter.next()?,
            Paths::Many { left, iter } => {
                let child = iter.next()?;
                *left -= 1;
                child
            }
        };
        Some(path::name(child))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = match &self.0 {
            Paths::Few(iter) => iter.len(),
            Paths::Many { left, .. } => *left,
        };
        (left, Some(left))
    }
}

impl ExactSizeIterator for Names<'_> {}
