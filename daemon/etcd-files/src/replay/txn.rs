//! Puts, deletes and transactions. etcd checks the permissions of all branches, then decides all comparisons on the
//! keys before the request, then validates the chosen operations, and only then executes them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_etcd::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use quorumkv_etcd::messages::request_op::Request;
use quorumkv_etcd::messages::{AlarmType, Compare, KeyValue, PutRequest, RequestOp};
use quorumkv_etcd::service::span;
use quorumkv_protocol::access::{Right, Rights};
use quorumkv_protocol::range::Span;

use super::{Keys, Replay};
use crate::schema::Change;

impl<K: Keys> Replay<'_, K> {
    pub(super) fn transact(&mut self, request: &Request, rights: &Rights) -> Result<(), K::Error> {
        let mut chosen = Vec::new();
        let is_admitted = self.is_admitted(request, rights)?;
        if !(is_admitted || self.was_admitted(request, rights)?) || !self.choose(request, &mut chosen)? {
            return Ok(());
        }
        // Later operations see the earlier ones.
        let (mut changes, mut changed) = (Vec::new(), BTreeMap::<Bytes, Option<KeyValue>>::new());
        for operation in chosen {
            match operation {
                Request::RequestPut(put) => {
                    let previous = changed.remove(&put.key).map_or_else(|| self.get(&put.key), Ok)?;
                    let item = after_put(put, previous, (self.revision + 1).cast_signed());
                    changed.insert(put.key.clone(), Some(item.clone()));
                    changes.push(Change::Put(item));
                }
                Request::RequestDeleteRange(delete) => {
                    let span = span(&delete.key, &delete.range_end);
                    let mut keys = Vec::from_iter(changed.keys().filter(|key| span.contains(key)).cloned());
                    self.keys.scan(&span, &mut |item| keys.push(item.key))?;
                    keys.sort();
                    keys.retain(|key| changed.insert(key.clone(), None) != Some(None));
                    changes.extend(keys.into_iter().map(Change::Delete));
                }
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
        self.is_undecided |= !is_admitted && !changes.is_empty();
        self.commit(changes)
    }

    /// Whether earlier patch releases admit a transaction: they check only the key of a put, and no nested transaction.
    fn was_admitted(&self, request: &Request, rights: &Rights) -> Result<bool, K::Error> {
        if self.has_latest_rules {
            return Ok(false);
        }
        let Request::RequestTxn(mut txn) = request.clone() else { return Ok(false) };
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(Request::RequestPut(put)) => (put.prev_kv, put.lease) = (false, 0),
                Some(Request::RequestTxn(_)) => operation.request = None,
                _ => {}
            }
        }
        self.is_admitted(&Request::RequestTxn(txn), rights)
    }

    /// Whether the permissions and the alarms allow all branches.
    fn is_admitted(&self, request: &Request, rights: &Rights) -> Result<bool, K::Error> {
        let may_read = |key, end| rights.permits(&span(key, end), Right::Read);
        Ok(match request {
            Request::RequestRange(range) => may_read(&range.key, &range.range_end),
            Request::RequestPut(put) => {
                !self.metadata.has_alarm(AlarmType::Nospace)
                    && rights.permits_key(&put.key, Right::Write)
                    && (!put.prev_kv || rights.permits_key(&put.key, Right::Read))
                    && self.may_use(put.lease, rights)?
            }
            Request::RequestDeleteRange(delete) => {
                rights.permits(&span(&delete.key, &delete.range_end), Right::Write)
                    && (!delete.prev_kv || may_read(&delete.key, &delete.range_end))
            }
            Request::RequestTxn(txn) => {
                let branches = requests(&txn.success).chain(requests(&txn.failure));
                txn.compare.iter().all(|test| may_read(&test.key, &test.range_end))
                    && all(branches, |request| self.is_admitted(request, rights))?
            }
        })
    }

    /// Collects the operations of the branches that are taken. Returns whether all are valid.
    fn choose<'r>(&self, request: &'r Request, chosen: &mut Vec<&'r Request>) -> Result<bool, K::Error> {
        chosen.push(request);
        Ok(match request {
            Request::RequestRange(range) => {
                // Before its first compaction, etcd's mark is -1.
                let oldest =
                    if self.metadata.compacted == 0 { -1 } else { self.metadata.compacted.cast_signed() };
                range.revision == 0 || (oldest..=self.revision.cast_signed()).contains(&range.revision)
            }
            Request::RequestPut(put) => {
                !put.key.is_empty()
                    && (put.lease == 0 || self.metadata.leases.contains_key(&put.lease))
                    && (!(put.ignore_value || put.ignore_lease) || self.get(&put.key)?.is_some())
            }
            Request::RequestDeleteRange(_) => true,
            Request::RequestTxn(txn) => {
                let branch =
                    if all(&txn.compare, |test| self.holds(test))? { &txn.success } else { &txn.failure };
                all(requests(branch), |request| self.choose(request, chosen))?
            }
        })
    }

    fn holds(&self, test: &Compare) -> Result<bool, K::Error> {
        let mut verdict = None;
        self.keys.scan(&span(&test.key, &test.range_end), &mut |item| {
            verdict = Some(verdict != Some(false) && holds_for(test, &item));
        })?;
        // An absent key has zero for all numbers, but no value.
        Ok(verdict.unwrap_or_else(|| {
            test.target != CompareTarget::Value as i32 && holds_for(test, &KeyValue::default())
        }))
    }

    fn get(&self, key: &Bytes) -> Result<Option<KeyValue>, K::Error> {
        let mut found = None;
        self.keys.scan(&Span::Key(key.clone()), &mut |item| found = Some(item))?;
        Ok(found)
    }
}

fn requests(branch: &[RequestOp]) -> impl Iterator<Item = &Request> {
    branch.iter().filter_map(|operation| operation.request.as_ref())
}

fn all<T, E>(
    items: impl IntoIterator<Item = T>,
    mut test: impl FnMut(T) -> Result<bool, E>,
) -> Result<bool, E> {
    items.into_iter().try_fold(true, |so_far, item| Ok(so_far && test(item)?))
}

fn after_put(put: &PutRequest, previous: Option<KeyValue>, revision: i64) -> KeyValue {
    let previous = previous.unwrap_or_else(|| KeyValue { create_revision: revision, ..KeyValue::default() });
    KeyValue {
        key: put.key.clone(),
        create_revision: previous.create_revision,
        mod_revision: revision,
        version: previous.version.saturating_add(1),
        value: if put.ignore_value { previous.value } else { put.value.clone() },
        lease: if put.ignore_lease { previous.lease } else { put.lease },
    }
}

/// An operand of another kind than the target counts as zero, or as empty.
fn holds_for(test: &Compare, item: &KeyValue) -> bool {
    let target = CompareTarget::try_from(test.target).ok();
    let (number, value) = match (target, &test.target_union) {
        (Some(CompareTarget::Version), Some(TargetUnion::Version(number)))
        | (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(number)))
        | (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(number)))
        | (Some(CompareTarget::Lease), Some(TargetUnion::Lease(number))) => (*number, &[][..]),
        (_, Some(TargetUnion::Value(value))) => (0, &value[..]),
        _ => (0, &[][..]),
    };
    let ordering = match target {
        Some(CompareTarget::Version) => item.version.cmp(&number),
        Some(CompareTarget::Create) => item.create_revision.cmp(&number),
        Some(CompareTarget::Mod) => item.mod_revision.cmp(&number),
        Some(CompareTarget::Lease) => item.lease.cmp(&number),
        Some(CompareTarget::Value) => item.value[..].cmp(value),
        None => std::cmp::Ordering::Equal,
    };
    match CompareResult::try_from(test.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
