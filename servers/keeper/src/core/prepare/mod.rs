//! Turns a client's write into a fully determined change, or rejects it (ZooKeeper's `PrepRequestProcessor`).
//!
//! Uncommitted transactions are not in the tree yet, but the next request must take them into account.
//! [`PendingChanges`] holds their results, and every lookup consults it first.
//!
//! The checks are in ZooKeeper's order, so that a request with two errors reports the same one.

mod multi;
mod operations;
mod pending;
mod sessions;

#[cfg(test)]
mod multi_tests;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;

use thiserror::Error;

pub(crate) use pending::PendingChanges;

use crate::core::tree::Tree;
use crate::core::txn::Change;
use crate::wire::{ErrorCode, Id, Write};

/// The caller of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller<'a> {
    /// The session, which must exist.
    pub(crate) session: i64,
    /// All identities, including that of the scheme `ip`.
    pub(crate) ids: &'a [Id],
    /// Whether the disk has free space. Without it, requests that add data fail with
    /// [`ErrorCode::SystemError`]. Deletes and checks do not.
    pub(crate) has_free_space: bool,
    /// Whether ACLs may use the `x509` scheme, which requires TLS.
    pub(crate) x509_enabled: bool,
    /// Whether the `sasl` scheme is valid in ACLs.
    pub(crate) sasl_enabled: bool,
}

impl Caller<'_> {
    const fn schemes(&self) -> super::acl::Schemes {
        super::acl::Schemes { x509: self.x509_enabled, sasl: self.sasl_enabled }
    }
}

/// A rejected request. It changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{code}")]
pub(crate) struct Rejection {
    /// The error.
    pub(crate) code: ErrorCode,
    /// For a `multi`, one result code per operation: 0 before the failed one, its error, and
    /// [`ErrorCode::RuntimeInconsistency`] after it. Otherwise empty.
    pub(crate) results: Vec<i32>,
}

/// The transaction of a change.
#[derive(Clone, Copy)]
struct PendingTxn {
    zxid: i64,
    now_ms: i64,
}

impl PendingChanges {
    /// Evaluates a write, and records its change under `zxid`, which must exceed all earlier ones. `now_ms`
    /// is the time of the transaction, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The request is rejected. Nothing is recorded then, and `zxid` can be reused.
    pub(crate) fn prepare(
        &mut self,
        tree: &Tree,
        write: Write,
        caller: &Caller<'_>,
        zxid: i64,
        now_ms: i64,
    ) -> Result<Change, Rejection> {
        self.check_order(tree, zxid);
        let at = PendingTxn { zxid, now_ms };
        let change = match write {
            Write::Create(create) => self.create(tree, create, caller, at),
            Write::Delete(delete) => self.delete(tree, delete, caller, at),
            Write::SetData(set) => self.set_data(tree, set, caller, at),
            Write::SetAcl(set) => self.set_acl(tree, set, caller, at),
            Write::Multi(ops) => return self.multi(tree, ops, caller, at),
            // It does not depend on the tree alone.
            Write::Reconfig(_) => Err(ErrorCode::Unimplemented),
        };
        change.map_err(|code| Rejection { code, results: Vec::new() })
    }
}
