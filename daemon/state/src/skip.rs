//! Leaves a gap in the versions of a new cluster's state, offline.

use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, Version};

use crate::{ApplyError, Fill, PersistError, State};

impl State {
    /// Like [`gather`](Self::gather), for an entry at any later version.
    ///
    /// # Panics
    /// If its version is applied, or as for [`apply`](Self::apply).
    pub fn gather_after_gap(&self, entry: &Entry) -> Fill {
        let _writer = self.shared.writer.lock();
        self.store().write_recent().skip_to(entry.id.version.previous());
        self.shared.gather(&[entry])
    }

    /// Makes `version` the last applied one, durably, as if entries without effects had led there. Nothing else may
    /// use the state meanwhile.
    ///
    /// # Errors
    /// As for [`persist`](Self::persist).
    ///
    /// # Panics
    /// If a later version is applied.
    pub fn skip_to(&self, version: Version) -> Result<(), PersistError> {
        let applied = self.persist()?;
        assert!(version >= applied.version, "version {version} is before {applied}");
        let _writer = self.shared.writer.lock();
        let (store, skipped) = (self.store(), EntryId::new(applied.epoch, version));
        store.write(store.database().edit(), skipped, store.ledger()).map_err(ApplyError::from)?;
        store.continue_after(skipped);
        self.persist_stored().map(drop)
    }
}
