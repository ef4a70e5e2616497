//! The translation of transactions, and what their responses have to read.

use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::transaction::{Path, Step, Transaction};
use quorumkv_protocol::{LeaseId, Version};

use super::branches::Branches;
use super::{Cost, PathSummary, is_serializable, plan};
use crate::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// Kubernetes' only kind of write.
fn guarded(operation: impl Into<RequestOp>) -> TxnRequest {
    let (compare, failure) = (vec![Compare::mod_revision("a", 7)], vec![RangeRequest::key("a").into()]);
    TxnRequest { compare, success: vec![operation.into()], failure }
}

fn list(success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { success, ..TxnRequest::default() }
}

fn cost(request: &TxnRequest, path: u64, deleted: u32) -> Cost {
    let mut summary = PathSummary::default();
    summary.add(request, &mut Branches::Logged(Path(path)).follow());
    summary.reads(deleted).0
}

#[test]
fn a_response_reads_only_what_it_shows() {
    let (put, delete) = (guarded(PutRequest::new("a", "v")), guarded(DeleteRangeRequest::prefix("a")));
    assert!(matches!(plan::steps(&put)[..], [Step::If { then: 1, otherwise: 0, .. }, Step::Put { .. }]));
    assert_eq!(
        [cost(&put, 1, 0), cost(&delete, 1, 5), cost(&put, 0, 0)],
        [Cost::NOTHING, Cost::NOTHING, Cost::KEY]
    );
    let previous = guarded(DeleteRangeRequest { prev_kv: true, ..DeleteRangeRequest::prefix("a") });
    assert_eq!([cost(&previous, 1, 0), cost(&previous, 1, 1)], [Cost::NOTHING, Cost::RANGE]);
}

#[test]
fn the_largest_transactions_without_nested_comparisons_fit_the_native_limits() {
    let puts = || (0..128).map(|key| PutRequest::new(key.to_string(), "").into()).collect();
    let flat =
        TxnRequest { compare: vec![Compare::mod_revision("a", 0); 128], success: puts(), failure: puts() };
    let lists =
        list((0..127).map(|key| list(vec![PutRequest::new(key.to_string(), "").into()]).into()).collect());
    for request in [flat, lists] {
        assert_eq!(Transaction { steps: plan::steps(&request) }.validate(), Ok(()));
    }
}

#[test]
fn only_ranges_that_are_all_serializable_need_no_barrier() {
    let stale = RequestOp::from(RangeRequest { serializable: true, ..RangeRequest::key("a") });
    assert!(is_serializable(&list(vec![stale.clone()]), |range| range.serializable));
    assert!(!is_serializable(&guarded(stale), |range| range.serializable));
    assert!(!is_serializable(&list(Vec::new()), |range| range.serializable));
}

#[test]
fn comparisons_are_signed() {
    let (version, created, lease) =
        (Version::new(3), Version::new(3), Some(LeaseId::new((-3_i64).cast_unsigned())));
    let item = KeyValue { key: "a".into(), value: "v".into(), version, created, count: 3, lease };
    type Operand = fn(i64) -> TargetUnion;
    let targets: [(_, Operand, i64); 4] = [
        (CompareTarget::Version, TargetUnion::Version, 3),
        (CompareTarget::Create, TargetUnion::CreateRevision, 3),
        (CompareTarget::Mod, TargetUnion::ModRevision, 3),
        (CompareTarget::Lease, TargetUnion::Lease, -3),
    ];
    for (target, operand, present) in targets {
        for (item, field) in [(Some(&item), present), (None, 0)] {
            for number in [i64::MIN, -4, -3, -1, 0, 2, 3, i64::MAX] {
                for (result, expected) in [
                    (CompareResult::Equal as i32, field == number),
                    (CompareResult::NotEqual as i32, field != number),
                    (CompareResult::Less as i32, field < number),
                    (CompareResult::Greater as i32, field > number),
                    (9, true),
                ] {
                    let (target, target_union) = (target as i32, Some(operand(number)));
                    let compare = Compare { result, target, target_union, ..Compare::mod_revision("a", 0) };
                    let holds = plan::test(&compare).is_none_or(|test| test.holds_for(item));
                    assert_eq!(holds, expected, "{compare:?} of {field}");
                }
            }
        }
    }
}

#[test]
fn conditions_that_do_not_fit_a_path_are_decided_again() {
    let condition =
        |number| TxnRequest { compare: vec![Compare::mod_revision("a", number)], ..TxnRequest::default() };
    let batch = |count| list((0..count).map(|number| condition(number).into()).collect());
    let exceeds_path = |count| Transaction { steps: plan::steps(&batch(count)) }.exceeds_path();
    assert_eq!([64, 65].map(exceeds_path), [false, true]);
    let branches = Branches::replayed(&batch(100), |request| Ok(*request == condition(70))).unwrap();
    let mut follow = branches.follow();
    assert_eq!((0..100).filter(|&number| follow(&condition(number))).collect::<Vec<_>>(), [70]);
}
