//! The state as the hub reads it.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_kv::KeyView;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::range::{KeyValue, Projection};
use quorumkv_watch::History;

use crate::state::{HistoryError, View};

impl History for View {
    type Error = HistoryError;

    fn settings(&self) -> ClusterSettings {
        Self::settings(self)
    }

    fn changes(
        &self,
        after: Version,
        upto: Version,
        visit: &mut dyn FnMut(Version, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        for change in self.changes_after(after)? {
            let (version, key) = change?;
            if version > upto || visit(version, &key).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn get_at(&self, key: &Bytes, version: Version) -> Result<Option<KeyValue>, HistoryError> {
        let view = self.at(version).or_else(|_| self.before(version.next()))?;
        Ok(view.item(key, Projection::Values)?)
    }
}
