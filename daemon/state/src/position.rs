//! How far a state has come: its last entry, and its version (docs/design/versions.md).

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Access, Direction, Snapshot};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, Version};

use crate::format::{self, CHANGES, ChangeId, DATA, META, Malformed, MetaRow};

/// The place of a state in the log, and in the history of its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The last applied entry.
    pub applied: EntryId,
    /// The version after it.
    pub version: Version,
    /// The version of the last change of a key, or the compaction mark if that is later. Members of release 0.3 give
    /// it to etcd's clients as the revision, so the others do too. It is `version` once versions are counted.
    pub last_change: Version,
}

impl Position {
    /// That of an empty state.
    pub(crate) const START: Self =
        Self { applied: EntryId::ZERO, version: Version::FIRST, last_change: Version::FIRST };

    /// The position after the next entry, given the settings after that entry.
    pub(crate) fn after(self, entry: &Entry, settings: &ClusterSettings) -> Self {
        let version = entry.version_after(self.version, settings);
        let changed = if entry.key_effects().is_empty() { self.last_change } else { version };
        Self::new(entry.id, version, changed, settings)
    }

    /// The position of a database that has these settings, and the state after `applied`.
    pub(crate) fn stored<E: From<tables::Error> + From<Malformed>>(
        snapshot: &Snapshot,
        applied: EntryId,
        settings: &ClusterSettings,
    ) -> Result<Self, E> {
        if let Some(version) = snapshot.get(META, format::COUNTER, Access::CACHED, format::decode_version)? {
            let version = version?;
            return Ok(Self { applied, version, last_change: version });
        }
        let version = if is_new::<E>(snapshot)? { Version::FIRST } else { applied.index.as_version() };
        let history = (ChangeId::first_of(settings.compacted).encode(), None);
        let mut changes = snapshot.scan(CHANGES, history, Direction::Descending);
        // Damage of the history must not keep the state from opening. Its readers report it.
        let changed = changes.next_row().ok().and_then(|row| {
            row.map_or(Some(Version::FIRST), |(id, _)| ChangeId::decode(id).ok().map(|id| id.version))
        });
        Ok(Self::new(applied, version, changed.unwrap_or(version), settings))
    }

    fn new(applied: EntryId, version: Version, changed: Version, settings: &ClusterSettings) -> Self {
        let has_gaps = !settings.counts_versions() && settings.history.is_some();
        let last_change = if has_gaps { changed.max(settings.compacted).min(version) } else { version };
        Self { applied, version, last_change }
    }
}

/// Whether only opening entries have led to a database. Any other entry leaves a row in `meta`.
fn is_new<E: From<tables::Error> + From<Malformed>>(snapshot: &Snapshot) -> Result<bool, E> {
    let all = |keyspace| snapshot.scan(keyspace, (Bytes::new(), None), Direction::Ascending);
    let mut rows = all(META);
    while let Some((key, value)) = rows.next_row()? {
        if !matches!(MetaRow::decode(key, value)?, MetaRow::Configuration(first) if first.id == EntryId::ZERO)
        {
            return Ok(false);
        }
    }
    Ok(all(DATA).next_row()?.is_none())
}
