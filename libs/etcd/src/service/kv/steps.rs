//! etcd's writes as steps of a native transaction.

use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{LeaseUpdate, Step};

use super::convert::optional_lease;
use crate::messages::PutRequest;

pub(crate) fn put(request: &PutRequest) -> Step {
    let (key, value) = (request.key.clone(), request.value.clone());
    let lease = optional_lease(request.lease);
    if !request.ignore_value && !request.ignore_lease {
        return Step::Put { key, value, lease };
    }
    let lease = if request.ignore_lease { LeaseUpdate::Keep } else { LeaseUpdate::Set(lease) };
    Step::Update { key, value: (!request.ignore_value).then_some(value), lease }
}

pub(crate) fn delete(span: &Span) -> Step {
    Step::Delete { span: span.clone() }
}
