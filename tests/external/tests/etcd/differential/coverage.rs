//! Proves that the sequences have met each kind of answer.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::step::{Transport, for_each_field};

/// A method, and a field of its answer or a text in it. Both transports must see these.
const OVER_BOTH: &[(&str, &[&str])] = &[
    ("kv/range", &["kvs", "more", "count", "lease", EMPTY_KEY, COMPACTED, FUTURE]),
    (
        "kv/put",
        &["prev_kv", EMPTY_KEY, KEY_NOT_FOUND, LEASE_NOT_FOUND, "value is provided", "lease is provided"],
    ),
    ("kv/deleterange", &["deleted", "prev_kvs"]),
    ("kv/txn", &["succeeded", "response_range", "response_put", "response_delete_range", "response_txn"]),
    ("kv/txn", &["prev_kv", "prev_kvs", "more", EMPTY_KEY, KEY_NOT_FOUND, LEASE_NOT_FOUND]),
    ("kv/txn", &["duplicate key given in txn request", "too many operations in txn request"]),
    ("kv/compaction", &["header", COMPACTED, FUTURE]),
    ("lease/grant", &["ID", "lease already exists"]),
    ("lease/revoke", &["header", LEASE_NOT_FOUND]),
    ("lease/timetolive", &["grantedTTL", "keys"]),
    ("lease/leases", &["leases"]),
    ("lease/keepalive", &["TTL"]),
    ("watch", &["created", "mvcc: watcher range is empty", COMPACTED]),
];

/// The same for gRPC alone. The events of all watches count here.
const OVER_GRPC: &[(&str, &[&str])] = &[
    ("kv/put", &["request is too large", "received message larger than max"]),
    ("kv/deleterange", &[EMPTY_KEY]),
    ("kv/txn", &[COMPACTED, FUTURE]),
    ("lease/grant", &["too large lease TTL"]),
    ("watch", &["mvcc: duplicate watch ID provided on the WatchStream"]),
    ("events", &["kv", "prev_kv", "type", "lease", "compact_revision", "streamed"]),
    ("cancel", &["canceled"]),
    ("progress", &["watch_id"]),
];

const EMPTY_KEY: &str = "key is not provided";
const KEY_NOT_FOUND: &str = "key not found";
const LEASE_NOT_FOUND: &str = "requested lease not found";
const COMPACTED: &str = "required revision has been compacted";
const FUTURE: &str = "required revision is a future revision";

/// The fields and the texts of errors that both servers have answered with, by transport and method.
#[derive(Default)]
pub(super) struct Coverage(BTreeSet<(Transport, String, String)>);

impl Coverage {
    pub(super) fn add(&mut self, transport: Transport, method: &str, mut answer: Value) {
        for_each_field(&mut answer, &mut |name, field| {
            let text = field.as_str().filter(|_| matches!(name, "message" | "cancel_reason"));
            self.0.insert((transport, method.to_owned(), text.unwrap_or(name).to_owned()));
        });
    }

    pub(super) fn check(&self) -> Result<()> {
        let mut missing = Vec::new();
        for (transport, table) in
            [(Transport::Grpc, OVER_BOTH), (Transport::Json, OVER_BOTH), (Transport::Grpc, OVER_GRPC)]
        {
            for (method, kinds) in table {
                let seen = || self.0.iter().filter(|seen| seen.0 == transport && seen.1 == *method);
                let is_seen = |kind: &str| {
                    seen().any(|(.., seen)| seen == kind || kind.contains(' ') && seen.contains(kind))
                };
                let unseen = kinds.iter().filter(|kind| !is_seen(kind));
                missing.extend(unseen.map(|kind| format!("{transport:?} {method}: {kind}")));
            }
        }
        ensure!(missing.is_empty(), "no sequence has met {missing:#?}");
        Ok(())
    }
}
