//! Short forms of the requests that tests of keys make.

use anyhow::{Context, Result};
use bytes::Bytes;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{KeyValue, PutRequest, RangeRequest, ResponseHeader, TxnRequest};

/// The revision of a header.
pub(crate) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.expect("every response has a header").revision
}

/// The keys, with spaces between them.
pub(crate) fn keys(kvs: &[KeyValue]) -> String {
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key)).collect::<Vec<_>>().join(" ")
}

/// Returns the revision of the put.
pub(crate) async fn put(client: &Client, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64> {
    Ok(revision(client.call(PutRequest::new(key, value)).await?.header.as_ref()))
}

/// A key that must exist.
pub(crate) async fn get(client: &Client, key: &'static str) -> Result<KeyValue> {
    client.call(RangeRequest::key(key)).await?.kvs.pop().with_context(|| format!("{key} is absent"))
}

/// Puts numbered keys with a lease, or with 0 without one. Returns the last revision.
pub(crate) async fn fill(client: &Client, prefix: &str, count: i64, lease: i64) -> Result<i64> {
    let mut last = 0;
    for first in (0..count).step_by(128) {
        let put = |key| PutRequest { lease, ..PutRequest::new(format!("{prefix}{key:06}"), "v") }.into();
        let success = (first..count.min(first + 128)).map(put).collect();
        last = revision(client.call(TxnRequest { success, ..TxnRequest::default() }).await?.header.as_ref());
    }
    Ok(last)
}
