//! A leader compacts only history that is too old or too large, unless no quorum has space and the history is
//! of a significant size. In the end, the history is within its retention (docs/design/history.md).

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_protocol::history::{self, ClusterSettings};
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{LogIndex, Version};

use crate::model::store::EVENT_BYTES;

/// The age and the size of the committed history.
#[derive(Default)]
pub(crate) struct Retention {
    /// The version after each entry, and when that was committed.
    committed: Vec<(Version, Duration)>,
    /// The version of each event that is not compacted.
    events: VecDeque<Version>,
    compacted: Version,
    /// The last entry that added an event or set another retention.
    last_change: LogIndex,
    /// The size above which the history may be dropped, once a leader has found no quorum with space.
    negligible_bytes: Option<u64>,
}

impl Retention {
    pub(super) const fn ran_out_of_space(&mut self, negligible_bytes: u64) {
        self.negligible_bytes = Some(negligible_bytes);
    }

    /// Checks the next entry, given the versions and the settings around it. Returns whether the leader compacts on its own.
    pub(super) fn commit(
        &mut self,
        entry: &Entry,
        [previous, version]: [Version; 2],
        [before, after]: [ClusterSettings; 2],
        now: Duration,
    ) -> bool {
        self.committed.push((version, now));
        let (at, mark) = (entry.id, after.compacted);
        // An upgrade has an invariant of its own.
        let before = ClusterSettings { protocol: after.protocol, ..before };
        let is_automatic = entry.completion().is_none() && after != before;
        if is_automatic {
            assert_eq!(after, ClusterSettings { compacted: mark, ..before }, "{at} changes the settings");
            assert!(before.compacted < mark && mark <= previous.next(), "{at} compacts to {mark}");
            let history::Retention { keep_ms, max_bytes } =
                before.history.expect("only history is compacted");
            let written = self.committed.get(self.committed.partition_point(|&(version, _)| version < mark));
            let written = written.map_or(now, |&(_, time)| time);
            let age = now.saturating_sub(written);
            let is_due = age >= Duration::from_millis(keep_ms) || self.bytes() > max_bytes;
            let frees_space = self.negligible_bytes.is_some_and(|bytes| self.bytes() > bytes);
            assert!(is_due || frees_space, "{at} compacts to {mark}, which is only {age:?} old");
        }
        if after.history.is_some() {
            self.events.extend(entry.key_effects().iter().map(|_| version));
        }
        if after.history != before.history || (after.history.is_some() && !entry.key_effects().is_empty()) {
            self.last_change = at.index;
        }
        while self.events.pop_front_if(|version| *version < mark).is_some() {}
        self.compacted = mark;
        is_automatic
    }

    pub(crate) const fn last_change(&self) -> LogIndex {
        self.last_change
    }

    /// The cluster has been idle for a while; if `has_aged`, for longer than the retention period.
    pub(crate) fn check_settled(&self, retention: history::Retention, has_aged: bool) {
        let (bytes, compacted) = (self.bytes(), self.compacted);
        assert!(bytes <= retention.max_bytes, "the history keeps {bytes} bytes, with {retention:?}");
        let is_compacted = self.events.back().is_none_or(|&last| last <= compacted);
        assert!(
            is_compacted || !has_aged,
            "the history is compacted only to {compacted}, with {retention:?}"
        );
    }

    fn bytes(&self) -> u64 {
        self.events.len() as u64 * EVENT_BYTES
    }
}
