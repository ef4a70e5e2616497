//! A view of the state for etcd's API.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvd_machine::KeyView;
use kvd_state::{Cause, ReadError};
use quorumkv_etcd::status::Status;
use quorumkv_etcd::store::View;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{LeaseId, Version};

use crate::shared::{Node, unreadable};

/// The number of keys between two checks of the deadline.
const CHECK_INTERVAL: u64 = 1024;

pub(super) struct NodeView {
    node: Arc<Node>,
    view: kvd_state::View,
    deadline: Instant,
}

/// The result of a read from this database, unless the state has turned out to be damaged.
pub(super) fn checked<T>(node: &Node, database: u64, read: Result<T, ReadError>) -> Result<T, Status> {
    match read {
        Ok(_) if node.availability.is_damaged(database) => Err(Status::UNHEALTHY),
        Ok(found) => Ok(found),
        Err(error) => {
            drop(unreadable(node, &error, database));
            // The other nodes have the key. Clients try them after this code, and not after that of corruption.
            let is_lost = node.topology.is_sole_voter() && error.cause() != Cause::Unreadable;
            Err(if is_lost { Status::CORRUPT } else { Status::UNHEALTHY }.because(&error))
        }
    }
}

/// The revision that etcd's clients are told for an applied version. The two differ only until an upgrade from
/// release 0.3 is complete: its members refuse a revision after the last change of a key.
pub(super) fn revision_at(node: &Node, version: Version) -> Version {
    version.min(node.state().position().last_change)
}

impl NodeView {
    pub(super) fn new(node: Arc<Node>, deadline: Instant) -> Self {
        Self { view: node.state().reader(), node, deadline }
    }

    fn with(&self, view: kvd_state::View) -> Box<dyn View> {
        Box::new(Self { node: Arc::clone(&self.node), view, deadline: self.deadline })
    }

    fn checked<T>(&self, read: Result<T, ReadError>) -> Result<T, Status> {
        checked(&self.node, self.view.database(), read)
    }
}

impl View for NodeView {
    fn version(&self) -> Version {
        self.view.version()
    }

    fn database(&self) -> u64 {
        self.view.database()
    }

    fn compacted(&self) -> Version {
        self.view.settings().compacted
    }

    fn at(&self, version: Version) -> Result<Box<dyn View>, Status> {
        Ok(self.with(self.view.at(version)?))
    }

    fn before(&self, version: Version) -> Result<Box<dyn View>, Status> {
        Ok(self.with(self.view.before(version)?))
    }

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: &mut dyn FnMut(KeyValue) -> ControlFlow<()>,
    ) -> Result<(), Status> {
        let (mut keys, mut is_late) = (0, false);
        self.checked(KeyView::scan(&self.view, span, order, projection, &mut |item| {
            keys += 1;
            is_late = keys % CHECK_INTERVAL == 0 && Instant::now() >= self.deadline;
            if is_late { ControlFlow::Break(()) } else { visit(item) }
        }))?;
        if is_late { Err(Status::TIMED_OUT) } else { Ok(()) }
    }

    fn count(&self, span: &Span) -> Result<u64, Status> {
        let count = self.view.count_span(span, &mut || Instant::now() < self.deadline);
        self.checked(count)?.ok_or(Status::TIMED_OUT)
    }

    fn attached(
        &self,
        lease: LeaseId,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), Status> {
        self.checked(self.view.attached(lease, None, visit))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shared::for_tests;

    #[tokio::test]
    async fn a_view_fails_once_a_repair_has_replaced_its_database() {
        let directory = tempfile::tempdir().expect("a directory");
        let node = for_tests::node(directory.path());
        let view = NodeView::new(Arc::clone(&node), Instant::now() + Duration::from_secs(60));
        let span = Span::prefix("key");
        let scan =
            || view.scan(&span, Order::default(), Projection::default(), &mut |_| ControlFlow::Continue(()));
        assert_eq!((scan(), view.count(&span)), (Ok(()), Ok(0)));
        assert_eq!(view.database(), node.state().database());
        node.availability.set_repaired(view.database() + 1);
        assert_eq!((scan(), view.count(&span)), (Err(Status::UNHEALTHY), Err(Status::UNHEALTHY)));
    }
}
