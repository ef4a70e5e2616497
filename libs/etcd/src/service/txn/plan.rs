//! Translates a valid transaction of etcd into a native one.

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test};

use crate::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::request_op::Request;
use crate::messages::{Compare, RequestOp, TxnRequest};
use crate::service::kv::convert::{optional_lease, past_version, span};
use crate::service::kv::steps;

/// The steps of a transaction. Its ranges are read afterwards, so the leader only checks their revisions.
pub(super) fn steps(request: &TxnRequest) -> Vec<Step> {
    let mut steps = Vec::with_capacity(1 + request.success.len());
    add_txn(request, &mut steps);
    steps
}

pub(super) fn requests(operations: &[RequestOp]) -> impl Iterator<Item = &Request> {
    operations.iter().filter_map(|operation| operation.request.as_ref())
}

/// A mere list of operations takes no place in the path. The rights for a failure that cannot happen are still checked.
pub(super) const fn is_condition(request: &TxnRequest) -> bool {
    !request.compare.is_empty() || !request.failure.is_empty()
}

fn add_txn(request: &TxnRequest, steps: &mut Vec<Step>) {
    if !is_condition(request) {
        add_branch(&request.success, steps);
        return;
    }
    let position = steps.len();
    steps.push(Step::If { tests: Vec::new(), then: 0, otherwise: 0 });
    let (then, otherwise) = (add_branch(&request.success, steps), add_branch(&request.failure, steps));
    steps[position] = Step::If { tests: request.compare.iter().filter_map(test).collect(), then, otherwise };
}

/// Returns the number of steps that it has added.
fn add_branch(operations: &[RequestOp], steps: &mut Vec<Step>) -> u32 {
    let first = steps.len();
    for request in requests(operations) {
        match request {
            Request::RequestRange(range) => {
                steps
                    .extend(required_version(range.revision).map(|version| Step::RequireVersion { version }));
            }
            Request::RequestPut(put) => steps.push(steps::put(put)),
            Request::RequestDeleteRange(delete) => {
                steps.push(steps::delete(&span(&delete.key, &delete.range_end)));
            }
            Request::RequestTxn(nested) => add_txn(nested, steps),
        }
    }
    u32::try_from(steps.len() - first).expect("the size of a request is limited")
}

/// The version that the history must have for a range. A negative revision reads the present, but within a
/// transaction etcd also finds it below any compaction.
pub(super) fn required_version(revision: i64) -> Option<Version> {
    (revision != 0).then(|| past_version(revision).unwrap_or(Version::ZERO))
}

/// The test for a comparison; `None` if it always holds. etcd does not validate comparisons: an operand of another
/// field counts as zero, an unknown field as equal, and an unknown operator as true.
pub(super) fn test(compare: &Compare) -> Option<Test> {
    let test = |comparison, operand| {
        Some(Test { span: span(&compare.key, &compare.range_end), comparison, operand })
    };
    let constant =
        |holds: bool| if holds { None } else { test(Comparison::Less, Operand::Version(Version::ZERO)) };
    let target = CompareTarget::try_from(compare.target).ok();
    let comparison = match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => Comparison::Equal,
        Ok(CompareResult::NotEqual) => Comparison::NotEqual,
        Ok(CompareResult::Less) => Comparison::Less,
        Ok(CompareResult::Greater) => Comparison::Greater,
        // Even then, an absent key has no value to compare.
        Err(_) if target == Some(CompareTarget::Value) => {
            return test(Comparison::Greater, Operand::Version(Version::ZERO));
        }
        Err(_) => return None,
    };
    let Some(target) = target else { return constant(comparison == Comparison::Equal) };
    let number = match (target, &compare.target_union) {
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => {
            return test(comparison, Operand::Value(value.clone()));
        }
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    };
    let operand = match (target, u64::try_from(number)) {
        (CompareTarget::Value, _) => Operand::Value(Bytes::new()),
        (CompareTarget::Lease, _) => Operand::Lease(optional_lease(number)),
        (_, Err(_)) => return constant(matches!(comparison, Comparison::Greater | Comparison::NotEqual)),
        (CompareTarget::Version, Ok(count)) => Operand::Count(count),
        (CompareTarget::Create, Ok(version)) => Operand::Created(Version::new(version)),
        (CompareTarget::Mod, Ok(version)) => Operand::Version(Version::new(version)),
    };
    test(comparison, operand)
}
