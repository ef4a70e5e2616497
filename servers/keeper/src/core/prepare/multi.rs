//! Prepares a `multi`: all of its operations succeed, or none.

use super::{Caller, PendingChanges, PendingTxn, Rejection};
use crate::core::tree::Tree;
use crate::core::txn::Change;
use crate::wire::{ErrorCode, MAX_PACKET, MultiOp};

/// The maximum size of the ACLs in one `multi`, as for a single znode. Together with the rest of its packet,
/// this is below the limit of one log record.
const MAX_ACL_BYTES: usize = MAX_PACKET as usize;

impl PendingChanges {
    pub(super) fn multi(
        &mut self,
        tree: &Tree,
        ops: Vec<MultiOp>,
        caller: &Caller<'_>,
        at: PendingTxn,
    ) -> Result<Change, Rejection> {
        let count = ops.len();
        let (mut changes, mut acl_bytes) = (Vec::with_capacity(count), 0);
        self.begin();
        for op in ops {
            let change = match op {
                MultiOp::Create(create) => self.create(tree, create, caller, at),
                MultiOp::Delete(delete) => self.delete(tree, delete, caller, at),
                MultiOp::SetData(set) => self.set_data(tree, set, caller, at),
                MultiOp::Check(check) => self.check(tree, &check, caller),
            };
            // The change is about as long as its packet, except for ACLs that use `auth`.
            let change = change.and_then(|change| {
                acl_bytes += change.acl_bytes();
                if acl_bytes > MAX_ACL_BYTES { Err(ErrorCode::InvalidAcl) } else { Ok(change) }
            });
            match change {
                Ok(change) => changes.push(change),
                Err(code) => {
                    self.roll_back();
                    // A malformed operation fails the whole request, as if that was noticed while decoding.
                    if code == ErrorCode::MarshallingError {
                        return Err(Rejection { code, results: Vec::new() });
                    }
                    let mut results = vec![0; changes.len()];
                    results.push(code.number());
                    results.resize(count, ErrorCode::RuntimeInconsistency.number());
                    return Err(Rejection { code, results });
                }
            }
        }
        self.commit();
        Ok(Change::Multi(changes))
    }
}
