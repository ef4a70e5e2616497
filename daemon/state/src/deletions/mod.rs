//! Tells whether keys have changed in a part of the history that is compacted
//! (docs/design/etcd-watches.md#idle-watches).
//!
//! The rows at the compaction mark show the puts. A deleted key leaves no row, so a summary of bounded size has the
//! deletes. It depends only on the log, and is a row of the state, so all nodes have the same.

mod intervals;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use bytes::{BufMut, Bytes};
use kvd_machine::KeyView;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};

use self::intervals::Intervals;
use crate::format::{Malformed, take};
use crate::{ReadError, State, View};

/// The [`ClusterSettings::protocol`] from which states have the summary. An older node would refuse it in a snapshot.
pub(crate) const DELETIONS: u16 = 6;

/// What is known of the compacted history. It exists while history is on, from the protocol version [`DELETIONS`] on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Deletions {
    /// The highest compaction mark that the leader has not chosen by itself.
    requested: Version,
    /// The intervals have all deletes after this version.
    known_after: Version,
    intervals: Intervals,
}

impl State {
    /// The highest compaction mark that a client has asked for, or with which the history began; `None` if that is not
    /// recorded.
    #[must_use]
    pub fn requested_mark(&self) -> Option<Version> {
        self.store().deletions().as_ref().map(|deletions| deletions.requested)
    }
}

impl View {
    /// The events that a watch of a span gets before it continues at the compaction mark, if it begins after a compacted
    /// version. They are the puts of its first version: clientv3 resumes a watch without events at the version that it
    /// was created with. `None` if a client has asked for the compaction, or if other changes may have been lost.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn skip_to_mark(&self, span: &Span, after: Version) -> Result<Option<Vec<KeyValue>>, ReadError> {
        let Some(mark) = self.history_start() else { return Ok(None) };
        // The summary may be of a later entry than this view. It then has more deletes, never fewer.
        let may_have_deleted = match &*self.store().deletions() {
            Some(Deletions { requested, known_after, intervals }) if after.next() >= *requested => {
                after < *known_after || intervals.has_compacted(span, after)
            }
            _ => return Ok(None),
        };
        if may_have_deleted && !matches!(span, Span::Key(_)) {
            return Ok(None);
        }
        let Ok(keys) = self.before(mark) else { return Ok(None) };
        let (mut has_keys, mut has_lost, mut first) = (false, false, Vec::new());
        KeyView::scan(&keys, span, Order::Ascending, Projection::Keys, &mut |item| {
            (has_keys, has_lost) = (true, item.version > after.next());
            first.extend((item.version == after.next()).then_some(item.key));
            if has_lost { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        // A single key that has its old row was not deleted either.
        if has_lost || (may_have_deleted && !has_keys) {
            return Ok(None);
        }
        first.iter().map(|key| keys.item(key, Projection::Values)).collect()
    }
}

impl Deletions {
    /// Takes an entry into the summary. `before` are the settings that precede it.
    pub(crate) fn apply(summary: &mut Option<Self>, entry: &Entry, before: ClusterSettings) {
        let version = entry.write_id().version;
        for control in entry.controls() {
            let Control::Settings(settings) = control else { continue };
            let mark = settings.compacted;
            match summary {
                _ if settings.history.is_none() || settings.protocol < DELETIONS => *summary = None,
                None => {
                    let known_after = if before.history.is_some() { version } else { mark.previous() };
                    *summary = Some(Self { requested: mark, known_after, intervals: Intervals::default() });
                }
                Some(summary) if mark > before.compacted => {
                    summary.intervals.compact(mark);
                    if entry.completion().is_some() {
                        summary.requested = mark;
                    }
                }
                Some(_) => {}
            }
        }
        let Some(summary) = summary else { return };
        for effect in entry.key_effects() {
            if let Effect::Delete { key } = effect {
                summary.intervals.add(key, version);
            }
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut value = Vec::new();
        value.put_u64(self.requested.get());
        value.put_u64(self.known_after.get());
        self.intervals.encode(&mut value);
        value.into()
    }

    pub(crate) fn decode(mut value: &[u8]) -> Result<Self, Malformed> {
        let mut decode = || {
            let (requested, known_after) = (Version::new(take(&mut value)?), Version::new(take(&mut value)?));
            Some(Self { requested, known_after, intervals: Intervals::decode(value)? })
        };
        decode().ok_or(Malformed("the summary of deletes"))
    }
}
