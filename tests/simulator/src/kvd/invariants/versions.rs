//! A new cluster has version 1, each change of keys adds one, and so does only a compaction mark or a horizon that
//! passes it. No version is used twice, even when a cluster begins to count them (docs/design/versions.md).

use quorumkv_protocol::hello::COUNTED_VERSIONS;
use quorumkv_protocol::mutation::{Body, Entry};
use quorumkv_protocol::{LogIndex, Version};

use crate::model::store::Store;

/// The version after each committed entry.
pub(crate) struct Versions(Vec<Version>);

impl Versions {
    pub(super) fn new() -> Self {
        Self(vec![Version::FIRST])
    }

    /// Checks the next entry, given the state before it.
    pub(super) fn commit(&mut self, entry: &Entry, before: &Store) {
        let (last, is_change) = (self.newest(), !entry.key_effects().is_empty());
        let is_counted = entry.settings().unwrap_or(before.settings).protocol >= COUNTED_VERSIONS;
        let expected = match &*entry.body {
            Body::Write(write) if is_counted => {
                let is_empty = write.completion.is_none() && write.controls.is_empty() && !is_change;
                assert!(!is_empty || before.horizon() > last, "{} uses up a version without need", entry.id);
                let passes = entry.settings().is_some_and(|settings| settings.compacted > last);
                if is_change || is_empty || passes { last.next() } else { last }
            }
            Body::Open if last == Version::FIRST => last,
            _ if is_counted => last,
            _ => entry.id.index.as_version(),
        };
        assert_eq!(entry.version_after(last, &before.settings), expected, "the version after {}", entry.id);
        self.0.push(expected);
    }

    pub(crate) fn newest(&self) -> Version {
        *self.0.last().expect("the first version is there")
    }

    /// The version after a committed entry.
    pub(super) fn after(&self, index: LogIndex) -> Version {
        self.0[usize::try_from(index.get()).expect("runs are short")]
    }

    /// The entry that made a committed version; `None` for the first, and for one that was skipped.
    pub(super) fn entry_of(&self, version: Version) -> Option<LogIndex> {
        let index = self.0.partition_point(|&earlier| earlier < version);
        (index > 0 && self.0.get(index) == Some(&version)).then(|| LogIndex::new(index as u64))
    }
}
