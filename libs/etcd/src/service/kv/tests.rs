//! Ranges against a plain model of etcd's, and the checks of requests.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use bytes::Bytes;
use quorumkv_protocol::range::{self, Order, Projection, Span, Visitor};
use quorumkv_protocol::{LeaseId, Version};

use super::convert::span;
use super::counts::Counts;
use super::keys::{self, Keys};
use super::range::{answer_key, projection, read_range};
use super::reads::Memory;
use super::validate;
use crate::budget::{Account, Budget};
use crate::call::Call;
use crate::messages::range_request::SortOrder;
use crate::messages::{Compare, KeyValue, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest};
use crate::status::Status;
use crate::store::View;

/// Keys at one version, which count how many of them are read.
struct Snapshot {
    database: u64,
    version: u64,
    keys: BTreeMap<Bytes, range::KeyValue>,
    read: AtomicUsize,
}

impl Snapshot {
    /// Keys from `k000` on. Each field has another order, and ties.
    fn new(count: u64) -> Self {
        let item = |n: u64| range::KeyValue {
            key: format!("k{n:03}").into(),
            value: format!("v{}", n * 5 % 7).into(),
            version: Version::new(10 + n * 7 % 5),
            created: Version::new(1 + n * 3 % 8),
            count: 1 + n % 3,
            lease: Some(LeaseId::new(9)),
        };
        let keys = (0..count).map(item).map(|item| (item.key.clone(), item)).collect();
        Self { database: 1, version: 20, keys, read: AtomicUsize::new(0) }
    }

    fn range(&self, request: &RangeRequest, counts: &Counts) -> RangeResponse {
        read_range(request, &Keys::new(self), counts, &mut memory()).expect("it is readable")
    }
}

impl View for Snapshot {
    fn version(&self) -> Version {
        Version::new(self.version)
    }

    fn database(&self) -> u64 {
        self.database
    }

    fn compacted(&self) -> Version {
        Version::ZERO
    }

    fn at(&self, _: Version) -> Result<Box<dyn View>, Status> {
        Err(Status::COMPACTED)
    }

    fn before(&self, _: Version) -> Result<Box<dyn View>, Status> {
        Err(Status::COMPACTED)
    }

    fn scan(&self, span: &Span, order: Order, projection: Projection, visit: Visitor) -> Result<(), Status> {
        let mut items = self.keys.values().filter(|item| span.contains(&item.key));
        let visit = |item: &range::KeyValue| {
            self.read.fetch_add(1, Relaxed);
            let value = if projection == Projection::Values { item.value.clone() } else { Bytes::new() };
            visit(range::KeyValue { value, ..item.clone() })
        };
        let _ = if order == Order::Ascending {
            items.try_for_each(visit)
        } else {
            items.rev().try_for_each(visit)
        };
        Ok(())
    }

    fn count(&self, span: &Span) -> Result<u64, Status> {
        let count = self.keys.keys().filter(|key| span.contains(key)).count();
        self.read.fetch_add(count, Relaxed);
        Ok(count as u64)
    }

    fn attached(&self, _: LeaseId, _: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Status> {
        Ok(())
    }
}

fn memory() -> Memory {
    Memory::new(Call::new(Instant::now()).charge())
}

/// etcd's steps, one after the other: fetch, filter, sort, cut.
fn model(snapshot: &Snapshot, request: &RangeRequest) -> RangeResponse {
    let span = span(&request.key, &request.range_end);
    let items = snapshot.keys.values().filter(|item| span.contains(&item.key));
    let mut kvs: Vec<KeyValue> = items.cloned().map(Into::into).collect();
    let count = i64::try_from(kvs.len()).unwrap();
    let limit = usize::try_from(request.limit).ok().filter(|&limit| limit > 0).unwrap_or(1000);
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if request.count_only {
        kvs.clear();
    } else if request.sort_order == 0 && bounds == [0; 4] {
        kvs.truncate(limit + 1);
    }
    kvs.retain(|kv| bounds[0] == 0 || kv.mod_revision >= bounds[0]);
    kvs.retain(|kv| bounds[1] == 0 || kv.mod_revision <= bounds[1]);
    kvs.retain(|kv| bounds[2] == 0 || kv.create_revision >= bounds[2]);
    kvs.retain(|kv| bounds[3] == 0 || kv.create_revision <= bounds[3]);
    let field = |kv: &KeyValue| match request.sort_target {
        0 => (0, kv.key.clone()),
        1 => (kv.version, Bytes::new()),
        2 => (kv.create_revision, Bytes::new()),
        3 => (kv.mod_revision, Bytes::new()),
        _ => (0, kv.value.clone()),
    };
    match request.sort_order {
        2 => kvs.sort_by_key(|kv| std::cmp::Reverse(field(kv))),
        _ => kvs.sort_by_key(field),
    }
    let more = kvs.len() > limit;
    kvs.truncate(limit);
    kvs.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
    RangeResponse { header: None, kvs, more, count }
}

/// Every combination of the options of a range.
fn all_requests() -> Vec<RangeRequest> {
    fn vary<T: Copy>(requests: &mut Vec<RangeRequest>, values: &[T], set: impl Fn(&mut RangeRequest, T)) {
        let with = |request: &RangeRequest, value| {
            let mut request = request.clone();
            set(&mut request, value);
            request
        };
        *requests = values
            .iter()
            .flat_map(|&value| requests.iter().map(move |request| with(request, value)))
            .collect();
    }
    let mut all = vec![RangeRequest::default()];
    let spans = [
        ("k003", ""),
        ("k", ""),
        ("k002", "k009"),
        ("k005", "\0"),
        ("\0", "\0"),
        ("k005", "k005"),
        ("z", "a"),
    ];
    vary(&mut all, &spans, |request, (key, end)| (request.key, request.range_end) = (key.into(), end.into()));
    vary(&mut all, &[-1, 0, 1, 2, 6, 7, 8, i64::MAX], |request, limit| request.limit = limit);
    vary(&mut all, &[0, 1, 2], |request, order| request.sort_order = order);
    vary(&mut all, &[0, 1, 2, 3, 4], |request, target| request.sort_target = target);
    vary(&mut all, &[0, 1, 2], |request, part| {
        (request.keys_only, request.count_only) = (part == 1, part == 2);
    });
    vary(
        &mut all,
        &[(0, 0, 0, 0), (12, 0, 0, 0), (0, 12, 3, 0), (0, 0, 0, 4), (-1, 0, 0, 0), (0, -1, 0, 0)],
        |r, bounds| {
            (r.min_mod_revision, r.max_mod_revision, r.min_create_revision, r.max_create_revision) = bounds;
        },
    );
    all
}

#[test]
fn every_range_is_what_etcd_would_return() {
    let (snapshot, counts) = (Snapshot::new(12), Counts::default());
    for request in all_requests() {
        let expected = model(&snapshot, &request);
        assert_eq!(snapshot.range(&request, &counts), expected, "{request:?}");
        if request.range_end.is_empty() {
            let item = keys::item(&snapshot, &request.key, projection(&request)).unwrap();
            assert_eq!(answer_key(&request, item), expected, "{request:?}");
        }
    }
}

#[test]
fn a_list_in_pages_reads_each_key_about_twice() {
    let (snapshot, counts) = (Snapshot::new(1000), Counts::default());
    let mut request = RangeRequest { limit: 10, ..RangeRequest::prefix("k") };
    for page in 0..100 {
        let response = snapshot.range(&request, &counts);
        assert_eq!((response.count, response.more), (1000 - 10 * page, page < 99));
        request.key = [&response.kvs[9].key[..], b"\0"].concat().into();
    }
    let read = snapshot.read.into_inner();
    assert!(read <= 2100, "{read}");
}

#[test]
fn a_list_whose_pages_go_to_three_nodes_in_turn_is_not_quadratic_either() {
    for order in [SortOrder::Ascend, SortOrder::Descend] {
        let (snapshot, nodes) = (Snapshot::new(1000), <[Counts; 3]>::default());
        let mut request = RangeRequest { limit: 10, sort_order: order as i32, ..RangeRequest::prefix("k") };
        for (page, counts) in (0..100).zip(nodes.iter().cycle()) {
            let response = snapshot.range(&request, counts);
            assert_eq!((response.count, response.more), (1000 - 10 * page, page < 99));
            let last = response.kvs[9].key.clone();
            match order {
                SortOrder::Descend => request.range_end = last,
                _ => request.key = [&last[..], b"\0"].concat().into(),
            }
        }
        let read = snapshot.read.into_inner();
        assert!(read <= 6100, "{read}");
    }
}

#[test]
fn a_count_is_remembered_only_for_its_own_keys() {
    let (snapshot, counts) = (Snapshot::new(30), Counts::default());
    snapshot.range(&RangeRequest { limit: 10, ..RangeRequest::prefix("k") }, &counts);
    let second = RangeRequest { key: "k009\0".into(), limit: 10, ..RangeRequest::prefix("k") };
    assert_eq!(Snapshot { version: 21, ..Snapshot::new(40) }.range(&second, &counts).count, 30);
    let repaired = Snapshot { database: 2, ..Snapshot::new(31) };
    assert_eq!(repaired.range(&second, &counts).count, 21);
    assert_eq!(
        snapshot.range(&RangeRequest { range_end: "k025".into(), ..second.clone() }, &counts).count,
        15
    );
    let mut changed = Keys::new(&snapshot);
    changed.delete(Span::key("k029"));
    assert_eq!(read_range(&second, &changed, &counts, &mut memory()).unwrap().count, 19);
    assert_eq!(snapshot.range(&second, &counts).count, 20);
}

#[test]
fn a_range_sees_the_changes_of_its_transaction() {
    let snapshot = Snapshot::new(5);
    let puts = [
        PutRequest::new("k9", "new"),
        PutRequest { ignore_value: true, ..PutRequest::new("k001", "") },
        PutRequest { ignore_lease: true, ..PutRequest::new("k000", "kept") },
    ];
    let mut keys = Keys::new(&snapshot);
    for put in &puts {
        keys.put(put);
    }
    keys.delete(Span::range("k002", "k004"));
    let item = |key: &'static str, value: &'static str, create_revision, version, lease| KeyValue {
        key: key.into(),
        create_revision,
        mod_revision: 21,
        version,
        value: value.into(),
        lease,
    };
    let untouched = snapshot.keys[&b"k004"[..]].clone().into();
    let mut expected = vec![
        item("k000", "kept", 1, 2, 9),
        item("k001", "v5", 4, 3, 0),
        untouched,
        item("k9", "new", 21, 1, 0),
    ];
    let range = |request| read_range(&request, &keys, &Counts::default(), &mut memory()).unwrap();
    assert_eq!(range(RangeRequest::all()).kvs, expected);
    expected.reverse();
    let last = range(RangeRequest { limit: 2, sort_order: 2, ..RangeRequest::all() });
    assert_eq!((&last.kvs[..], last.count, last.more), (&expected[..2], 4, true));
}

#[test]
fn a_sorted_range_keeps_no_more_than_its_limit_needs() {
    let account = Account::new(0, &Budget::new(0));
    let mut other = account.charge();
    assert!(other.try_raise(1), "it takes the overdraft, so that no other charge can grow");
    let snapshot = Snapshot::new(1000);
    let range = |limit| {
        let request = RangeRequest { limit, sort_order: 2, sort_target: 4, ..RangeRequest::all() };
        read_range(&request, &Keys::new(&snapshot), &Counts::default(), &mut Memory::new(account.charge()))
    };
    assert_eq!(range(10).map(|response| response.kvs.len()), Ok(10));
    assert_eq!(range(0), Err(Status::TOO_MANY_REQUESTS));
}

#[test]
fn requests_are_checked_in_every_branch() {
    let put = PutRequest::new("a", "v");
    let cases: [(RequestOp, Status); 7] = [
        (RangeRequest::key("").into(), Status::EMPTY_KEY),
        (RangeRequest { sort_order: 3, ..RangeRequest::key("a") }.into(), Status::INVALID_SORT_OPTION),
        (RangeRequest { sort_target: -1, ..RangeRequest::key("a") }.into(), Status::INVALID_SORT_OPTION),
        (PutRequest { ignore_value: true, ..put.clone() }.into(), Status::VALUE_PROVIDED),
        (PutRequest { ignore_lease: true, lease: 1, ..put }.into(), Status::LEASE_PROVIDED),
        (TxnRequest { compare: vec![Compare::default()], ..TxnRequest::default() }.into(), Status::EMPTY_KEY),
        (RequestOp::default(), Status::KEY_NOT_FOUND),
    ];
    assert_eq!(validate::any(&PutRequest::new("", ""), 128), Err(Status::EMPTY_KEY));
    assert_eq!(validate::any(&Compare::default(), 128), Ok(()));
    for (operation, status) in cases {
        let nested = TxnRequest { failure: vec![operation], ..TxnRequest::default() };
        assert_eq!(
            validate::txn(&TxnRequest { success: vec![nested.into()], ..TxnRequest::default() }, 128),
            Err(status)
        );
    }
}

#[test]
fn nested_transactions_share_the_limit_of_operations() {
    let gets = |count| vec![RequestOp::from(RangeRequest::key("a")); count];
    let nested = |outer, inner| {
        let inner = TxnRequest { failure: gets(inner), ..TxnRequest::default() };
        validate::txn(
            &TxnRequest { compare: Vec::new(), success: vec![inner.into()], failure: gets(outer) },
            128,
        )
    };
    assert_eq!([nested(128, 0), nested(100, 28), nested(0, 127)], [Ok(()), Ok(()), Ok(())]);
    for result in [nested(129, 0), nested(100, 29), nested(0, 128)] {
        assert_eq!(result, Err(Status::TOO_MANY_OPERATIONS));
    }
}

#[test]
fn the_limit_for_transactions_does_not_raise_that_of_a_small_node() {
    let mut memory = Memory::new(Call::new(Instant::now()).charge());
    let refusal = memory.limited_to(32 << 20).limited_to(256 << 20).take(33 << 20).unwrap_err();
    assert_eq!(refusal.message, "kvd: the response exceeds 32 MiB: read the keys in pages");
}

#[test]
fn a_page_that_is_too_large_is_the_beginning_of_the_whole_one() {
    let (snapshot, counts) = (Snapshot::new(12), Counts::default());
    let room = 4 * Memory::size_of(&snapshot.range(&RangeRequest::all(), &counts).kvs[0]);
    for request in all_requests() {
        let whole = model(&snapshot, &request);
        let Ok(page) = read_range(&request, &Keys::new(&snapshot), &counts, memory().limited_to(room)) else {
            assert!(request.limit <= 0 && whole.kvs.len() > 4, "{request:?}");
            continue;
        };
        let is_short = page.kvs.len() < whole.kvs.len();
        assert!(whole.kvs.starts_with(&page.kvs), "{request:?}");
        assert!(!is_short || (request.limit > 0 && page.kvs.len() >= 2), "{request:?}");
        assert_eq!((page.count, page.more), (whole.count, whole.more || is_short), "{request:?}");
    }
}
