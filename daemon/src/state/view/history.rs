//! Reads the history as changes: those after a version, and those of one key.

use bytes::Bytes;
use fjall::Readable;
use quorumkv_protocol::history::{HistoryPage, HistoryRequest};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{Event, WatchFilter};
use quorumkv_protocol::{Rejection, Version};
use quorumkv_replica::{EvaluationError, ResponseBudget};

use super::stored::PastRow;
use super::{Values, View};
use crate::state::batch::Change;
use crate::state::error::ReadError;
use crate::state::format::{self, ChangeId, ChangeRow, DataRow, Malformed};
use crate::state::store::is_key;

/// What a change costs to examine, and an event to hold, in bytes besides keys and values.
const OVERHEAD_BYTES: usize = 64;

/// Why the history cannot be read.
pub type HistoryError = EvaluationError<ReadError>;

impl From<ReadError> for HistoryError {
    fn from(error: ReadError) -> Self {
        Self::Unreadable(error)
    }
}

/// How far events were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventCursor {
    /// All events up to this version are read.
    pub upto: Version,
    /// So are those of this many effects of the next version.
    pub position: u32,
}

impl EventCursor {
    /// The cursor after all events up to a version.
    #[must_use]
    pub const fn after(upto: Version) -> Self {
        Self { upto, position: 0 }
    }
}

/// The result of one step through the history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EventPage {
    /// The events, in the order of the log. Those after `next.upto` are the first part of their version.
    pub events: Vec<Event>,
    /// Where the next step begins.
    pub next: EventCursor,
}

/// A put with its row, or a delete, at a version.
type KeyChange = (Version, Option<DataRow>);

impl View {
    /// The events after a cursor that match a filter. It reads or examines about `max_bytes`, and ends within a
    /// version only if that alone takes more.
    ///
    /// # Errors
    /// [`Rejection::HistoryOff`], [`Rejection::Compacted`], or see [`ReadError`].
    pub fn events(
        &self,
        filter: &WatchFilter,
        from: EventCursor,
        max_bytes: usize,
    ) -> Result<EventPage, HistoryError> {
        let mut events = Vec::new();
        if from.upto >= self.applied().version {
            return Ok(EventPage { events, next: from });
        }
        let first = ChangeId { version: from.upto.next(), position: from.position };
        self.check_version(first.version, self.history_start())?;
        let (mut bytes, mut version, mut bytes_before_version) = (0, first.version, 0);
        for change in self.changes(first) {
            let (id, key) = change?;
            let is_new_version = id.version != version;
            if is_new_version {
                (version, bytes_before_version) = (id.version, bytes);
            }
            if (if is_new_version { bytes } else { bytes - bytes_before_version }) > max_bytes {
                let position = if is_new_version { 0 } else { id.position };
                return Ok(EventPage { events, next: EventCursor { upto: version.previous(), position } });
            }
            bytes += OVERHEAD_BYTES + key.len() + filter.spans.len();
            if filter.spans.iter().any(|span| span.contains(&key)) {
                let event = self.event(key, version, filter.previous)?;
                let size = |item: &KeyValue| OVERHEAD_BYTES + item.key.len() + item.value.len();
                bytes += size(&event.item) + event.previous.as_deref().map_or(0, size);
                events.push(event);
            }
        }
        Ok(EventPage { events, next: EventCursor::after(self.applied().version) })
    }

    /// The keys that changed after a version, each with the version of its change, in the order of the log.
    ///
    /// # Errors
    /// [`Rejection::HistoryOff`], [`Rejection::Compacted`] or [`Rejection::FutureVersion`].
    pub fn changes_after(
        &self,
        after: Version,
    ) -> Result<impl Iterator<Item = Result<(Version, Bytes), ReadError>>, Rejection> {
        self.check_version(after.next(), self.history_start())?;
        let changes = self.changes(ChangeId { version: after.next(), position: 0 });
        Ok(changes.map(|change| change.map(|(id, key)| (id.version, key))))
    }

    /// The changed keys, from a change on, in the order of the log.
    fn changes(&self, from: ChangeId) -> impl Iterator<Item = Result<(ChangeId, Bytes), ReadError>> {
        let stored = self.snapshot().range(self.store().changes(), from.encode()..).map(|row| {
            let (key, value) = row.into_inner()?;
            Ok((ChangeId::decode(&key)?, ChangeRow::decode(&value)?.key))
        });
        let buffered = self.sources.batches.iter().flat_map(move |handle| {
            let next = move |from| self.store().with_batch(handle, |batch| batch.next_in_history(from));
            std::iter::successors(next(from), move |(id, _)| next(id.next()))
        });
        stored.chain(buffered.take_while(|(id, _)| id.version <= self.applied().version).map(Ok))
    }

    fn event(&self, key: Bytes, version: Version, with_previous: bool) -> Result<Event, ReadError> {
        let previous = if with_previous { self.row(&key, version.previous())? } else { None };
        let previous = previous.map(|row| self.key_value(key.clone(), row, Values::Read)).transpose()?;
        let row = self.row(&key, version)?;
        if row.as_ref().is_some_and(|row| row.id.version != version) {
            return Err(Malformed("the history of a key").into());
        }
        Ok(Event { previous: previous.map(Box::new), ..self.plain_event(key, (version, row))? })
    }

    fn plain_event(&self, key: Bytes, (version, row): KeyChange) -> Result<Event, ReadError> {
        Ok(match row {
            Some(row) => Event::put(self.key_value(key, row, Values::Read)?),
            None => Event::delete(key, version),
        })
    }

    /// One page of the changes of a key, newest first.
    ///
    /// # Errors
    /// [`Rejection::HistoryOff`], or see [`ReadError`].
    pub fn history(&self, request: &HistoryRequest) -> Result<HistoryPage, HistoryError> {
        let HistoryRequest { key, before, limit } = request;
        let (compacted, at) = (self.history_start().ok_or(Rejection::HistoryOff)?, self.applied().version);
        let mut page = HistoryPage { events: Vec::new(), more: false, compacted, at };
        let upto = before.map_or(at, |before| before.previous().min(at));
        if upto < compacted || !is_key(key) {
            return Ok(page);
        }
        let mut budget = ResponseBudget::PAGE;
        for change in self.key_changes(key, compacted, upto)? {
            let (version, row) = change?;
            if version < compacted && row.is_none() {
                break;
            }
            let event = self.plain_event(key.clone(), (version, row))?;
            page.more = (*limit > 0 && page.events.len() == *limit as usize) || !budget.take(&event.item);
            if !page.more {
                page.events.push(event);
            }
            if page.more || version <= compacted {
                break;
            }
        }
        Ok(page)
    }

    /// The changes of a key up to a version, newest first. They are complete down to the one that was in effect
    /// at `compacted`.
    fn key_changes<'a>(
        &'a self,
        key: &'a [u8],
        compacted: Version,
        upto: Version,
    ) -> Result<impl Iterator<Item = Result<KeyChange, ReadError>> + 'a, ReadError> {
        let earlier = move |change: &Change| self.buffered(key, change.version.previous());
        let buffered = std::iter::successors(self.buffered(key, upto), earlier);
        let buffered = buffered.map(|change| Ok((change.version, change.record.map(DataRow::from))));

        let upto = upto.min(self.sources.checkpoint.stored.version);
        let newest = self.sources.stored_row(key, upto)?.map(|row| (row.id.version, Some(row)));
        let past = (compacted <= upto && format::is_tracked(key)).then(|| {
            let replaced = format::past_key(key, compacted)..=format::past_key(key, upto);
            self.snapshot().range(self.store().past(), replaced).rev()
        });
        let mut next_put = newest.as_ref().map(|(version, _)| *version);
        let past = past.into_iter().flatten().flat_map(move |row| match PastRow::read(row) {
            // A row that no put has replaced was deleted.
            Ok(PastRow { replaced, row, .. }) => {
                let is_deleted = next_put.replace(row.id.version) != Some(replaced);
                [is_deleted.then_some(Ok((replaced, None))), Some(Ok((row.id.version, Some(row))))]
            }
            Err(error) => [Some(Err(error)), None],
        });
        Ok(buffered.chain(newest.map(Ok)).chain(past.flatten()))
    }
}
