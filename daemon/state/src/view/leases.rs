//! Reads the leases of a view and their keys, as they are after its last entry.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Access};
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::range::Order;

use super::View;
use super::overlay::{Layer, overlay};
use crate::error::ReadError;
use crate::format::{self, ATTACHED, META};

impl View {
    /// The lease, if it exists.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, ReadError> {
        let at = self.applied().index;
        let buffered = |handle| self.store().with_batch(handle, |batch| batch.lease_at(id, at));
        if let Some(lease) = self.sources.batches.iter().rev().find_map(buffered) {
            return Ok(lease);
        }
        let key = format::lease_key(id);
        Ok(self
            .snapshot()
            .get(META, &key, Access::CACHED, |value| format::decode_lease(&key, value))?
            .transpose()?)
    }

    /// At most `limit` leases after an id, in the order of their ids.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn leases(&self, after: Option<LeaseId>, limit: usize) -> Result<Vec<Lease>, ReadError> {
        let Some(first) = after.map_or(Some(LeaseId::new(0)), successor) else { return Ok(Vec::new()) };
        let ids =
            (format::lease_key(first), Some(tables::successor(&format::lease_key(LeaseId::new(u64::MAX)))));
        let mut leases: Layer<LeaseId, Option<Lease>> =
            Box::new(self.stored_rows(META, ids).decoded(|key, value| {
                let lease = format::decode_lease(key, value)?;
                Ok((lease.id, Some(Some(lease))))
            }));
        let at = self.applied().index;
        for handle in &self.sources.batches {
            let next = move |from| {
                self.store()
                    .with_batch(handle, |batch| batch.next_lease(from).map(|id| (id, batch.lease_at(id, at))))
            };
            let changed = std::iter::successors(next(first), move |(id, _)| next(successor(*id)?));
            leases = overlay(Order::Ascending, leases, Box::new(changed.map(Ok)));
        }
        leases.filter_map(|found| found.map(|(_, lease)| lease.flatten()).transpose()).take(limit).collect()
    }

    /// Visits the keys of a lease that come after a key, in order.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn attached(
        &self,
        lease: LeaseId,
        after: Option<&[u8]>,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        // No key with a lease is between a longer key and this prefix of it.
        let after = after.unwrap_or_default();
        let after = Bytes::copy_from_slice(&after[..after.len().min(format::MAX_TRACKED_LENGTH)]);
        let end = successor(lease).map(|next| format::attached_key(next, &[]));
        let stored =
            self.stored_rows(ATTACHED, (tables::successor(&format::attached_key(lease, &after)), end));
        let mut candidates: Layer<Bytes, ()> =
            Box::new(stored.decoded(|key, _| Ok((format::decode_attached_key(key)?, Some(())))));
        for handle in &self.sources.batches {
            let next = move |key: &Bytes| {
                self.store().with_batch(handle, |batch| batch.next_attached(lease, key.clone()))
            };
            let put = std::iter::successors(next(&after), next).map(|key| Ok((key, None)));
            candidates = overlay(Order::Ascending, candidates, Box::new(put));
        }
        for candidate in candidates {
            let (key, stored) = candidate?;
            let is_attached = match self.buffered(&key, self.newest()) {
                Some(change) => change.record.is_some_and(|record| record.meta.lease == Some(lease)),
                None => stored.is_some(),
            };
            if is_attached && visit(key).is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn successor(id: LeaseId) -> Option<LeaseId> {
    id.get().checked_add(1).map(LeaseId::new)
}
