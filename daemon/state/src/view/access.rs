//! Reads the users and roles of a view, as they are after its last entry.

use bytes::Bytes;
use quorumkv_protocol::access::AccessTable;

use super::View;
use crate::error::ReadError;
use crate::format::{self, ACCESS, META};

impl View {
    /// All users and roles, for a backup. Checks of rights use [`State::access`](crate::State::access).
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn access(&self) -> Result<AccessTable, ReadError> {
        let rows =
            self.stored_rows(META, (Bytes::from_static(&[ACCESS]), Some(Bytes::from_static(&[ACCESS + 1]))));
        let stored = rows.decoded(|key, value| Ok(format::decode_access(key, value)?));
        let mut table = stored.collect::<Result<AccessTable, ReadError>>()?;
        for handle in &self.sources.batches {
            self.store().with_batch(handle, |batch| {
                batch.access_upto(self.applied().index).for_each(|change| table.apply(change));
            });
        }
        Ok(table)
    }
}
