//! Serves gets, scans and counts.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::client::{Consistency, Got, Response, Versioned};
use quorumkv_protocol::extension::ExtensionRequest;
use quorumkv_protocol::request::DataRequest;
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::ClientConnection;
use crate::shared::replies::ReplyTo;
use crate::shared::{Event, Projection, Scan, Source, fail_unreadable};

/// A read that took this long has blocked on the disk, and with it all tasks on this thread, so the
/// connection yields.
const LONG_READ: Duration = Duration::from_micros(20);

impl ClientConnection {
    /// Reads the data, or has the owner read it.
    pub(super) async fn read_data(
        &self,
        request: DataRequest,
        (now, timeout): (Instant, Duration),
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let node = &self.clients.node;
        let deadline = now + timeout.min(node.read_timeout);
        match request {
            DataRequest::Get { key, consistency: Consistency::Local, .. } => {
                // Other requests must not wait for this one.
                self.send_events(events).await;
                self.get_local(&key, reply);
                // The next requests may all have been received already.
                if now.elapsed() > LONG_READ {
                    yield_now().await;
                } else {
                    consume_budget().await;
                }
            }
            DataRequest::Get { key, consistency: Consistency::Quorum, evidence } => {
                events.push(Event::Read { key, evidence, deadline, reply });
            }
            DataRequest::Scan { prefix, after, limit, consistency } => {
                let scan =
                    Scan { source: Source::Present, projection: Projection::Items, prefix, after, limit };
                self.scan(scan, (consistency, deadline), reply, events);
            }
            DataRequest::ScanSnapshot { snapshot, prefix, after, limit } => {
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                let scan = Scan { source, projection: Projection::Items, prefix, after, limit };
                self.scan(scan, (Consistency::Quorum, deadline), reply, events);
            }
        }
    }

    /// Lists or counts keys.
    pub(super) fn read_keys(
        &self,
        request: ExtensionRequest,
        (now, timeout): (Instant, Duration),
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let (scan, consistency) = match request {
            ExtensionRequest::ScanKeys { prefix, after, limit, consistency } => (
                Scan { source: Source::Present, projection: Projection::Keys, prefix, after, limit },
                consistency,
            ),
            ExtensionRequest::Count { prefix, cursor, limit, consistency } => {
                let (snapshot, after) = cursor.map(|cursor| (cursor.snapshot, cursor.after)).unzip();
                let source = snapshot.map_or(Source::NewSnapshot, Source::Snapshot);
                (Scan { source, projection: Projection::Count, prefix, after, limit }, consistency)
            }
            _ => return reply.fail(ErrorCode::UnsupportedVersion, "this node does not serve this request"),
        };
        self.scan(scan, (consistency, now + timeout.min(self.clients.node.read_timeout)), reply, events);
    }

    /// Starts a scan. For a quorum scan of the current state, the owner first waits until that state is
    /// fresh.
    fn scan(
        &self,
        scan: Scan,
        (consistency, deadline): (Consistency, Instant),
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        if consistency == Consistency::Local || matches!(scan.source, Source::Snapshot(_)) {
            scan.start(&self.clients.node, reply);
        } else {
            events.push(Event::Scan { scan, deadline, reply });
        }
    }

    fn get_local(&self, key: &Bytes, reply: ReplyTo) {
        let node = &self.clients.node;
        let record = match node.state().get(key) {
            Ok(record) => record,
            Err(error) => return fail_unreadable(node, &error, node.state().database(), reply),
        };
        let value = record.map(|record| Versioned { version: record.id.version, value: record.value });
        reply.send(Response::Got(Got { value, age_ms: node.age_ms(), evidence: None }));
    }
}
