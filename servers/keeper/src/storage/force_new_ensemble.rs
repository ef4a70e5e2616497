//! Gives a directory a new identity: in a successor, with an imported or restored tree, or without data.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, Epoch, LogIndex};

use super::directory::{DataDirectory, SINGLE, io_error};
use super::{Directory, Ensemble, Identity, Old, OpenError, Options};
use crate::core::ensemble::{Holdings, Lineage, Provenance, Situation};
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::txn::{Change, Txn};
use crate::wire::path::CONFIG;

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

/// The source of a tree with which an ensemble is to begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seed {
    /// ZooKeeper's files. The tree never replaces the data of an ensemble.
    Import,
    /// A backup. Servers with data from before the restore stop serving when they meet this one.
    Restore,
}

impl Directory {
    /// Whether the server of this directory has taken part in an ensemble. An unused seed does not count.
    ///
    /// # Errors
    /// The directory is in use, or cannot be read.
    pub fn has_begun(dir: &Path) -> Result<bool, OpenError> {
        Ok(dir.join("format").exists() && DataDirectory::open(dir, &super::Faults::default())?.has_begun()?)
    }

    /// Whether this directory holds a restored tree, with which its server has yet to begin.
    pub(crate) fn is_restored(dir: &Path) -> Result<bool, OpenError> {
        let provenance = Provenance::read(dir)?;
        Ok(provenance.is_candidate && provenance.lineage.begun_ms > 0)
    }

    /// Stores a tree in a directory that [has not begun](Self::has_begun), atomically. When the listed servers
    /// start, they form an ensemble with the tree of the highest rank.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn seed(
        dir: &Path,
        options: &Options,
        tree: Tree,
        rank: (u64, u64),
        source: Seed,
    ) -> Result<(), OpenError> {
        let directory = DataDirectory::open(dir, &options.faults)?;
        if directory.has_begun()? {
            let problem = std::io::Error::other("it has a server's data: choose an empty directory");
            return Err(io_error("fill", dir)(problem).into());
        }
        let identity = Identity::new(0, true);
        let begun_ms = if source == Seed::Restore { now_ms() } else { 0 };
        let lineage = Lineage { begun_ms, seed: Some(rank), ..Lineage::default() };
        let provenance = Provenance { lineage, is_candidate: true, ..Provenance::default() };
        directory.stage(options, &identity, &provenance, &first_state(&identity, tree), Old::Discard)?;
        Ok(directory.commit(&options.faults)?)
    }

    /// Makes the server of this directory the only member of a successor.
    pub(crate) fn shrink(
        dir: &Path,
        options: &Options,
        server: u8,
        situation: &Situation,
        holdings: &Holdings,
    ) -> Result<(), OpenError> {
        let directory = DataDirectory::open(dir, &options.faults)?;
        directory.stage_successor(options, server, situation, holdings, true)?;
        Ok(directory.commit(&options.faults)?)
    }

    /// Makes this directory that of a new server.
    pub(crate) fn reset(
        dir: &Path,
        options: &Options,
        server: u8,
        provenance: &Provenance,
        old: Old,
    ) -> Result<(), OpenError> {
        let directory = DataDirectory::open(dir, &options.faults)?;
        let (identity, state) = (Identity::new(server, false), State::first(Configuration::UNKNOWN));
        directory.stage(options, &identity, provenance, &state, old)?;
        Ok(directory.commit(&options.faults)?)
    }
}

impl DataDirectory {
    /// Prepares a successor with a survivor's data, and returns the identity of its only member.
    pub(super) fn stage_successor(
        &self,
        options: &Options,
        server: u8,
        situation: &Situation,
        holdings: &Holdings,
        is_shrunk: bool,
    ) -> Result<Identity, OpenError> {
        let (identity, time_ms) = (Identity::new(server, true), now_ms());
        let mut state = first_state(&identity, holdings.state().tree.clone());
        open_rescued_epoch(&mut state, time_ms);
        let provenance = situation.successor(holdings, is_shrunk, time_ms);
        self.stage(
            options,
            &identity,
            &provenance,
            &state,
            if is_shrunk { Old::Keep } else { Old::Discard },
        )?;
        Ok(identity)
    }

    fn has_begun(&self) -> Result<bool, OpenError> {
        let is_member = self.identity()?.is_some_and(|identity| identity.has_begun);
        Ok(self.version == SINGLE || (is_member && !Provenance::read(self.path())?.is_candidate))
    }
}

/// The state with which a standalone server begins. It counts as one entry, so that it gets a snapshot.
fn first_state(identity: &Identity, tree: Tree) -> State {
    let members = identity.ensemble.as_ref().map_or(Configuration::UNKNOWN, Ensemble::configuration);
    State { tree, applied: EntryId::new(Epoch::new(1, identity.node), LogIndex::new(1)), members }
}

fn now_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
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
        crate::storage::tests::open(&old).storage.close();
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
