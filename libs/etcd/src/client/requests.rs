//! Constructors of the common requests.

use bytes::Bytes;

use crate::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::request_op::Request;
use crate::messages::watch_request::RequestUnion;
use crate::messages::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};

/// The lowest key. As the end of a range, it means that there is none.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// The `range_end` of the keys with a prefix.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|&byte| byte < u8::MAX) else { return ZERO };
    [&prefix[..last], &[prefix[last] + 1]].concat().into()
}

macro_rules! ranges {
    ($($request:ident),*) => {$(
        impl $request {
            /// A request for one key.
            pub fn key(key: impl Into<Bytes>) -> Self {
                Self { key: key.into(), ..Self::default() }
            }

            /// A request for the keys with a prefix, which may be empty.
            pub fn prefix(prefix: impl Into<Bytes>) -> Self {
                let prefix = prefix.into();
                Self { range_end: prefix_end(&prefix), ..Self::key(if prefix.is_empty() { ZERO } else { prefix }) }
            }

            /// A request for all keys.
            #[must_use]
            pub fn all() -> Self {
                Self::prefix("")
            }
        }
    )*};
}

ranges!(RangeRequest, DeleteRangeRequest, WatchCreateRequest);

impl PutRequest {
    /// A put without a lease.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), ..Self::default() }
    }
}

impl LeaseGrantRequest {
    /// A lease of so many seconds, whose id the server chooses.
    #[must_use]
    pub fn new(ttl: i64) -> Self {
        Self { ttl, ..Self::default() }
    }
}

impl Compare {
    /// Tests whether a key was last put at a revision; 0 stands for an absent key.
    pub fn mod_revision(key: impl Into<Bytes>, revision: i64) -> Self {
        Self {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Self::default()
        }
    }
}

macro_rules! variants {
    ($message:ident.$field:ident: $($variant:path => $request:ident),*) => {$(
        impl From<$request> for $message {
            fn from(request: $request) -> Self {
                Self { $field: Some($variant(request)) }
            }
        }
    )*};
}

variants!(RequestOp.request:
    Request::RequestRange => RangeRequest,
    Request::RequestPut => PutRequest,
    Request::RequestDeleteRange => DeleteRangeRequest,
    Request::RequestTxn => TxnRequest
);

variants!(WatchRequest.request_union:
    RequestUnion::CreateRequest => WatchCreateRequest,
    RequestUnion::CancelRequest => WatchCancelRequest,
    RequestUnion::ProgressRequest => WatchProgressRequest
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_after_its_last_byte_that_can_grow() {
        assert_eq!(prefix_end(b"a/"), "a0");
        assert_eq!(prefix_end(b"a\xff\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), ZERO);
        let all = RangeRequest::all();
        assert_eq!((all.key, all.range_end), (ZERO, ZERO));
    }
}
