//! Functions that only deliberate bugs call.

use std::sync::Arc;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::mutation::Entry;

use crate::kvd::world::World;

impl World {
    /// The hub gets committed entries before the state has applied them.
    pub(crate) fn publish_early(&mut self, id: NodeId, entries: &[Arc<Entry>]) {
        let hub = self.node(id).process.as_mut().and_then(|process| process.hub.as_mut());
        if let Some(hub) = hub.filter(|hub| entries[0].version() == Some(hub.version().next()))
            && let Some(version) = entries.last().and_then(|last| last.version())
        {
            hub.applied(entries, version);
        }
    }
}
