//! The data of one server whose ensemble is lost, for a new ensemble that begins with it alone.

use std::path::Path;

use quorumkv_node::log::{entry_id, read_entries};
use quorumkv_protocol::membership::Configuration;
use quorumkv_wal as wal;

use super::convert::begin;
use super::directory::DataDirectory;
use super::recover::{apply, load_newest};
use super::{Directory, Ensemble, Identity, OpenError, Options, snapshot};
use crate::state::State;

/// The bytes of the log to read at once.
const REPLAY_BYTES: u64 = 4 << 20;

impl Directory {
    /// Fills the empty directory `dir` with everything that the server of the directory `from` has, committed
    /// or not. `from` stays as it is. Returns false if `dir` has data already: then this was done before.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn rescue(from: &Path, dir: &Path, options: &Options, server: u8) -> Result<bool, OpenError> {
        if Identity::read(dir)?.is_some() {
            return Ok(false);
        }
        if Identity::read(from)?.is_none() {
            return Err(OpenError::Convert(format!("{} has no data of a server", from.display())));
        }
        let old = DataDirectory::open(from, &options.faults)?;
        let mut snapshots = snapshot::list(&old.snapshots()).map_err(OpenError::Snapshot)?;
        let (found, _) = load_newest(&old.snapshots(), &mut snapshots)?;
        let identity = Identity::new(server, true);
        let members = identity.ensemble.as_ref().map_or(Configuration::UNKNOWN, Ensemble::configuration);
        let mut state = found.unwrap_or_else(|| State::first(members.clone()));
        if let Some((reader, log)) = wal::Log::read_only(old.log())? {
            while state.applied.version.get() < log.last.version {
                let next = state.applied.version.next();
                let entries = read_entries(&reader, next, REPLAY_BYTES);
                for entry in entries.map_err(|error| OpenError::Convert(error.to_string()))? {
                    apply(&mut state, &entry);
                }
            }
            state.applied = entry_id(log.last).max(state.applied);
        }
        state.members = members;
        let zxid = state.tree.last_zxid();
        let new = DataDirectory::open(dir, &options.faults)?;
        begin(&new, options, &state)?;
        // Until this is written, it begins anew.
        identity.write(dir, &options.faults)?;
        tracing::info!(
            from = %from.display(), zxid = format_args!("{zxid:#x}"),
            "began an ensemble with the data of one server: start all others with empty directories"
        );
        Ok(true)
    }
}
