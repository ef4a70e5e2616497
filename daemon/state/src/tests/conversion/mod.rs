//! Conversions, from an old database that is in memory.

mod interrupted;

use std::cell::RefCell;
use std::sync::Arc;

use kvd_storage_engine::{FileSystem, Keyspace, OsFileSystem};
use quorumkv_protocol::history::ClusterSettings;
use tempfile::{TempDir, tempdir};

use super::golden::golden_log;
use super::restore::{chunks, databases};
use super::*;
use crate::conversion::{ConversionError, OldDatabase, convert_on, is_live, needs_conversion};
use crate::format::{CHANGES, DATA, META, PAST};
use crate::snapshot::{self, StoredRow, Table};
use crate::{OpenStateError, SnapshotSource};

/// The directory of a state in an earlier format, and a current state with the same entries.
struct Release {
    path: PathBuf,
    reference: State,
    /// By keyspace and key. Rows of the history stay when they are dead.
    rows: RefCell<BTreeMap<(usize, Bytes), Bytes>>,
    _dir: TempDir,
}

impl Release {
    fn new() -> Self {
        let dir = tempdir().expect("a directory");
        let (path, reference) = (dir.path().join("old"), open(&dir.path().join("reference")));
        fs::create_dir_all(path.join("state-1")).expect("create");
        fs::write(path.join("CURRENT"), "quorumkv state format 5\n1\n").expect("write");
        let release = Self { path, reference, rows: RefCell::default(), _dir: dir };
        [60, 100].into_iter().for_each(|last| release.apply_until(last));
        release
    }

    fn apply_until(&self, last: u64) {
        let mut entries = golden_log(last);
        entries.retain(|entry| entry.id.index > self.reference.applied().index);
        self.reference.apply(&entries).expect("apply");
        let mut rows = self.rows.borrow_mut();
        rows.retain(|(keyspace, _), _| matches!(Keyspace(*keyspace), PAST | CHANGES));
        for chunk in snapshot_of(&self.reference) {
            for StoredRow { table, key, value } in snapshot::decode(chunk, id_at(last)).expect("rows") {
                let keyspace = match table {
                    Table::Data(_) => DATA,
                    Table::Meta(_) => META,
                    Table::Past { .. } => PAST,
                    Table::Change(..) => CHANGES,
                };
                rows.insert((keyspace.0, key), value);
            }
        }
    }

    fn copy(&self) -> TempDir {
        let copied = tempdir().expect("a directory");
        copy(&self.path, copied.path());
        copied
    }

    /// Converts and opens a directory. With these options, a small state takes several commits and merges.
    fn convert_on(&self, files: Arc<dyn FileSystem>, dir: &Path) -> Result<State, ConversionError> {
        let options = options().with_file_bytes(2 << 10);
        convert_on(Arc::clone(&files), dir, options, |_| Ok(self))?;
        Ok(State::open_on(files, dir, options)?)
    }

    fn convert(&self, dir: &Path) -> State {
        self.convert_on(Arc::new(OsFileSystem), dir).expect("convert")
    }

    fn check(&self, state: &State) {
        assert_eq!(state.applied(), self.reference.applied());
        assert!(snapshot_of(state) == snapshot_of(&self.reference), "the snapshots differ");
        let derived = |state: &State| {
            let mut attached = Vec::new();
            let mut collect = |key| {
                attached.push(key);
                std::ops::ControlFlow::Continue(())
            };
            state.reader().attached(golden::LEASE, None, &mut collect).expect("read");
            (attached, state.leases(), state.access(), state.settings(), state.configuration())
        };
        assert_eq!(derived(state), derived(&self.reference));
        assert_eq!(state.find_damage().expect("it can be read"), None);
    }
}

impl OldDatabase for &Release {
    fn applied(&self) -> EntryId {
        self.reference.applied()
    }

    fn rows(
        &self,
        keyspace: Keyspace,
        after: Option<Vec<u8>>,
        settings: ClusterSettings,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), ConversionError>>, ConversionError> {
        let mut rows = self.rows.borrow().clone();
        rows.retain(|(number, key), _| {
            *number == keyspace.0
                && after.as_ref().is_none_or(|after| key[..] > after[..])
                && is_live(keyspace, key, settings).expect("a key")
        });
        Ok(rows.into_iter().map(|((_, key), value)| Ok((key, value))))
    }
}

fn snapshot_of(state: &State) -> Vec<Bytes> {
    chunks(&SnapshotSource::open(state).expect("a source"), 20_000)
        .into_iter()
        .map(|chunk| chunk.data)
        .collect()
}

#[test]
fn a_state_of_an_earlier_format_is_not_opened_before_it_is_converted() {
    let release = Release::new();
    let error = State::open(&release.path, options()).expect_err("it is not converted");
    assert!(matches!(error, OpenStateError::NeedsConversion { found: 5 }) && !error.is_damage(), "{error}");
    release.check(&release.convert(&release.path));
}

#[test]
fn dead_history_is_not_copied() {
    let release = Release::new();
    // First it is compacted, and then turned off.
    for last in [120, 180] {
        release.apply_until(last);
        let (dir, other) = (release.copy(), tempdir().expect("a directory"));
        let (state, restored) = (release.convert(dir.path()), open(other.path()));
        release.check(&state);
        history::restore(&release.reference, &restored);
        let size = |state: &State| {
            (state.store().usage().values, state.store().usage().plain_bytes, state.store().ledger())
        };
        assert_eq!(size(&state), size(&restored));
    }
}

#[test]
fn only_the_damage_mark_of_the_state_is_carried_over() {
    let release = Release::new();
    for (mark, is_marked) in [("state-1.damaged", true), ("state-2.damaged", false)] {
        let dir = release.copy();
        fs::write(dir.path().join(mark), "").expect("write");
        assert_eq!(release.convert(dir.path()).is_marked_damaged(), is_marked);
        assert_eq!(open(dir.path()).is_marked_damaged(), is_marked);
        assert_eq!(open(dir.path()).is_marked_differing().expect("readable"), is_marked);
    }
}
