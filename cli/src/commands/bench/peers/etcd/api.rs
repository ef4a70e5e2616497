//! Transactions, watches and leases of etcd, for `kvctl bench api`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::uri::PathAndQuery;
use prost::Message;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::{KeyValue, Kv, PutRequest, failure};
use crate::commands::bench::api::{Store, Watchers};
use crate::exit::Failure;

/// `Compare.CompareTarget.MOD`: the revision of the last put.
const MOD_REVISION: i32 = 2;

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "3")]
    revision: u64,
}

/// The response to a put or a transaction.
#[derive(Clone, PartialEq, Message)]
struct WriteResponse {
    #[prost(message, required, tag = "1")]
    header: Header,
    /// Only of a transaction. A put has this field only if the previous value is requested.
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, Message)]
struct TxnRequest {
    #[prost(message, required, tag = "1")]
    compare: Compare,
    #[prost(message, required, tag = "2")]
    success: RequestOp,
}

/// A test for equality, which is the default.
#[derive(Clone, PartialEq, Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(uint64, required, tag = "6")]
    mod_revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct RequestOp {
    #[prost(message, required, tag = "2")]
    put: PutRequest,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseGrantRequest {
    #[prost(uint64, tag = "1")]
    ttl_s: u64,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseGrantResponse {}

#[derive(Clone, PartialEq, Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: WatchCreateRequest,
}

#[derive(Clone, PartialEq, Message)]
struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct WatchResponse {
    /// etcd numbers the watches of a stream from 0.
    #[prost(uint32, tag = "2")]
    watch_id: u32,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, required, tag = "2")]
    kv: KeyValue,
}

impl WatchRequest {
    /// The prefix ends with a slash, so the range ends at the next byte, which is `0`.
    fn of_prefix(key: Bytes) -> Self {
        let range_end = [key.strip_suffix(b"/").expect("it ends with a slash"), b"0"].concat().into();
        Self { create: WatchCreateRequest { key, range_end } }
    }
}

impl Kv {
    async fn unary<M, R>(&self, path: &'static str, message: M) -> Result<R, Failure>
    where
        M: Message + 'static,
        R: Message + Default + 'static,
    {
        self.clone().request(path, message).await.map_err(|status| failure(&self.endpoint, &status))
    }

    async fn stream(
        &self,
        prefixes: Vec<Bytes>,
        first: usize,
        watchers: &Watchers,
    ) -> Result<Infallible, Status> {
        let mut grpc = self.grpc.clone().max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
        // The stream of requests stays open, since etcd cancels the watches when it ends.
        let creations: Vec<WatchRequest> = prefixes.into_iter().map(WatchRequest::of_prefix).collect();
        let requests = Request::new(stream::iter(creations).chain(stream::pending()));
        let (path, codec) = (PathAndQuery::from_static("/etcdserverpb.Watch/Watch"), ProstCodec::default());
        let mut responses = grpc.streaming(requests, path, codec).await?.into_inner();
        while let Some(WatchResponse { watch_id, created, canceled, cancel_reason, events }) =
            responses.message().await?
        {
            if canceled {
                return Err(Status::cancelled(cancel_reason));
            }
            if created {
                watchers.confirm();
            }
            let events = events.iter().map(|Event { kv }| (kv.mod_revision, &kv.value[..]));
            watchers.deliver(first + watch_id as usize, events);
        }
        Err(Status::unavailable("the watch stream was closed"))
    }
}

impl Store for Kv {
    async fn put(&self, key: Bytes, value: Bytes) -> Result<u64, Failure> {
        let WriteResponse { header, .. } =
            self.unary("/etcdserverpb.KV/Put", PutRequest { key, value }).await?;
        Ok(header.revision)
    }

    async fn compare_and_put(&self, key: Bytes, expected: u64, value: Bytes) -> Result<Option<u64>, Failure> {
        let compare = Compare { target: MOD_REVISION, key: key.clone(), mod_revision: expected };
        let request = TxnRequest { compare, success: RequestOp { put: PutRequest { key, value } } };
        let WriteResponse { header, succeeded } = self.unary("/etcdserverpb.KV/Txn", request).await?;
        Ok(succeeded.then_some(header.revision))
    }

    async fn grant(&self, ttl: Duration) -> Result<(), Failure> {
        let request = LeaseGrantRequest { ttl_s: ttl.as_secs() };
        self.unary("/etcdserverpb.Lease/LeaseGrant", request).await.map(|LeaseGrantResponse {}| ())
    }

    async fn watch(
        &self,
        prefixes: Vec<Bytes>,
        first: usize,
        watchers: Arc<Watchers>,
    ) -> Result<Infallible, Failure> {
        self.stream(prefixes, first, &watchers).await.map_err(|status| failure(&self.endpoint, &status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_for_absence_and_a_prefix_are_encoded_as_etcd_reads_them() {
        let compare = Compare { target: MOD_REVISION, key: "k".into(), mod_revision: 0 };
        assert_eq!(compare.encode_to_vec(), b"\x10\x02\x1a\x01k\x30\x00");
        assert_eq!(WatchRequest::of_prefix("a/".into()).encode_to_vec(), b"\x0a\x08\x0a\x02a/\x12\x02a0");
    }
}
