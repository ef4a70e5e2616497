//! etcd's writes as steps of a native transaction.
//!
//! Keys and values are copied: in a request they are slices of a connection's buffer, and the log keeps them long.

use bytes::Bytes;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{LeaseUpdate, Step};

use super::convert::optional_lease;
use crate::messages::PutRequest;

pub(crate) fn put(request: &PutRequest) -> Step {
    let (key, value) = (Bytes::copy_from_slice(&request.key), Bytes::copy_from_slice(&request.value));
    let lease = optional_lease(request.lease);
    if !request.ignore_value && !request.ignore_lease {
        return Step::Put { key, value, lease };
    }
    let lease = if request.ignore_lease { LeaseUpdate::Keep } else { LeaseUpdate::Set(lease) };
    Step::Update { key, value: (!request.ignore_value).then_some(value), lease }
}

pub(crate) fn delete(span: &Span) -> Step {
    match span {
        Span::Key(key) => Step::Delete { span: Span::Key(Bytes::copy_from_slice(key)) },
        // The keys that it deletes come from the state.
        Span::Range { .. } => Step::Delete { span: span.clone() },
    }
}
