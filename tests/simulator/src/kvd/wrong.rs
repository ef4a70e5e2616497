//! Functions that only deliberate bugs call.

use std::sync::Arc;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::mutation::Entry;
use quorumkv_replica::{Input, PersistId};

use crate::kvd::node::Node;
use crate::kvd::world::{Event, World};
use crate::model::store::Store;

impl World {
    /// Restarts a node that lost its disk under its old identity.
    pub(crate) fn start_with_old_identity(&mut self, id: NodeId) {
        let (first, results) = (self.members.first.clone(), self.plan.results);
        *self.node(id) = Node::new(Store::new(first, results));
        self.start(id);
    }

    /// The hub gets committed entries before the state has applied them.
    pub(crate) fn publish_early(&mut self, id: NodeId, entries: &[Arc<Entry>]) {
        let hub = self.node(id).process.as_mut().and_then(|process| process.hub.as_mut());
        if let Some(hub) = hub.filter(|hub| entries[0].version() == Some(hub.version().next()))
            && let Some(version) = entries.last().and_then(|last| last.version())
        {
            hub.applied(entries, version);
        }
    }

    /// The replica learns of a sync after the votes that waited for it have left.
    pub(crate) fn report_sync_late(&mut self, id: NodeId, incarnation: u64, batch: PersistId) {
        let late = self.rng.u64(0..self.plan.sync);
        self.schedule(late, Event::Report(id, incarnation, Input::Persisted(batch)));
    }
}
