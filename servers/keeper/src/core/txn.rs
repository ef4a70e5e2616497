//! Transactions, and the results of applying them.
//!
//! A transaction records a result, not a request: versions and names are already determined. So applying it
//! is deterministic and idempotent, and cannot fail.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::Parts;
use quorumkv_protocol::entry::Payload;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::wire::{Acl, EventKind, Stat};

/// A change with its position in the total order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Txn {
    /// Its position: 1, 2, 3 …
    pub zxid: i64,
    /// The session that requested it; 0 for the server itself.
    pub session: i64,
    /// Its time, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The change.
    pub change: Change,
}

/// A transaction as stored in the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoggedTxn {
    /// The transaction.
    pub txn: Txn,
    /// The request that caused it; `None` if the leader initiated it.
    pub origin: Option<Origin>,
}

/// Identifies a client's request within its leader's epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The forwarding link over which it reached the leader.
    pub link: u32,
    /// Its sequence number on that link.
    pub ticket: u64,
}

/// A znode's data has its own allocation: a short value would otherwise pin the whole log buffer.
impl Parts for LoggedTxn {
    const ANY: bool = false;

    fn each_part(&mut self, _: impl FnMut(&mut Bytes)) {}
}

impl Payload for LoggedTxn {
    /// Any other field that does not match the tree makes the transaction a no-op.
    fn is_sound(&self) -> bool {
        self.txn.zxid > 0
    }
}

/// A change of the tree.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// The transaction's session is created.
    CreateSession {
        /// Its timeout, in milliseconds.
        timeout_ms: i32,
        /// Its password.
        password: [u8; 16],
    },
    /// The transaction's session is closed, and these ephemeral znodes are deleted.
    CloseSession {
        /// Their paths, in the order in which they are deleted.
        ephemerals: Vec<Arc<str>>,
    },
    /// A znode is created.
    Create {
        /// Its path, with the number if it is sequential.
        path: Arc<str>,
        /// Its data; null is not the same as empty.
        data: Option<Bytes>,
        /// Its access control list.
        acl: Arc<[Acl]>,
        /// Its kind.
        owner: ZnodeOwner,
        /// How many children its parent has had after this. The parent's next sequential child gets this
        /// number.
        parent_creations: i32,
    },
    /// A znode is deleted.
    Delete {
        /// Its path.
        path: Arc<str>,
    },
    /// A znode's data is set.
    SetData {
        /// Its path.
        path: Arc<str>,
        /// Its new data.
        data: Option<Bytes>,
        /// Its new version.
        version: i32,
    },
    /// A znode's ACL is set.
    SetAcl {
        /// Its path.
        path: Arc<str>,
        /// Its new access control list.
        acl: Arc<[Acl]>,
        /// The new version of its ACL.
        version: i32,
    },
    /// Nothing changes: a version was checked.
    Check,
    /// An atomic group of changes, none of which is another `Multi`.
    Multi(#[serde(deserialize_with = "flat")] Vec<Change>),
    /// The session has moved to the server that submitted this, and no other may serve it. This consumes no
    /// zxid.
    ResumeSession {
        /// Its new timeout, in milliseconds.
        timeout_ms: i32,
    },
}

thread_local! {
    /// Whether this thread is decoding the changes of a [`Change::Multi`]. serde offers no other way to pass
    /// the context.
    static IN_MULTI: Cell<bool> = const { Cell::new(false) };
}

/// Decodes changes, and refuses a nested [`Change::Multi`]. None is ever written, and deep nesting would
/// overflow the stack.
fn flat<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Change>, D::Error> {
    if IN_MULTI.replace(true) {
        return Err(D::Error::custom("nested multi"));
    }
    let changes = Vec::deserialize(deserializer);
    IN_MULTI.set(false);
    changes
}

impl Change {
    /// The approximate size of its ACLs in bytes.
    pub(crate) fn acl_bytes(&self) -> usize {
        match self {
            Self::Create { acl, .. } | Self::SetAcl { acl, .. } => {
                acl.iter().map(|entry| entry.id.scheme.len() + entry.id.id.len() + 12).sum()
            }
            Self::CreateSession { .. }
            | Self::CloseSession { .. }
            | Self::ResumeSession { .. }
            | Self::Delete { .. }
            | Self::SetData { .. }
            | Self::Check => 0,
            Self::Multi(changes) => changes.iter().map(Self::acl_bytes).sum(),
        }
    }
}

/// The kind of a znode, which determines its lifetime.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ZnodeOwner {
    /// It exists until it is deleted.
    Nobody,
    /// It is deleted with this session.
    Session(i64),
    /// It is a container.
    Container,
    /// It expires when it has not been modified for this many milliseconds.
    Ttl(i64),
}

/// The result of applying a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ApplyResult {
    /// The result for the caller.
    pub outcome: Outcome,
    /// The events for watchers, in order.
    pub events: Vec<WatchEvent>,
}

/// The result of a change for its caller.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Outcome {
    /// It succeeded.
    #[default]
    Done,
    /// A znode was created.
    Created {
        /// Its path.
        path: Arc<str>,
        /// Its stat.
        stat: Stat,
    },
    /// The stat of the changed znode.
    Stat(Stat),
    /// One outcome for each change of a [`Change::Multi`].
    Multi(Vec<Outcome>),
}

/// An event of a znode.
///
/// A client with both a data watch and a child watch on a deleted znode is notified once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// The kind.
    pub kind: EventKind,
    /// The path of the znode.
    pub path: Arc<str>,
    /// The znode's ACL. Only clients that may read the znode are notified.
    pub acl: Arc<[Acl]>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Id;

    #[test]
    fn nested_multis_are_refused_at_any_depth() {
        let nested = Change::Multi(vec![Change::Check, Change::Multi(vec![Change::Check])]);
        let bytes = postcard::to_allocvec(&nested).expect("it encodes");
        assert!(postcard::from_bytes::<Change>(&bytes).is_err());
        let deep = [[7, 1].repeat(100_000), vec![6]].concat();
        assert!(postcard::from_bytes::<Change>(&deep).is_err());
        // The failure leaves no state behind.
        assert_eq!(postcard::from_bytes::<Change>(&[7, 1, 6]), Ok(Change::Multi(vec![Change::Check])));
    }

    /// Logs of earlier versions must stay readable, so variants are only ever appended.
    #[test]
    fn the_encoding_of_transactions_is_stable() {
        let acl: Arc<[Acl]> = [Acl { permissions: 31, id: Id::new("digest", "u:h") }].into();
        let (path, data): (Arc<str>, _) = ("/a".into(), Some(Bytes::from_static(b"xy")));
        let create = |owner, data: Option<Bytes>| Change::Create {
            path: Arc::clone(&path),
            data,
            acl: Arc::clone(&acl),
            owner,
            parent_creations: 3,
        };
        let cases = [
            (
                Change::CreateSession { timeout_ms: 4000, password: [7; 16] },
                "1203d80400c03e07070707070707070707070707070707",
            ),
            (
                Change::CloseSession { ephemerals: vec![Arc::clone(&path), "/b".into()] },
                "1203d8040102022f61022f62",
            ),
            (
                create(ZnodeOwner::Nobody, data.clone()),
                "1203d80402022f6101027879013e0664696765737403753a680006",
            ),
            (create(ZnodeOwner::Session(-1), None), "1203d80402022f6100013e0664696765737403753a68010106"),
            (create(ZnodeOwner::Container, None), "1203d80402022f6100013e0664696765737403753a680206"),
            (create(ZnodeOwner::Ttl(5), None), "1203d80402022f6100013e0664696765737403753a68030a06"),
            (Change::Delete { path: Arc::clone(&path) }, "1203d80403022f61"),
            (Change::SetData { path: Arc::clone(&path), data, version: 2 }, "1203d80404022f610102787904"),
            (
                Change::SetAcl { path: Arc::clone(&path), acl, version: -1 },
                "1203d80405022f61013e0664696765737403753a6801",
            ),
            (Change::Check, "1203d80406"),
            (Change::Multi(vec![Change::Check, Change::Delete { path }]), "1203d80407020603022f61"),
        ];
        for (change, expected) in cases {
            let txn = Txn { zxid: 9, session: -2, time_ms: 300, change };
            let bytes = postcard::to_allocvec(&txn).expect("it encodes");
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(postcard::from_bytes::<Txn>(&bytes).expect("it is one"), txn);
            assert_eq!(hex, expected, "{txn:?}");
        }
    }
}
