//! The Watch service.

use watch_request::RequestUnion;

use super::{KeyValue, ResponseHeader};

service!("etcdserverpb.Watch" {
    Watch(WatchRequest) -> WatchResponse;
});

messages! {
    /// A message from the client of a watch stream.
    WatchRequest {
        request_union: oneof(RequestUnion, 1, 2, 3),
    }

    /// Starts a watch.
    WatchCreateRequest {
        1 key: bytes,
        2 range_end: bytes,
        3 start_revision: int64,
        4 progress_notify: bool,
        5 filters: repeated enum watch_create_request::FilterType,
        6 prev_kv: bool,
        7 watch_id: int64,
        8 fragment: bool,
    }

    /// Ends a watch.
    WatchCancelRequest {
        1 watch_id: int64,
    }

    /// Asks up to which revision all events of the stream were sent.
    WatchProgressRequest {}

    /// A message from the server of a watch stream.
    WatchResponse {
        1 header: ResponseHeader,
        2 watch_id: int64,
        3 created: bool,
        4 canceled: bool,
        5 compact_revision: int64,
        6 cancel_reason: string,
        7 fragment: bool,
        11 events: repeated Event,
    }

    /// A change of one key.
    Event {
        1 r#type as "type": enum event::EventType,
        2 kv: KeyValue,
        3 prev_kv: KeyValue,
    }
}

/// The types nested in [`WatchRequest`].
pub mod watch_request {
    use super::{WatchCancelRequest, WatchCreateRequest, WatchProgressRequest};

    oneof! {
        /// The request.
        RequestUnion {
            1 CreateRequest "create_request": WatchCreateRequest,
            2 CancelRequest "cancel_request": WatchCancelRequest,
            3 ProgressRequest "progress_request": WatchProgressRequest,
        }
    }
}

/// The types nested in [`WatchCreateRequest`].
pub mod watch_create_request {
    enumeration! {
        /// A kind of event to leave out.
        FilterType {
            0 Noput "NOPUT",
            1 Nodelete "NODELETE",
        }
    }
}

/// The types nested in [`Event`].
pub mod event {
    enumeration! {
        /// The kind of change.
        EventType {
            0 Put "PUT",
            1 Delete "DELETE",
        }
    }
}
