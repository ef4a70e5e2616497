//! Finds the last change of a key, which etcd calls the revision (docs/design/etcd.md#revisions).
//!
//! It follows from the history from the compaction mark on, which all nodes have, also after a snapshot from an older
//! release. So it needs no row of its own.

use kvd_storage_engine::{Direction, successor};
use quorumkv_protocol::Version;

use crate::format::{CHANGES, ChangeId};
use crate::store::Store;
use crate::{ReadError, State};

impl State {
    /// [`last_change_upto`](Self::last_change_upto) the applied version, if that needs no read of the disk.
    #[must_use]
    pub fn last_change(&self) -> Option<Version> {
        let store = self.store();
        store.buffered_change(store.applied().version).ok()
    }

    /// The oldest readable version at which the keys are as at this applied one: that of the last change of a key, or
    /// the compaction mark if that is later. A version that is not in the history stands for itself.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn last_change_upto(&self, version: Version) -> Result<Version, ReadError> {
        let store = self.store();
        store.buffered_change(version).or_else(|mark| {
            let changed = store.stored_change(mark, version)?;
            // A compaction may have removed the row meanwhile.
            Ok(changed.max(store.settings().compacted).min(version))
        })
    }
}

impl Store {
    /// The last change up to a version, or else the compaction mark from which to search the database for it.
    fn buffered_change(&self, upto: Version) -> Result<Version, Version> {
        let recent = self.read_recent();
        let (settings, mut batches) = (recent.settings(), recent.batches().rev());
        if settings.history.is_none() || upto <= settings.compacted {
            return Ok(upto);
        }
        let changed = batches.find_map(|batch| batch.last_change(upto));
        changed.map(|changed| changed.max(settings.compacted)).ok_or(settings.compacted)
    }

    /// The last change in the database from one version up to another; zero if there is none.
    pub(crate) fn stored_change(&self, from: Version, upto: Version) -> Result<Version, ReadError> {
        if from > upto {
            return Ok(Version::ZERO);
        }
        let end = successor(&ChangeId { version: upto, position: u32::MAX }.to_bytes());
        let snapshot = self.database().snapshot();
        let mut rows =
            snapshot.scan(CHANGES, (ChangeId::first_of(from).encode(), Some(end)), Direction::Descending);
        let Some((id, _)) = rows.next_row()? else { return Ok(Version::ZERO) };
        Ok(ChangeId::decode(id)?.version)
    }
}
