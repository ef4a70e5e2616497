//! Reads of the node's state for clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvd_state::{Cause, Page, ReadError, Record, Values, View};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::client::{
    CountCursor, CountStep, Failure, Item, KeyItem, KeyPage, MAX_SCAN_ITEMS, Scanned, SnapshotPage, Versioned,
};
use quorumkv_protocol::frame::LARGE_FRAME_LIMIT;
use quorumkv_protocol::{ErrorCode, Response, frame};

use super::{Event, Node};
use crate::fatal::die;
use crate::shared::replies::{ReplyTo, failure};

/// The size of a scan's page in bytes. It leaves ample headroom in a frame for the per-item overhead.
const PAGE_BYTES: usize = 4 << 20;

/// The maximum duration of one step of a count. It bounds the response time, and the delay of a shutdown.
const COUNT_STEP: Duration = Duration::from_millis(100);

/// The message of a node that keeps as many snapshots as it may.
pub(crate) const TOO_MANY_SNAPSHOTS: &str = "too many open snapshots on this node: try again later";

/// A client's request for a page of keys.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) source: Source,
    pub(crate) projection: Projection,
    pub(crate) prefix: Bytes,
    pub(crate) after: Option<Bytes>,
    pub(crate) limit: u32,
}

/// The source of a page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// The current state.
    Present,
    /// A new snapshot, retained for the following pages.
    NewSnapshot,
    /// The snapshot that is kept under this number.
    Snapshot(u64),
}

/// The part of the rows that a client asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Projection {
    /// Keys, versions and values.
    Items,
    /// Keys and versions.
    Keys,
    /// The number of rows.
    Count,
}

/// Why there is no page.
enum Refused {
    /// With the number of the database.
    Unreadable(ReadError, u64),
    Damaged,
    Gone,
    TooMany,
    Denied(Box<Failure>),
}

impl Scan {
    /// Reads the page from the node's state, on a thread that may block.
    pub(crate) fn start(self, node: &Arc<Node>, reply: ReplyTo) {
        let (tasks, node) = (node.tasks.clone(), Arc::clone(node));
        tasks.spawn_blocking(move || match self.read_permitted(&node, &reply) {
            Err(Refused::Damaged) => reply.fail(ErrorCode::NotReady, super::DAMAGED_STATE),
            Err(Refused::Unreadable(error, database)) => fail_unreadable(&node, &error, database, reply),
            Err(Refused::Denied(failure)) => reply.send(Response::Failed(*failure)),
            Err(Refused::Gone) => reply.send(Response::SnapshotGone),
            Err(Refused::TooMany) => {
                reply.fail(ErrorCode::Overloaded, TOO_MANY_SNAPSHOTS);
            }
            Ok(page) => {
                debug_assert!(frame::encoded_length(&page) < LARGE_FRAME_LIMIT as usize);
                reply.send(page);
            }
        });
    }

    /// Checks the right again after the read, because the barrier may have brought a revocation.
    fn read_permitted(&self, node: &Node, reply: &ReplyTo) -> Result<Response, Refused> {
        let view = match self.source {
            Source::Snapshot(number) => node.client_snapshot(number, reply.user()).ok_or(Refused::Gone)?,
            Source::Present | Source::NewSnapshot => Arc::new(node.state().reader()),
        };
        let page = self.read(node, &view, reply.user());
        // Damage may have been found in the state after the scan was accepted.
        if node.availability.is_damaged(view.database()) {
            return Err(Refused::Damaged);
        }
        let page = page?;
        if let Some(session) = reply.session() {
            let permitted = session.permit(&Requirement::Prefix(Right::Read, &self.prefix));
            permitted.map_err(|failure| Refused::Denied(Box::new(failure)))?;
        }
        Ok(page)
    }

    fn read(&self, node: &Node, view: &Arc<View>, user: Option<&str>) -> Result<Response, Refused> {
        let snapshots = &node.limits.snapshots;
        let unreadable = |error| Refused::Unreadable(error, view.database());
        let keep = |more: bool| {
            let snapshot = match self.source {
                Source::Snapshot(snapshot) => snapshot,
                Source::Present | Source::NewSnapshot => {
                    snapshots.keep(Arc::clone(view), user).ok_or(Refused::TooMany)?
                }
            };
            if !more {
                snapshots.finish(snapshot);
            }
            Ok(snapshot)
        };
        Ok(match (self.projection, self.source) {
            (Projection::Items, Source::Present) => Response::Scanned(self.items(view).map_err(unreadable)?),
            (Projection::Items, Source::NewSnapshot | Source::Snapshot(_)) => {
                let page = self.items(view).map_err(unreadable)?;
                Response::SnapshotScanned(SnapshotPage { snapshot: keep(page.more)?, page })
            }
            (Projection::Keys, _) => Response::Keys(self.keys(view).map_err(unreadable)?),
            (Projection::Count, _) => {
                let counted = view.count(&self.prefix, self.after.as_deref(), self.limit.into(), COUNT_STEP);
                let (keys, last) = counted.map_err(unreadable)?;
                let next = match (last, self.source) {
                    (Some(after), _) => Some(CountCursor { snapshot: keep(true)?, after }),
                    (None, Source::Snapshot(_)) => keep(false).map(|_| None)?,
                    // A count that finishes in one step occupies no snapshot slot.
                    (None, Source::Present | Source::NewSnapshot) => None,
                };
                Response::Counted(CountStep { keys, next, at: view.newest() })
            }
        })
    }

    fn items(&self, view: &View) -> Result<Scanned, ReadError> {
        let page = self.page(view, Values::Read)?;
        let item = |(key, record): (Bytes, Record)| Item {
            key,
            value: Versioned { version: record.id.version, value: record.value },
        };
        let items = page.items.into_iter().map(item).collect();
        Ok(Scanned { items, more: page.more, at: view.newest() })
    }

    fn keys(&self, view: &View) -> Result<KeyPage, ReadError> {
        let page = self.page(view, Values::Omit)?;
        let item = |(key, record): (Bytes, Record)| KeyItem { key, version: record.id.version };
        let items = page.items.into_iter().map(item).collect();
        Ok(KeyPage { items, more: page.more, at: view.newest() })
    }

    fn page(&self, view: &View, values: Values) -> Result<Page, ReadError> {
        let limit = (self.limit as usize).min(MAX_SCAN_ITEMS);
        view.page((&self.prefix, self.after.as_deref()), values, limit, PAGE_BYTES)
    }
}

/// Fails a request that could not read the state in `database`.
pub(crate) fn fail_unreadable(node: &Node, error: &ReadError, database: u64, reply: ReplyTo) {
    reply.send(unreadable(node, error, database));
}

/// Reports that the state in `database` cannot be read. Returns the response for the client.
pub(crate) fn unreadable(node: &Node, error: &ReadError, database: u64) -> Response {
    if error.is_failed_write() {
        die(&error.to_string());
    }
    if error.is_damage() {
        // If the owner is too busy, it will find the damage by itself.
        let _ = node.events.try_send(Event::StateDamaged { database, what: error.to_string() });
    }
    let code = if error.cause() == Cause::Unreadable { ErrorCode::NotReady } else { ErrorCode::Corruption };
    failure(code, error.to_string())
}
