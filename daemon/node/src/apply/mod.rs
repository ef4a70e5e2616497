//! Applies committed entries to the state, flushes it, and shows it to the replica and to snapshots.

mod applier;
mod flusher;
mod rebuild;
mod snapshots;

#[cfg(test)]
mod tests;

pub(crate) use applier::{Applier, ApplyObserver, Job};
pub(crate) use quorumkv_links::log::{LogOptions, LogWriter, OpenLogError};
pub(crate) use rebuild::{Answer, CHUNK_BYTES, Rebuild};
pub(crate) use snapshots::SnapshotServer;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvd_machine::{KeyView, StateView, Visitor};
use kvd_old_formats::{ConversionError, convert_and_open};
use kvd_state::{Cause, OpenStateError, Options, ReadError, State};
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{LeaseId, RequestId, Version, WriteId};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{Record, Unreadable};
use quorumkv_wal as wal;

use crate::cold_reads::WarmLeases;
use crate::fatal::die;

/// Opens the state in `dir`. A damaged state is rebuilt if the log has every entry from the first one on.
/// Nothing is lost then, and no other node is needed, which may not exist.
pub(crate) fn open_state(dir: &Path, log: &Path, options: Options) -> Result<State, ConversionError> {
    let open = || convert_and_open(dir, options);
    // One bad read must not cost the state, so damage counts only if it is found twice.
    let error = match open().or_else(|error| if error.is_damage() { open() } else { Err(error) }) {
        Err(error) if error.is_damage() => error,
        // Nothing else can be freed before the state is open.
        Err(error) if error.is_out_of_space() && wal::Log::remove_spares(log).is_ok() => {
            return open();
        }
        opened => return opened,
    };
    match wal::Log::read_only(log) {
        Ok(Some((_, found))) if found.base == wal::Mark::ZERO && found.last != wal::Mark::ZERO => {
            tracing::error!(
                "the state is damaged: {error}. It is rebuilt from the log, which has all entries"
            );
            State::forget(dir)?;
            open()
        }
        // The log may have all entries, so the state is not lost yet.
        Err(wal::OpenError::Io(failure)) => Err(OpenStateError::io(log, failure.source).into()),
        _ => Err(error),
    }
}

/// The state as the replica sees it.
#[derive(Clone, Debug)]
pub(crate) struct StateHandle(pub(crate) State, pub(crate) WarmLeases);

impl StateView for StateHandle {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        self.0.get(key).map_err(|error| self.unreadable(&error))
    }

    fn checksum(&self, key: &[u8], id: WriteId) -> Result<Option<u32>, Unreadable> {
        self.0.checksum(key, id).map_err(|error| self.unreadable(&error))
    }

    fn configuration(&self) -> Configuration {
        self.0.configuration()
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.0.lookup(request, since)
    }

    fn settings(&self) -> ClusterSettings {
        self.0.settings()
    }

    fn access(&self) -> Arc<AccessTable> {
        self.0.access()
    }

    fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.0.lease(id)
    }

    fn leases(&self) -> Vec<Lease> {
        self.0.leases()
    }

    fn attached(
        &self,
        lease: LeaseId,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), Unreadable> {
        self.0.reader().attached(lease, None, visit).map_err(|error| self.unreadable(&error))
    }

    fn take_read_ahead(&self, lease: LeaseId) -> bool {
        self.1.take(lease) || self.0.fits_cache()
    }

    fn horizon(&self) -> Version {
        self.0.horizon()
    }

    fn version(&self) -> Version {
        self.0.version()
    }

    fn last_change(&self) -> Version {
        self.0.position().last_change
    }

    fn history_start_within(&self, bytes: u64) -> Version {
        self.0.history_start_within(bytes)
    }
}

impl KeyView for StateHandle {
    type Error = Unreadable;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), Unreadable> {
        let Span::Key(key) = span else {
            return KeyView::scan(&self.0.reader(), span, order, projection, visit)
                .map_err(|error| self.unreadable(&error));
        };
        let _ = self.item(key, projection)?.map(visit);
        Ok(())
    }

    fn item(&self, key: &Bytes, projection: Projection) -> Result<Option<KeyValue>, Unreadable> {
        self.0.item(key, projection).map(|(item, _)| item).map_err(|error| self.unreadable(&error))
    }
}

impl StateHandle {
    /// Tells the replica of a failed read, and keeps the reason for the owner. Any other failure ends the process.
    #[cold]
    fn unreadable(&self, error: &ReadError) -> Unreadable {
        if matches!(error.cause(), Cause::Disk | Cause::NoSpace) {
            die(&format!("the state cannot be read: {error}"));
        }
        if self.0.note_failed_read(error) {
            tracing::error!("{error}");
        }
        Unreadable
    }
}
