//! etcd's check that no path of a transaction writes a key twice.
//!
//! Like etcd, it overlooks a range without an end, and a delete in a nested transaction after the one with the put.
//! Clients rely on the first to replace all keys at once. The leader checks the path that is taken.

use std::collections::{BTreeMap, BTreeSet};

use crate::messages::request_op::Request;
use crate::messages::{RequestOp, TxnRequest};
use crate::status::Status;

/// The keys that some operations may put and delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deleted_keys: BTreeSet<&'a [u8]>,
    /// The start and the end of ranges that do not overlap.
    deleted_ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

pub(super) fn check(request: &TxnRequest) -> Result<(), Status> {
    for branch in [&request.success, &request.failure] {
        // Most branches have one plain operation, and should cost no allocation.
        if branch.len() > 1 || requests(branch).any(|request| matches!(request, Request::RequestTxn(_))) {
            Writes::of(branch)?;
        }
    }
    Ok(())
}

fn requests(branch: &[RequestOp]) -> impl Iterator<Item = &Request> {
    branch.iter().filter_map(|operation| operation.request.as_ref())
}

impl<'a> Writes<'a> {
    fn of(branch: &'a [RequestOp]) -> Result<Self, Status> {
        let mut writes = Self::default();
        for request in requests(branch) {
            if let Request::RequestDeleteRange(delete) = request {
                writes.delete(&delete.key, &delete.range_end);
            }
        }
        for request in requests(branch) {
            if let Request::RequestTxn(nested) = request {
                writes.add_either(Self::of(&nested.success)?, Self::of(&nested.failure)?)?;
            }
        }
        for request in requests(branch) {
            if let Request::RequestPut(put) = request {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    /// Adds the writes of two branches, of which only one is taken.
    fn add_either(&mut self, success: Self, failure: Self) -> Result<(), Status> {
        success.puts.union(&failure.puts).try_for_each(|key| self.put(key))?;
        for branch in [success, failure] {
            self.deleted_keys.extend(branch.deleted_keys);
            for (start, end) in branch.deleted_ranges {
                self.delete(start, end);
            }
        }
        Ok(())
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), Status> {
        let is_deleted = self.deleted_keys.contains(key)
            || self.deleted_ranges.range(..=key).next_back().is_some_and(|(_, end)| key < *end);
        if !is_deleted && self.puts.insert(key) { Ok(()) } else { Err(Status::DUPLICATE_KEY) }
    }

    fn delete(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        if end.is_empty() {
            self.deleted_keys.insert(start);
        } else if start < end {
            while let Some((&other_start, &other_end)) = self.deleted_ranges.range(..=end).next_back()
                && other_end >= start
            {
                self.deleted_ranges.remove(other_start);
                (start, end) = (start.min(other_start), end.max(other_end));
            }
            self.deleted_ranges.insert(start, end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{DeleteRangeRequest, PutRequest};

    fn put(key: &'static str) -> RequestOp {
        PutRequest::new(key, "").into()
    }

    fn delete(key: &'static str, end: &'static str) -> RequestOp {
        DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false }.into()
    }

    fn either(success: RequestOp, failure: RequestOp) -> RequestOp {
        TxnRequest { compare: Vec::new(), success: vec![success], failure: vec![failure] }.into()
    }

    #[test]
    fn duplicates_are_those_that_etcd_finds() {
        let nested = |operation| either(operation, delete("z", ""));
        for (failure, is_duplicate) in [
            (vec![put("a"), put("a")], true),
            (vec![put("a"), delete("a", "")], true),
            (vec![delete("a", "e"), delete("b", "c"), put("d")], true),
            (vec![delete("b", "c"), delete("d", "e"), delete("a", "f"), put("e")], true),
            (vec![delete("a", "c"), delete("d", "e"), put("c"), put("e")], false),
            (vec![delete("c", "a"), put("b")], false),
            (vec![delete("a", "\0"), put("b")], false),
            (vec![either(put("a"), put("a"))], false),
            (vec![either(put("a"), delete("a", ""))], false),
            (vec![nested(put("a")), either(put("b"), put("a"))], true),
            (vec![nested(put("a")), delete("a", "b")], true),
            (vec![put("a"), nested(nested(delete("a", "b")))], true),
            (vec![nested(delete("a", "")), nested(put("a"))], true),
            (vec![nested(put("a")), nested(delete("a", ""))], false),
        ] {
            let request = TxnRequest { failure, ..TxnRequest::default() };
            assert_eq!(check(&request).err(), is_duplicate.then_some(Status::DUPLICATE_KEY), "{request:?}");
        }
    }
}
