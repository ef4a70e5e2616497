//! The checks of requests that do not depend on the state, in etcd's order.

use std::any::Any;

use bytes::Bytes;

use super::duplicates;
use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::request_op::Request;
use crate::messages::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use crate::status::Status;

/// Checks a request if it is one for keys.
pub(crate) fn any(request: &dyn Any, max_operations: usize) -> Result<(), Status> {
    request.downcast_ref().map_or(Ok(()), range)?;
    request.downcast_ref().map_or(Ok(()), put)?;
    request.downcast_ref().map_or(Ok(()), |delete: &DeleteRangeRequest| key(&delete.key))?;
    request.downcast_ref().map_or(Ok(()), |request| txn(request, max_operations))
}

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

pub(crate) fn txn(request: &TxnRequest, max_operations: usize) -> Result<(), Status> {
    operations(request, max_operations)?;
    duplicates::check(request)
}

/// The longest list of a transaction counts against the lists of those nested in it.
fn operations(request: &TxnRequest, max_operations: usize) -> Result<(), Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = max_operations.checked_sub(longest).ok_or(Status::TOO_MANY_OPERATIONS)?;
    request.compare.iter().try_for_each(|compare| key(&compare.key))?;
    request.success.iter().chain(&request.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => key(&request.key),
        Some(Request::RequestTxn(request)) => operations(request, left),
        None => Err(Status::KEY_NOT_FOUND),
    })
}
