//! The state as the hub reads it.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvd_machine::KeyView;
use kvd_state::{HistoryError, View};
use kvd_watch::History;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::range::{KeyValue, Projection};

pub(super) struct StoredHistory<'a>(pub(super) &'a View);

impl History for StoredHistory<'_> {
    type Error = HistoryError;

    fn settings(&self) -> ClusterSettings {
        self.0.settings()
    }

    fn changes(
        &self,
        after: Version,
        upto: Version,
        visit: &mut dyn FnMut(Version, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        for change in self.0.changes_after(after)? {
            let (version, key) = change?;
            if version > upto || visit(version, &key).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn get_at(&self, key: &Bytes, version: Version) -> Result<Option<KeyValue>, HistoryError> {
        let view = self.0.at(version).or_else(|_| self.0.before(version.next()))?;
        Ok(view.item(key, Projection::Values)?)
    }
}
