//! Writes the directory of a state as the earlier releases did.

use bytes::Buf;
use fjall::{CompressionType, Database, KeyspaceCreateOptions, PersistMode};
use kvd_state::SnapshotSource;
use quorumkv_protocol::Version;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::Entry;
use tempfile::TempDir;

use super::log::{LARGE, LEASE, log, request_at};
use super::*;

/// A state of an earlier format, and a current one with the same entries.
pub(super) struct Release {
    pub(super) path: PathBuf,
    pub(super) reference: State,
    format: u32,
    _dir: TempDir,
}

impl Release {
    /// Has the entries up to 60 in tables, and those up to 100 in the journal.
    pub(super) fn new(format: u32) -> Self {
        let release = Self::empty(format);
        release.apply_until(60);
        release.flush();
        release.apply_until(100);
        release
    }

    pub(super) fn empty(format: u32) -> Self {
        let dir = tempdir().expect("a directory");
        let release = Self {
            path: dir.path().join("old"),
            reference: open(&dir.path().join("reference")),
            format,
            _dir: dir,
        };
        let first =
            Configuration::first(vec![Member { node: id_at(1).epoch.node(), address: "n9:1".to_owned() }]);
        release.reference.begin_with(&first).expect("begin");
        release.apply_until(0);
        fs::write(release.path.join("CURRENT"), format!("quorumkv state format {format}\n1\n"))
            .expect("write");
        release
    }

    /// The entries that a state lacks up to a version.
    pub(super) fn missing(&self, state: &State, last: u64) -> Vec<Entry> {
        log(self.format, last).into_iter().filter(|entry| entry.id.index > state.applied().index).collect()
    }

    /// Applies entries in one batch. Rows of the history stay when they are dead.
    pub(super) fn apply_until(&self, last: u64) {
        self.reference.apply(&self.missing(&self.reference, last)).expect("apply");
        let database = self.database();
        let mut rows = BTreeMap::new();
        for name in ["data", "meta"] {
            rows.extend(
                keyspace(&database, name).iter().map(|row| ((name, row.key().expect("read").to_vec()), None)),
            );
        }
        let mut insert = |name, key: &[u8], value| rows.insert((name, key.to_vec()), Some(value));
        let id = id_at(last);
        insert(
            "meta",
            b"a",
            [id.epoch.counter(), id.epoch.node().get(), last].map(u64::to_be_bytes).concat(),
        );
        if self.format >= 4 {
            // The size of the history, which a conversion computes again.
            insert("meta", b"L", [1, last, 1 << 20].map(u64::to_be_bytes).concat());
        }
        let (mut file, mut snapshot) = (Vec::new(), snapshot_of(&self.reference));
        while snapshot.has_remaining() {
            let name = ["data", "meta", "past", "changes"][usize::from(snapshot.get_u8())];
            let (key_length, row_length) = (snapshot.get_u16(), snapshot.get_u32());
            let key = snapshot.split_to(key_length.into());
            let mut row = snapshot.split_to(row_length as usize).to_vec();
            if self.format >= 3 && row.len() > LARGE {
                let value = row.split_off(row.len() - LARGE);
                let place = [last, file.len() as u64].map(u64::to_be_bytes).concat();
                insert("places", &place, key.to_vec());
                row[0] |= 0x80;
                row.extend([place, append(&mut file, &value)].concat());
            }
            insert(name, &key, row);
        }
        if !file.is_empty() {
            fs::create_dir_all(self.path.join("state-1/values")).expect("create");
            fs::write(self.path.join(format!("state-1/values/{last}")), file).expect("write");
        }
        let mut batch = database.batch().durability(Some(PersistMode::Buffer));
        for ((name, key), row) in rows {
            match row {
                Some(row) => batch.insert(&keyspace(&database, name), key, row),
                None => batch.remove(&keyspace(&database, name), key),
            }
        }
        batch.commit().expect("commit");
    }

    /// Writes all rows into tables. The journal keeps them too.
    pub(super) fn flush(&self) {
        let database = self.database();
        for name in database.list_keyspace_names() {
            keyspace(&database, &name).rotate_memtable_and_wait().expect("flush");
        }
    }

    pub(super) fn copy(&self) -> TempDir {
        let copied = tempdir().expect("a directory");
        copy(&self.path, copied.path());
        copied
    }

    /// Compares a state with the reference: its snapshot, and what is derived from that.
    pub(super) fn check(&self, state: &State) {
        assert_eq!(state.applied(), self.reference.applied());
        assert!(snapshot_of(state) == snapshot_of(&self.reference), "the snapshots differ");
        let derived = |state: &State| {
            let mut attached = Vec::new();
            let mut collect = |key| {
                attached.push(key);
                std::ops::ControlFlow::Continue(())
            };
            state.reader().attached(LEASE, None, &mut collect).expect("read");
            let results =
                Vec::from_iter((1..200).map(|version| state.lookup(request_at(version), Version::ZERO)));
            (attached, results, state.leases(), state.access(), state.settings(), state.configuration())
        };
        assert_eq!(derived(state), derived(&self.reference));
        assert!(state.history_bytes().abs_diff(self.reference.history_bytes()) < 1024, "more than a bucket");
        assert_eq!(state.find_damage().expect("it can be read"), None);
    }

    pub(super) fn database(&self) -> Database {
        Database::builder(self.path.join("state-1"))
            .worker_threads(1)
            .journal_compression(CompressionType::None)
            .open()
            .expect("open")
    }
}

fn keyspace(database: &Database, name: &str) -> fjall::Keyspace {
    database.keyspace(name, KeyspaceCreateOptions::default).expect("a keyspace")
}

fn snapshot_of(state: &State) -> bytes::Bytes {
    SnapshotSource::open(state).expect("a source").chunk(b"", usize::MAX).expect("a chunk").data
}

/// Adds a value to a file, and returns the lengths and the checksum for its pointer.
fn append(file: &mut Vec<u8>, value: &[u8]) -> Vec<u8> {
    let compressed = lz4_flex::block::compress(value);
    let stored = if compressed.len() < value.len() { &compressed } else { value };
    file.extend(stored);
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("it is short");
    [length(stored), length(value), crc32c::crc32c(stored)].map(u32::to_be_bytes).concat()
}
