//! Samples of the messages that versions after 2 add.

use bytes::Bytes;
use quorumkv_protocol::client::{Consistency, CountCursor, CountStep, KeyItem, KeyPage};
use quorumkv_protocol::history::CommitTime;
use quorumkv_protocol::{Request, Response, Version};

use super::{key, version4};

pub(crate) fn requests() -> Vec<Request> {
    let (prefix, cursor) = (|| Bytes::from_static(b"k"), Some(CountCursor { snapshot: 300, after: key() }));
    let mut requests = vec![
        Request::ScanKeys {
            prefix: prefix(),
            after: Some(key()),
            limit: 500,
            consistency: Consistency::Local,
        },
        Request::Count { prefix: prefix(), cursor: None, limit: 0, consistency: Consistency::Quorum },
        Request::Count { prefix: prefix(), cursor, limit: u32::MAX, consistency: Consistency::Local },
    ];
    requests.extend(version4::requests());
    requests.extend(super::access::requests());
    requests.push(Request::Block(super::block::block()));
    requests.push(Request::CommitTimes(vec![Version::new(300)]));
    requests.extend(super::access::forwarded_requests());
    requests
}

pub(crate) fn responses() -> Vec<Response> {
    let (items, at) = (vec![KeyItem { key: key(), version: Version::new(42) }], Version::new(43));
    let next = Some(CountCursor { snapshot: 300, after: key() });
    let mut responses = vec![
        Response::Keys(KeyPage { items, more: true, at }),
        Response::Counted(CountStep { keys: 70_000, next, at }),
        Response::Counted(CountStep { keys: 0, next: None, at }),
    ];
    responses.extend(version4::responses());
    responses.extend(super::access::responses());
    responses.push(Response::Block(super::block::result()));
    let time = CommitTime { earliest_ms: None, latest_ms: Some(1_800_000_000_000) };
    responses.push(Response::CommitTimes(vec![time]));
    responses
}
