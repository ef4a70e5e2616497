//! `--rescue`: forces a new ensemble from the data of one survivor, after a permanent loss of quorum.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_node::log::{entry_id, read_entries};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, Epoch, Version};
use quorumkv_wal as wal;

use super::convert::begin;
use super::directory::DataDirectory;
use super::recover::{apply, load_newest};
use super::{Directory, Ensemble, Identity, OpenError, Options, snapshot};
use crate::core::state::State;
use crate::core::txn::{Change, Txn};
use crate::wire::path::CONFIG;

/// The bytes of the log to read at once.
const REPLAY_BYTES: u64 = 4 << 20;

/// The zxid epochs that a rescue skips if the clock is wrong.
const SKIPPED_EPOCHS: i64 = 1 << 16;

/// The minimum that it skips otherwise. Until the clock has caught up with them, it cannot distinguish
/// rescues.
const MIN_SKIPPED_EPOCHS: i64 = 64;

/// How far the clock may be behind the last epoch and still be trusted: as far as a few rescues in a row skip.
const MAX_CLOCK_LAG: i64 = 4 * MIN_SKIPPED_EPOCHS;

/// The start of 2025, in seconds since the Unix epoch. Epochs taken from the clock count from here.
const CLOCK_ORIGIN_S: i64 = 1_735_689_600;

/// The highest epoch taken from the clock. A clock that is far ahead leaves half of all epochs unused.
const MAX_CLOCK_EPOCH: i64 = 1 << 30;

impl Directory {
    /// Fills the empty directory `dir` with all data of the directory `from`, committed or not. `from` is
    /// unchanged. Returns false if this was done before.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn rescue(from: &Path, dir: &Path, options: &Options, server: u8) -> Result<bool, OpenError> {
        if from.canonicalize().is_ok_and(|from| dir.canonicalize().is_ok_and(|dir| dir == from)) {
            return Err(OpenError::Rescue("--data-dir must be another, empty directory".to_owned()));
        }
        // A server that has only waited for the others has no data.
        if let Some(present) = Identity::read(dir)?.filter(|present| present.has_begun) {
            if !present.is_single() {
                let problem = "has joined an ensemble: --data-dir must be empty";
                return Err(OpenError::Rescue(format!("{} {problem}", dir.display())));
            }
            tracing::warn!(
                "--rescue is ignored: --data-dir already has data, as after an earlier rescue. Remove the flag, or the loss of this directory would bring back the old data"
            );
            return Ok(false);
        }
        if !Identity::read(from)?.is_some_and(|lost| lost.has_begun) {
            return Err(OpenError::Rescue(format!("{} has no server data", from.display())));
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
        if state.applied == EntryId::ZERO {
            // A state before the first entry would get no snapshot.
            state.applied = EntryId::new(Epoch::new(1, identity.node), Version::new(1));
        }
        state.members = members;
        let zxid = state.tree.last_zxid();
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        open_rescued_epoch(&mut state, i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX));
        let new = DataDirectory::open(dir, &options.faults)?;
        begin(&new, options, &state)?;
        // The commit point: a rescue that is interrupted before it starts over.
        identity.write(dir, &options.faults)?;
        tracing::info!(
            from = %from.display(), zxid = format_args!("{zxid:#x}"),
            "forced a new ensemble from the data of one server, so writes that only others had are lost: start all others with empty directories, and remove --rescue before the next start"
        );
        Ok(true)
    }
}

/// Applies the first transaction of the new ensemble. It clears the list that `reconfig` has stored, so that
/// `--servers` counts, and its zxid is above all that the lost servers can have issued.
///
/// The upper half of a zxid grows by one with each leader, and the number of elections that this server has
/// missed is unknown. The clock also keeps two rescues of the same directory apart.
pub fn open_rescued_epoch(state: &mut State, time_ms: i64) {
    let by_clock = (time_ms / 1000 - CLOCK_ORIGIN_S).min(MAX_CLOCK_EPOCH);
    let last = state.tree.last_zxid() >> 32;
    let is_clock_plausible =
        by_clock > SKIPPED_EPOCHS && by_clock < MAX_CLOCK_EPOCH && by_clock + MAX_CLOCK_LAG > last;
    let epoch = by_clock.max(last + if is_clock_plausible { MIN_SKIPPED_EPOCHS } else { SKIPPED_EPOCHS });
    let zxid = mutant!(RescueRepeatsZxids => state.tree.last_zxid() + 1, else epoch << 32);
    let change = Change::SetData { path: CONFIG.into(), data: Some(Bytes::new()), version: 0 };
    state.tree.apply(&Txn { zxid, session: 0, time_ms, change });
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = (CLOCK_ORIGIN_S + 50_000_000) * 1000;

    fn rescued(last_zxid: i64, time_ms: i64) -> State {
        let mut state = State::first(Configuration::UNKNOWN);
        let data = Some("server.7=gone:1:2\nversion=1".into());
        let change = Change::SetData { path: CONFIG.into(), data, version: -1 };
        state.tree.apply(&Txn { zxid: last_zxid, session: 0, time_ms: 0, change });
        open_rescued_epoch(&mut state, time_ms);
        state
    }

    #[test]
    fn zxids_skip_the_epochs_of_missed_elections_with_any_clock() {
        let epoch = |last: i64, time_ms| rescued((last << 32) + 5, time_ms).tree.last_zxid() >> 32;
        assert_eq!(epoch(3, NOW_MS), 50_000_000);
        assert_eq!(epoch(3, NOW_MS + 1000), 50_000_001, "a second rescue of the same directory");
        assert_eq!(epoch(50_000_000, NOW_MS), 50_000_000 + MIN_SKIPPED_EPOCHS);
        assert_eq!(epoch(50_000_000, NOW_MS + 100_000), 50_000_100, "a rescue of a rescued directory");
        assert_eq!(epoch(50_007_200, NOW_MS), 50_007_200 + SKIPPED_EPOCHS, "an earlier clock was 2 h ahead");
        assert_eq!(epoch(60_000_000, NOW_MS), 60_000_000 + SKIPPED_EPOCHS);
        assert_eq!(epoch(3, 0), 3 + SKIPPED_EPOCHS);
        assert_eq!(epoch(3, i64::MAX), MAX_CLOCK_EPOCH);
    }

    #[test]
    fn a_rescue_runs_once_or_is_refused_but_is_never_skipped_for_an_empty_directory() {
        let (top, options) = (tempfile::tempdir().expect("a directory"), Options::default());
        let [old, waited, member] = ["old", "waited", "member"].map(|name| top.path().join(name));
        drop(Directory::open(&old, options.clone(), 1, true).expect("opened"));
        drop(Directory::open(&waited, options.clone(), 1, false).expect("opened"));
        let mut joined = Directory::open(&member, options.clone(), 1, false).expect("opened");
        let ensemble = Identity::new(2, true).ensemble;
        joined
            .persist_identity(Identity { ensemble, has_begun: true, ..joined.identity().clone() })
            .expect("written");
        drop(joined);
        for (from, to) in [(&old, &old), (&old, &member), (&waited, &top.path().join("new"))] {
            assert!(matches!(Directory::rescue(from, to, &options, 1), Err(OpenError::Rescue(_))), "{to:?}");
        }
        assert!(Directory::rescue(&old, &waited, &options, 1).expect("rescued"));
        assert!(!Directory::rescue(&old, &waited, &options, 1).expect("skipped"));
    }

    #[test]
    fn the_list_of_a_reconfiguration_is_cleared() {
        let stat = rescued(1, NOW_MS).tree.get(CONFIG).expect("it is permanent").stat();
        assert_eq!((stat.data_length, stat.version), (0, 0));
    }
}
