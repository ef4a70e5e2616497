//! Serves gets, scans, ranges and queries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::Need;
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::client::{Consistency, Got, Versioned};
use quorumkv_protocol::{ErrorCode, Response};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::ClientConnection;
use crate::serve::queries::Read;
use crate::shared::replies::ReplyTo;
use crate::shared::{Clocks, DAMAGED_STATE, Event, Node, Scan, Session, Source, fail_unreadable};

/// A read that took this long has blocked on the disk, and with it all tasks on this thread, so the
/// connection yields.
const LONG_READ: Duration = Duration::from_micros(20);

impl ClientConnection {
    /// Serves a get from this node's state alone.
    pub(super) async fn read_local(
        &self,
        key: Bytes,
        deadline: Instant,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let node = &self.clients.node;
        // Other requests must not wait for this one.
        self.send_events(events).await;
        if node.state().is_resident(&key, Need::Value) {
            get_local(node, &self.session, &key, reply);
            return consume_budget().await;
        }
        let (tasks, node, session) = (&node.tasks, Arc::clone(node), self.session.clone());
        tasks.spawn(async move {
            match node.cold_reader.prefetch(key.clone(), Need::Value, deadline).await {
                Err(failure) => reply.send(Response::Failed(failure)),
                Ok(_row) => get_local(&node, &session, &key, reply),
            }
        });
    }

    /// Serves a query, a range or a read of the history. A few keys of a state that is fresh enough are read at once, as for a
    /// local get.
    pub(super) async fn query(
        &self,
        read: Read,
        now: Instant,
        deadline: Instant,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        let node = &self.clients.node;
        if let Err(reason) = read.validate() {
            reply.send(Response::from(reason));
        } else if read.is_immediate(node) {
            self.send_events(events).await;
            read.answer(node, deadline, reply);
            yield_after_read(now).await;
        } else {
            read.start(node, deadline, reply);
        }
    }

    /// Starts a scan. For a quorum scan of the current state, the owner first waits until that state is
    /// fresh.
    pub(super) fn scan(
        &self,
        scan: Scan,
        consistency: Consistency,
        deadline: Instant,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        if consistency == Consistency::Local || matches!(scan.source, Source::Snapshot(_)) {
            scan.start(&self.clients.node, reply);
        } else {
            events.push(Event::Scan { scan, deadline, reply });
        }
    }
}

fn get_local(node: &Node, session: &Session, key: &Bytes, reply: ReplyTo) {
    let age = node.freshness.age();
    // Taken first, so that damage is not attributed to a database that replaces this one during the read.
    let database = node.state().database();
    let record = match node.state().get(key) {
        Ok(record) => record,
        Err(error) => return fail_unreadable(node, &error, database, reply),
    };
    // The checks of the request came before the read. Damage may have been found since, or a right revoked.
    if node.availability.is_damaged(database) {
        return reply.fail(ErrorCode::NotReady, DAMAGED_STATE);
    }
    if session.needs_recheck()
        && let Err(refusal) = session.permit(&Requirement::Key(Right::Read, key))
    {
        return reply.send(Response::Failed(refusal));
    }
    let value = record.map(|record| Versioned { version: record.id.version, value: record.value });
    reply.send(Response::Got(Got { value, age_ms: age.millis(Clocks::read()), evidence: None }));
}

/// Lets other tasks run after a read in the connection's task. The next requests may all have been received
/// already.
async fn yield_after_read(started: Instant) {
    if started.elapsed() > LONG_READ {
        yield_now().await;
    } else {
        consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::Response;
    use tokio::sync::oneshot;

    use super::*;
    use crate::shared::replies::failure;
    use crate::shared::{Principal, Projection, for_tests};

    /// The responses to a get, a scan and a query that the node has already accepted.
    async fn responses(node: &Arc<Node>) -> [Response; 3] {
        let [(get, got), (scan, scanned), (query, queried)] = [(); 3].map(|()| oneshot::channel());
        let session = Session::new(node, Principal::Anonymous, ([127, 0, 0, 1], 1).into());
        get_local(node, &session, &Bytes::from("key"), ReplyTo::Task(get));
        let (source, projection) = (Source::Present, Projection::Items);
        Scan { source, projection, prefix: Bytes::new(), after: None, limit: 1 }
            .start(node, ReplyTo::Task(scan));
        Read::HistoryStatus.answer(node, Instant::now() + Duration::from_secs(60), ReplyTo::Task(query));
        [got.await, scanned.await, queried.await].map(|response| response.expect("a response"))
    }

    #[tokio::test]
    async fn accepted_reads_fail_if_a_repair_has_replaced_their_database() {
        let directory = tempfile::tempdir().expect("a directory");
        let node = for_tests::node(directory.path());
        for response in responses(&node).await {
            assert!(!matches!(response, Response::Failed(_)), "{response:?}");
        }
        node.availability.set_repaired(node.state().database() + 1);
        for response in responses(&node).await {
            assert_eq!(response, failure(ErrorCode::NotReady, DAMAGED_STATE));
        }
    }
}
