//! The KV service.

use compare::TargetUnion;
use request_op::Request;
use response_op::Response;

service!("etcdserverpb.KV" {
    Range(RangeRequest) -> RangeResponse;
    Put(PutRequest) -> PutResponse;
    DeleteRange(DeleteRangeRequest) -> DeleteRangeResponse;
    Txn(TxnRequest) -> TxnResponse;
    Compact(CompactionRequest) -> CompactionResponse;
});

messages! {
    /// The node that answered, and its revision.
    ResponseHeader {
        1 cluster_id: uint64,
        2 member_id: uint64,
        3 revision: int64,
        4 raft_term: uint64,
    }

    /// A key with its value and revisions.
    KeyValue {
        1 key: bytes,
        2 create_revision: int64,
        3 mod_revision: int64,
        4 version: int64,
        5 value: bytes,
        6 lease: int64,
    }

    /// Reads a key or a range of keys.
    RangeRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 limit: int64,
        4 revision: int64,
        5 sort_order: enum range_request::SortOrder,
        6 sort_target: enum range_request::SortTarget,
        7 serializable: bool,
        8 keys_only: bool,
        9 count_only: bool,
        10 min_mod_revision: int64,
        11 max_mod_revision: int64,
        12 min_create_revision: int64,
        13 max_create_revision: int64,
    }

    /// The response to [`RangeRequest`].
    RangeResponse {
        1 header: ResponseHeader,
        2 kvs: repeated KeyValue,
        3 more: bool,
        4 count: int64,
    }

    /// One part of a range that is streamed.
    RangeStreamResponse {
        1 range_response: RangeResponse,
    }

    /// Writes a key.
    PutRequest {
        1 key: bytes,
        2 value: bytes,
        3 lease: int64,
        4 prev_kv: bool,
        5 ignore_value: bool,
        6 ignore_lease: bool,
    }

    /// The response to [`PutRequest`].
    PutResponse {
        1 header: ResponseHeader,
        2 prev_kv: KeyValue,
    }

    /// Deletes a key or a range of keys.
    DeleteRangeRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 prev_kv: bool,
    }

    /// The response to [`DeleteRangeRequest`].
    DeleteRangeResponse {
        1 header: ResponseHeader,
        2 deleted: int64,
        3 prev_kvs: repeated KeyValue,
    }

    /// An operation of a transaction.
    RequestOp {
        request: oneof(Request, 1, 2, 3, 4),
    }

    /// The result of a [`RequestOp`].
    ResponseOp {
        response: oneof(Response, 1, 2, 3, 4),
    }

    /// A condition of a transaction.
    Compare {
        1 result: enum compare::CompareResult,
        2 target: enum compare::CompareTarget,
        3 key: bytes,
        target_union: oneof(TargetUnion, 4, 5, 6, 7, 8),
        64 range_end: bytes,
    }

    /// Executes one of two lists of operations atomically.
    TxnRequest {
        1 compare: repeated Compare,
        2 success: repeated RequestOp,
        3 failure: repeated RequestOp,
    }

    /// The response to [`TxnRequest`].
    TxnResponse {
        1 header: ResponseHeader,
        2 succeeded: bool,
        3 responses: repeated ResponseOp,
    }

    /// Discards the history before a revision.
    CompactionRequest {
        1 revision: int64,
        2 physical: bool,
    }

    /// The response to [`CompactionRequest`].
    CompactionResponse {
        1 header: ResponseHeader,
    }
}

/// The types nested in [`RangeRequest`].
pub mod range_request {
    enumeration! {
        /// The direction of sorting.
        SortOrder {
            0 None "NONE",
            1 Ascend "ASCEND",
            2 Descend "DESCEND",
        }
    }

    enumeration! {
        /// The field to sort by.
        SortTarget {
            0 Key "KEY",
            1 Version "VERSION",
            2 Create "CREATE",
            3 Mod "MOD",
            4 Value "VALUE",
        }
    }
}

/// The types nested in [`RequestOp`].
pub mod request_op {
    use super::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};

    oneof! {
        /// The operation.
        Request {
            1 RequestRange "request_range": RangeRequest,
            2 RequestPut "request_put": PutRequest,
            3 RequestDeleteRange "request_delete_range": DeleteRangeRequest,
            4 RequestTxn "request_txn": TxnRequest,
        }
    }
}

/// The types nested in [`ResponseOp`].
pub mod response_op {
    use super::{DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse};

    oneof! {
        /// The result.
        Response {
            1 ResponseRange "response_range": RangeResponse,
            2 ResponsePut "response_put": PutResponse,
            3 ResponseDeleteRange "response_delete_range": DeleteRangeResponse,
            4 ResponseTxn "response_txn": TxnResponse,
        }
    }
}

/// The types nested in [`Compare`].
pub mod compare {
    enumeration! {
        /// The operator.
        CompareResult {
            0 Equal "EQUAL",
            1 Greater "GREATER",
            2 Less "LESS",
            3 NotEqual "NOT_EQUAL",
        }
    }

    enumeration! {
        /// The field to compare.
        CompareTarget {
            0 Version "VERSION",
            1 Create "CREATE",
            2 Mod "MOD",
            3 Value "VALUE",
            4 Lease "LEASE",
        }
    }

    oneof! {
        /// The operand.
        TargetUnion {
            4 Version "version": int64,
            5 CreateRevision "create_revision": int64,
            6 ModRevision "mod_revision": int64,
            7 Value "value": bytes,
            8 Lease "lease": int64,
        }
    }
}
