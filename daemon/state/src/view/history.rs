//! Reads the history as changes: those after a version, and those of one key.

use bytes::Bytes;
use kvd_machine::{EvaluationError, ResponseBudget};
use kvd_storage_engine::Direction;
use quorumkv_protocol::history::{HistoryPage, HistoryRequest};
use quorumkv_protocol::watch::Event;
use quorumkv_protocol::{Rejection, Version};

use super::stored::PastRow;
use super::{Values, View};
use crate::batch::Change;
use crate::error::ReadError;
use crate::format::{self, CHANGES, ChangeId, ChangeRow, DataRow};
use crate::store::is_key;

/// Why the history cannot be read.
pub type HistoryError = EvaluationError<ReadError>;

impl From<ReadError> for HistoryError {
    fn from(error: ReadError) -> Self {
        Self::Unreadable(error)
    }
}

/// A put with its row, or a delete, at a version.
type KeyChange = (Version, Option<DataRow>);

impl View {
    /// The keys that changed after a version, each with the version of its change, in the order of the log.
    ///
    /// # Errors
    /// [`Rejection::HistoryOff`], [`Rejection::Compacted`] or [`Rejection::FutureVersion`].
    pub fn changes_after(
        &self,
        after: Version,
    ) -> Result<impl Iterator<Item = Result<(Version, Bytes), ReadError>>, Rejection> {
        self.check_version(after.next(), self.history_start())?;
        let from = ChangeId::first_of(after.next());
        let stored = self.stored_rows(CHANGES, (from.encode(), None));
        let stored =
            stored.decoded(|key, value| Ok((ChangeId::decode(key)?.version, ChangeRow::decode(value)?.key)));
        let buffered = self.sources.batches.iter().flat_map(move |handle| {
            let next = move |from| self.store().with_batch(handle, |batch| batch.next_in_history(from));
            std::iter::successors(next(from), move |(id, _)| next(id.next()))
        });
        let buffered = buffered.map(|(id, key)| (id.version, key));
        Ok(stored.chain(buffered.take_while(|(version, _)| *version <= self.newest()).map(Ok)))
    }

    /// One page of the changes of a key, newest first.
    ///
    /// # Errors
    /// [`Rejection::HistoryOff`], or see [`ReadError`].
    pub fn history(&self, request: &HistoryRequest) -> Result<HistoryPage, HistoryError> {
        let HistoryRequest { key, before, limit } = request;
        let (compacted, at) = (self.history_start().ok_or(Rejection::HistoryOff)?, self.newest());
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
            let event = match row {
                Some(row) => Event::put(self.key_value(key.clone(), row, Values::Read)?),
                None => Event::delete(key.clone(), version),
            };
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

        let upto = upto.min(self.sources.stored);
        let newest = self.sources.stored_row(key, upto)?.map(|row| (row.id.version, Some(row)));
        let past = (compacted <= upto && format::is_tracked(key))
            .then(|| self.sources.replaced_rows(key, compacted..=upto, Direction::Descending));
        let mut next_put = newest.as_ref().map(|(version, _)| *version);
        let past = past.into_iter().flatten().flat_map(move |row| match row {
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
