//! A `RangeStream` during which a snapshot replaces the state.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span, Visitor};
use quorumkv_protocol::{LeaseId, Version};

use super::rig::{Rig, item, refused};
use crate::grpc;
use crate::messages::{RANGE_STREAM_PATH, RangeRequest};
use crate::server::limits::Limits;
use crate::status::Status;
use crate::store::{Pending, Position, Store, View};

/// Each has a value of that length, which fills a message.
const KEYS: [&str; 2] = ["2000000", "2000001"];

/// A store whose database is replaced before each read of keys.
struct Replaced {
    database: AtomicU64,
    was_damaged: bool,
}

#[derive(Clone, Copy)]
struct Database(u64);

impl Store for Replaced {
    fn position(&self) -> Position {
        Position::default()
    }

    fn execute(&self, _: Command, _: Actor, _: Instant) -> Pending<'_, CommandResult> {
        refused()
    }

    fn leases(&self, _: LeaseQuery, _: Actor, _: Instant) -> Pending<'_, LeaseAnswer> {
        refused()
    }

    fn barrier(&self, _: Instant) -> Pending<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn item(&self, key: &Bytes, _: Projection) -> Result<(Option<KeyValue>, Version), Status> {
        Ok((item(key), Version::ZERO))
    }

    fn view(&self, _: Instant) -> Result<Box<dyn View>, Status> {
        Ok(Box::new(Database(self.database.fetch_add(1, Relaxed) + 1)))
    }

    fn confirm_reads(&self, database: u64) -> Result<(), Status> {
        let is_damaged = self.was_damaged && database < self.database.load(Relaxed);
        if is_damaged { Err(Status::UNHEALTHY) } else { Ok(()) }
    }

    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>, _: Instant) -> Pending<'_, ()> {
        job();
        Box::pin(async { Ok(()) })
    }
}

impl View for Database {
    fn version(&self) -> Version {
        Version::new(1)
    }

    fn database(&self) -> u64 {
        self.0
    }

    fn compacted(&self) -> Version {
        Version::ZERO
    }

    fn at(&self, _: Version) -> Result<Box<dyn View>, Status> {
        Ok(Box::new(*self))
    }

    fn before(&self, _: Version) -> Result<Box<dyn View>, Status> {
        Err(Status::COMPACTED)
    }

    fn scan(&self, span: &Span, _: Order, _: Projection, visit: Visitor) -> Result<(), Status> {
        let keys = KEYS.into_iter().map(Bytes::from).filter(|key| span.contains(key));
        let _ = keys.filter_map(|key| item(&key)).try_for_each(visit);
        Ok(())
    }

    fn count(&self, span: &Span) -> Result<u64, Status> {
        Ok(KEYS.iter().filter(|key| span.contains(key.as_bytes())).count() as u64)
    }

    fn attached(&self, _: LeaseId, _: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Status> {
        Ok(())
    }
}

#[tokio::test]
async fn a_stream_fails_only_if_its_earlier_messages_came_from_a_damaged_state() {
    for (was_damaged, expected) in [(false, Ok(())), (true, Err(Status::UNHEALTHY))] {
        let store = Arc::new(Replaced { database: AtomicU64::new(0), was_damaged });
        let rig = Rig::with_store(store, Arc::default(), Limits::DEFAULT);
        let mut client = rig.connect().await;
        assert_eq!(client.call(RANGE_STREAM_PATH, grpc::encode(&RangeRequest::all())).await, expected);
    }
}
