//! The checks of requests that do not depend on the state, in etcd's order.

use bytes::Bytes;

use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::request_op::Request;
use crate::messages::{PutRequest, RangeRequest, TxnRequest};
use crate::status::Status;

pub(crate) fn key(key: &Bytes) -> Result<(), Status> {
    if key.is_empty() { Err(Status::EMPTY_KEY) } else { Ok(()) }
}

pub(crate) fn range(request: &RangeRequest) -> Result<(), Status> {
    key(&request.key)?;
    sorting(request).map(drop)
}

pub(crate) fn sorting(request: &RangeRequest) -> Result<(SortOrder, SortTarget), Status> {
    match (SortOrder::try_from(request.sort_order), SortTarget::try_from(request.sort_target)) {
        (Ok(order), Ok(target)) => Ok((order, target)),
        _ => Err(Status::INVALID_SORT_OPTION),
    }
}

pub(crate) fn put(request: &PutRequest) -> Result<(), Status> {
    key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        Err(Status::VALUE_PROVIDED)
    } else if request.ignore_lease && request.lease != 0 {
        Err(Status::LEASE_PROVIDED)
    } else {
        Ok(())
    }
}

/// Duplicate keys are left to the native transaction, whose rule includes etcd's.
///
/// The longest list of a transaction counts against the lists of those nested in it.
pub(crate) fn txn(request: &TxnRequest, max_operations: usize) -> Result<(), Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = max_operations.checked_sub(longest).ok_or(Status::TOO_MANY_OPERATIONS)?;
    request.compare.iter().try_for_each(|compare| key(&compare.key))?;
    request.success.iter().chain(&request.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => key(&request.key),
        Some(Request::RequestTxn(request)) => txn(request, left),
        None => Err(Status::KEY_NOT_FOUND),
    })
}
