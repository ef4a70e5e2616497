//! Turns the changes of keys into the rows of all keyspaces.

use bytes::Bytes;
use fjall::OwnedWriteBatch;
use quorumkv_protocol::Version;

use super::Store;
use crate::Record;
use crate::batch::{Change, KeyChanges};
use crate::error::ReadError;
use crate::format::{self, ChangeId, ChangeRow, DataRow, StoredValue};

/// What a move has to maintain besides `data`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tracking {
    /// The first version whose changes are kept; `None` if history is off.
    pub(crate) history_from: Option<Version>,
    /// Whether a key in the database may have a lease.
    pub(crate) has_leases: bool,
}

impl Tracking {
    /// The id of a change that is to be kept in the history.
    fn id_of(self, change: &Change) -> Option<ChangeId> {
        let id = ChangeId { version: change.version, position: change.position? };
        (id.version >= self.history_from?).then_some(id)
    }
}

impl Store {
    /// Adds the changes of a key to a batch, except their rows of `changes`, which are added to `history`.
    /// The old row is looked up only for the history, or to detach the key from a lease.
    pub(super) fn change_key<'a>(
        &self,
        out: &mut OwnedWriteBatch,
        (key, changes): (&'a Bytes, &KeyChanges),
        tracking: Tracking,
        history: &mut Vec<(ChangeId, ChangeRow<&'a [u8]>)>,
    ) -> fjall::Result<()> {
        let latest = changes.latest.record.as_ref();
        let replaces_stored = changes.iter().take(1).any(|first| tracking.id_of(first).is_some());
        let mut stored = match tracking.has_leases || replaces_stored {
            true => self.old_row(key).map_err(ReadError::into_write_error)?,
            false => None,
        };
        if let Some(lease) = stored.as_ref().and_then(|row| row.meta.lease)
            && latest.is_none_or(|record| record.meta.lease != Some(lease))
        {
            out.remove(&self.attached, format::attached_key(lease, key));
        }
        let mut previous: Option<&Change> = None;
        for change in changes.iter() {
            if let Some(id) = tracking.id_of(change) {
                let replaced_length = match previous.map(|previous| &previous.record) {
                    // Most rows of a busy history are encoded here, without a clone of their record.
                    Some(Some(record)) if record.value.len() < self.large_value_bytes => {
                        let row = format::record_value(record.id, record.meta, &record.value);
                        let length = row.len();
                        out.insert(&self.past, format::past_key(key, id.version), row);
                        length
                    }
                    buffered => {
                        let row = buffered
                            .map_or_else(|| stored.take(), |record| record.clone().map(DataRow::from));
                        let length = row.as_ref().map_or(0, DataRow::inline_length);
                        row.map(|row| self.put_past(out, key, id.version, row)).transpose()?;
                        length
                    }
                };
                history.push((id, ChangeRow::new(key, replaced_length)));
            }
            previous = Some(change);
        }
        match latest {
            Some(record) => self.put(out, key, record)?,
            None => out.remove(&self.data, key.as_ref()),
        }
        Ok(())
    }

    fn old_row(&self, key: &[u8]) -> Result<Option<DataRow>, ReadError> {
        match self.rows.peek(key) {
            // Only the database knows where a large value is.
            Some(row) if row.value_bytes() < self.large_value_bytes => Ok(row.record.map(DataRow::from)),
            Some(_) | None => Ok(self.data.get(key)?.map(DataRow::read).transpose()?),
        }
    }

    /// Adds the current record of a key to a batch. If its value is large, it goes to a file.
    pub(super) fn put(&self, out: &mut OwnedWriteBatch, key: &[u8], record: &Record) -> fjall::Result<()> {
        let Record { id, meta, value, .. } = record;
        if let Some(lease) = meta.lease {
            out.insert(&self.attached, format::attached_key(lease, key), []);
        }
        if value.len() < self.large_value_bytes {
            out.insert(&self.data, key, format::record_value(*id, *meta, value));
            return Ok(());
        }
        let pointer = self.values.append(value)?;
        out.insert(&self.data, key, format::pointer_value(*id, *meta, &pointer));
        out.insert(&self.places, pointer.place(None).encode(), key);
        Ok(())
    }

    /// Adds a row that was replaced at a version to a batch. A value that is in a file stays there.
    pub(super) fn put_past(
        &self,
        out: &mut OwnedWriteBatch,
        key: &[u8],
        replaced: Version,
        mut row: DataRow,
    ) -> fjall::Result<()> {
        match &row.value {
            StoredValue::InFile(pointer) => out.remove(&self.places, pointer.place(None).encode()),
            StoredValue::Inline(value) if value.len() >= self.large_value_bytes => {
                row.value = StoredValue::InFile(self.values.append(value)?);
            }
            StoredValue::Inline(_) => {}
        }
        if let Some(pointer) = row.pointer() {
            out.insert(&self.places, pointer.place(Some(replaced)).encode(), key);
        }
        out.insert(&self.past, format::past_key(key, replaced), row.encode());
        Ok(())
    }
}
