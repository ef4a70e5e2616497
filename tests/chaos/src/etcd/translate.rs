//! Translates between the terms of the history and etcd's messages. Keys in the history lack the prefix.

use bytes::Bytes;
use quorumkv_checker::transactional::{Comparison, Event, Field, Item, Reply, Span, Step, Test, Transaction};
use quorumkv_etcd::client::prefix_end;
use quorumkv_etcd::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use quorumkv_etcd::messages::range_request::SortOrder;
use quorumkv_etcd::messages::response_op::Response;
use quorumkv_etcd::messages::{
    self as etcd, Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse,
};

const PREFIX: &str = "etcd/";

/// The `key` and the `range_end`.
pub(super) fn bounds(span: &Span) -> (Bytes, Bytes) {
    match span {
        Span::Key(only) => (key(only), Bytes::new()),
        Span::Prefix(prefix) => (key(prefix), prefix_end(&key(prefix))),
    }
}

/// A transaction whose gets have the options of `gets`.
pub(super) fn transaction(transaction: &Transaction, gets: &RangeRequest) -> TxnRequest {
    let operations = |steps: &[Step]| steps.iter().map(|step| operation(step, gets)).collect();
    TxnRequest {
        compare: transaction.tests.iter().map(comparison).collect(),
        success: operations(&transaction.then),
        failure: operations(&transaction.otherwise),
    }
}

/// The reply of a transaction that was executed at a version, or else at that of its header.
pub(super) fn reply(response: &TxnResponse, at: Option<u64>) -> Reply {
    let reads = response.responses.iter().filter_map(|operation| match &operation.response {
        Some(Response::ResponseRange(range)) => Some(range.kvs.iter().map(item).collect()),
        _ => None,
    });
    let version = at.unwrap_or_else(|| version(response.header.as_ref()));
    Reply::Done { version, held: response.succeeded, reads: Some(reads.collect()) }
}

pub(super) fn version(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.revision.cast_unsigned())
}

pub(super) fn event(event: &etcd::Event) -> Event {
    let changed = item(&event.kv.clone().unwrap_or_default());
    Event {
        key: changed.key.clone(),
        version: changed.version,
        item: (event.r#type == etcd::event::EventType::Put as i32).then_some(changed),
        previous: event.prev_kv.as_ref().map(item),
    }
}

pub(super) fn item(item: &KeyValue) -> Item {
    // A key without the prefix stays whole, and the check reports it.
    let key = item.key.strip_prefix(PREFIX.as_bytes()).unwrap_or(&item.key);
    Item {
        key: String::from_utf8_lossy(key).into_owned(),
        value: String::from_utf8_lossy(&item.value).into_owned(),
        version: item.mod_revision.cast_unsigned(),
        created: item.create_revision.cast_unsigned(),
        count: item.version.cast_unsigned(),
        lease: (item.lease != 0).then_some(item.lease.cast_unsigned()),
    }
}

fn key(key: &str) -> Bytes {
    format!("{PREFIX}{key}").into()
}

fn comparison(test: &Test) -> Compare {
    let result = match test.comparison {
        Comparison::Equal => CompareResult::Equal,
        Comparison::NotEqual => CompareResult::NotEqual,
        Comparison::Less => CompareResult::Less,
        Comparison::Greater => CompareResult::Greater,
    };
    let (target, operand) = match &test.field {
        Field::Version(version) => (CompareTarget::Mod, TargetUnion::ModRevision(version.cast_signed())),
        Field::Created(version) => {
            (CompareTarget::Create, TargetUnion::CreateRevision(version.cast_signed()))
        }
        Field::Value(value) => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        Field::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(lease.unwrap_or(0).cast_signed())),
    };
    Compare {
        result: result as i32,
        target: target as i32,
        key: key(&test.key),
        target_union: Some(operand),
        range_end: Bytes::new(),
    }
}

fn operation(step: &Step, gets: &RangeRequest) -> RequestOp {
    match step {
        Step::Put { key: name, value, lease } => {
            let lease = lease.unwrap_or(0).cast_signed();
            PutRequest { lease, ..PutRequest::new(key(name), value.clone()) }.into()
        }
        Step::Delete(span) => {
            let (key, range_end) = bounds(span);
            DeleteRangeRequest { key, range_end, prev_kv: false }.into()
        }
        Step::Get { span, limit, reverse } => {
            let (key, range_end) = bounds(span);
            let sort_order = if *reverse { SortOrder::Descend } else { SortOrder::None } as i32;
            RangeRequest { key, range_end, limit: limit.unwrap_or(0).into(), sort_order, ..gets.clone() }
                .into()
        }
    }
}
