//! Reads the versions of keys apart from their values, so that they can be measured and sorted first.

use bytes::{Buf, BufMut, Bytes};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::{KeyValue, Order, Span};

use super::View;
use crate::error::ReadError;
use crate::format::{DataRow, StoredValue};

/// A put or a delete of a key. It refers to its value, which only its own view can read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyVersion {
    /// The key.
    pub key: Bytes,
    row: Option<DataRow>,
}

impl View {
    /// The oldest version at which keys can be read.
    #[must_use]
    pub fn oldest(&self) -> Version {
        let newest = self.newest();
        self.history_start().map_or(newest, |start| start.min(newest))
    }

    /// Visits all versions of keys that can be read: those from before the history in the order of their keys, and then
    /// the history in the order of the log.
    ///
    /// # Errors
    /// That of `visit`, or see [`ReadError`].
    pub fn key_versions<E: From<ReadError>>(
        &self,
        mut visit: impl FnMut(Version, KeyVersion) -> Result<(), E>,
    ) -> Result<(), E> {
        let oldest = Self { version: self.oldest(), ..self.clone() };
        // This fails only if there is no history.
        let changes = self.changes_after(Version::new(oldest.version.get().saturating_sub(1))).ok();
        for row in oldest.rows(&Span::ALL, Order::Ascending) {
            let (key, row) = row?;
            if changes.is_none() || row.id.version < oldest.version {
                visit(row.id.version, KeyVersion { key, row: Some(row) })?;
            }
        }
        for change in changes.into_iter().flatten() {
            let (version, key) = change?;
            visit(version, KeyVersion { row: self.row(&key, version)?, key })?;
        }
        Ok(())
    }

    /// The key with its value; `None` for a delete.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn resolve(&self, KeyVersion { key, row }: KeyVersion) -> Result<Option<KeyValue>, ReadError> {
        row.map(|row| Ok(row.meta.item(key, self.value_once(row.value)?, row.id.version))).transpose()
    }
}

impl KeyVersion {
    /// Like [`View::resolve`], but the value only has the right length.
    #[must_use]
    pub fn placeholder(self) -> Option<KeyValue> {
        let DataRow { id, meta, value } = self.row?;
        let value = match value {
            StoredValue::Inline(value) => value,
            StoredValue::Logged { address, .. } => vec![0; address.length as usize].into(),
        };
        Some(meta.item(self.key, value, id.version))
    }

    /// Replaces the content of `out` with a form for temporary files.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        if let Some(row) = &self.row {
            row.encode(out);
        }
        out.put_slice(&self.key);
        out.put_u16(self.key.len().try_into().expect("the state has no longer keys"));
    }

    /// The inverse of [`encode`](Self::encode).
    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let (rest, mut length) = encoded.split_at(encoded.len().checked_sub(2)?);
        let (row, key) = rest.split_at(rest.len().checked_sub(length.get_u16().into())?);
        let row = if row.is_empty() { None } else { Some(DataRow::decode(row).ok()?) };
        Some(Self { key: Bytes::copy_from_slice(key), row })
    }
}
