//! The replica's data on disk, and the threads that write it: those of the log and of the state.

mod applier;
mod background;
mod snapshots;

#[cfg(test)]
mod tests;

pub(crate) use applier::{Applier, Job};
#[cfg(all(test, feature = "installed"))]
pub(crate) use background::BackgroundThreads;
pub(crate) use quorumkv_node::log::{
    LogOptions, LogWriter, OpenLogError, entry_id, epoch, mark, read_entries, wal_epoch,
};
pub(crate) use snapshots::SnapshotServer;

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::{LeaseId, RequestId, Version};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{KeyView, Record, StateView, Unreadable, Visitor};
use quorumkv_wal as wal;

use crate::fatal::die;
use crate::state::{OpenStateError, Options, State};

/// Opens the state in `dir`. A damaged state is rebuilt if the log has every entry from the first one on.
/// Nothing is lost then, and no other node is needed, which may not exist.
pub(crate) fn open_state(dir: &Path, log: &Path, options: Options) -> Result<State, OpenStateError> {
    let error = match State::open(dir, options) {
        Err(error) if error.is_damage(dir) => error,
        // Nothing else can be freed before the state is open.
        Err(error) if error.is_out_of_space() && wal::Log::remove_spares(log).is_ok() => {
            return State::open(dir, options);
        }
        opened => return opened,
    };
    match wal::Log::read_only(log) {
        Ok(Some((_, found))) if found.base == wal::Mark::ZERO && found.last != wal::Mark::ZERO => {
            tracing::error!(
                "the state is damaged: {error}. It is rebuilt from the log, which has all entries"
            );
            State::forget(dir)?;
            State::open(dir, options)
        }
        _ => Err(error),
    }
}

/// The state as the replica sees it.
#[derive(Clone, Debug)]
pub(crate) struct StateHandle(pub(crate) State);

impl StateView for StateHandle {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        match self.0.get(key) {
            Ok(record) => Ok(record),
            Err(error) if error.is_damage() => {
                tracing::error!("the state is damaged: {error}");
                Err(Unreadable)
            }
            Err(error) => die(&format!("the state cannot be read: {error}")),
        }
    }

    fn configuration(&self) -> Configuration {
        self.0.configuration()
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.0.lookup(request, since)
    }

    fn settings(&self) -> ClusterSettings {
        ClusterSettings::default()
    }

    fn lease(&self, _: LeaseId) -> Option<Lease> {
        None
    }

    fn leases(&self) -> Vec<Lease> {
        Vec::new()
    }

    fn attached(&self, _: LeaseId, _: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Unreadable> {
        Ok(())
    }

    fn history_start_within(&self, _: u64) -> Version {
        Version::ZERO
    }
}

impl KeyView for StateHandle {
    type Error = Unreadable;

    fn scan(&self, span: &Span, _: Order, _: Projection, visit: Visitor) -> Result<(), Unreadable> {
        // Plain writes name single keys.
        let key = span.start();
        let _ = self.get(key)?.map(|record| visit(record.into_item(key.clone())));
        Ok(())
    }
}
