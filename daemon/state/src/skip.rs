//! Leaves a gap in the indexes of a new cluster's state, offline.

use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, LogIndex};

use crate::format::{DELETIONS, META};
use crate::{ApplyError, Fill, PersistError, State};

impl State {
    /// Like [`gather`](Self::gather), for an entry at any later index.
    ///
    /// # Panics
    /// If its index is applied, or as for [`apply`](Self::apply).
    pub fn gather_after_gap(&self, entry: &Entry) -> Fill {
        let _writer = self.shared.writer.lock();
        self.store().write_recent().skip_to(entry.id.index.previous());
        self.shared.gather(&[entry])
    }

    /// Makes `index` the last applied one, durably, as if entries without effects had led there. Nothing else may
    /// use the state meanwhile.
    ///
    /// # Errors
    /// As for [`persist`](Self::persist).
    ///
    /// # Panics
    /// If a later index is applied.
    pub fn skip_to(&self, index: LogIndex) -> Result<(), PersistError> {
        let applied = self.persist()?;
        assert!(index >= applied.index, "index {index} is before {applied}");
        let _writer = self.shared.writer.lock();
        let (store, skipped) = (self.store(), EntryId::new(applied.epoch, index));
        // The old cluster may have gone on, with changes that the summary lacks.
        let mut edit = store.database().edit();
        if store.deletions().take().is_some() {
            edit.delete(META, DELETIONS);
        }
        store.write(edit, skipped, store.ledger()).map_err(ApplyError::from)?;
        store.continue_after(skipped)?;
        self.persist_stored().map(drop)
    }
}
