//! The harness of the storage tests.

mod directory;
mod disk;
mod recovery;
mod replacement;
mod transfer;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

use bytes::Bytes;
use quorumkv_wal as wal;
use tempfile::TempDir;

use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};
use quorumkv_replica::{LogRecord, PersistId};

use super::recover::entry_at;
use super::{Directory, DirectoryError, Faults, OpenError, Opened, Options, Storage, snapshot};
use crate::core::state::State;
use crate::core::txn::{Change, LoggedTxn, Txn, ZnodeOwner};
use crate::wire::Acl;

/// Storage with a state to which everything durable is applied, as in a standalone server.
pub(super) struct Server {
    pub(super) storage: Storage,
    pub(super) state: State,
    durable: Receiver<PersistId>,
    failures: Receiver<String>,
}

/// Small files, and snapshots only when a test asks for them.
pub(super) fn small() -> Options {
    Options {
        snapshot_txns: u64::MAX,
        snapshot_bytes: u64::MAX,
        segment_bytes: 16 << 10,
        min_free_bytes: 0,
        faults: Faults::default(),
    }
}

pub(super) fn open_with(dir: &Path, options: Options) -> Result<Server, OpenError> {
    let (to_durable, durable) = sync_channel(1024);
    let (to_failures, failures) = sync_channel(1024);
    // The receiver may be gone.
    let on_durable = move |last: Option<PersistId>, _| {
        let _ = last.map(|last| to_durable.send(last));
    };
    let on_failure = Arc::new(move |reason: &str| {
        let _ = to_failures.send(reason.to_owned());
    });
    let directory = Directory::open(dir, options, 0, true)?;
    let (storage, opened) = Storage::open(directory, Arc::default(), on_durable, on_failure)?;
    let Opened { state, recovered } = opened;
    assert!(recovered.unapplied.is_empty(), "a single server has committed all of its log");
    Ok(Server { storage, state, durable, failures })
}

pub(super) fn open(dir: &Path) -> Server {
    open_with(dir, small()).expect("opened")
}

pub(super) fn refused(dir: &Path) -> OpenError {
    match open_with(dir, small()) {
        Ok(_) => panic!("it was opened"),
        Err(error) => error,
    }
}

fn create(zxid: i64) -> Arc<Txn> {
    Arc::new(Txn {
        zxid,
        session: 7,
        time_ms: 1_000 + zxid,
        change: Change::Create {
            path: format!("/node-{zxid}").into(),
            data: Some(Bytes::from(vec![b'x'; 200])),
            acl: Acl::open().into(),
            owner: ZnodeOwner::Nobody,
            parent_creations: i32::try_from(zxid).expect("few"),
        },
    })
}

/// The entry of a transaction, whose version is the zxid.
fn entry(txn: &Txn) -> Entry<LoggedTxn> {
    let version = LogIndex::new(txn.zxid.unsigned_abs());
    let id = EntryId::new(Epoch::new(1, NodeId::new(9)), version);
    Entry { id, body: Body::Write(LoggedTxn { txn: txn.clone(), origin: None }).into() }
}

impl Server {
    pub(super) fn append(&mut self, txns: &[Arc<Txn>]) {
        let records: Vec<_> = txns.iter().map(|txn| LogRecord::Entry(Arc::new(entry(txn)))).collect();
        let last = txns.last().map(|txn| PersistId(txn.zxid.unsigned_abs()));
        self.storage.submit(&records, last, Vec::new());
    }

    pub(super) fn first(&self) -> u64 {
        self.storage.reader().first_index()
    }

    /// Creates znodes up to this zxid and waits until they are durable.
    pub(super) fn write_to(&mut self, zxid: i64) {
        self.log((self.state.tree.last_zxid() + 1..=zxid).map(create).collect());
    }

    pub(super) fn log(&mut self, txns: Vec<Arc<Txn>>) {
        let last = txns.last().expect("there are some").zxid;
        for batch in txns.chunks(7) {
            self.append(batch);
        }
        while self.durable.recv().expect("the log runs").0 < last.unsigned_abs() {}
        for txn in txns {
            self.state.tree.apply(&txn);
            self.state.applied = entry(&txn).id;
        }
    }

    /// Takes a snapshot, if possible, and trims.
    pub(super) fn try_snapshot(&mut self) {
        self.storage.snapshots.logged(1 << 40);
        let eager = Options { snapshot_txns: 1, ..self.storage.options.clone() };
        self.storage.snapshots.maybe_begin(&self.state, &eager, None);
        if let Some(trim_version) = self.storage.snapshots.wait() {
            self.storage.log.trim(entry_at(trim_version), None, None);
        }
    }

    /// Takes a snapshot, and trims.
    pub(super) fn snapshot(&mut self) {
        self.try_snapshot();
        assert_eq!(
            self.storage.snapshots.retained().last().map(|meta| meta.applied),
            Some(self.state.applied)
        );
    }

    pub(super) fn assert_holds(&self, zxid: i64) {
        assert_eq!(self.state.tree.last_zxid(), zxid);
        for created in 1..=zxid {
            assert!(self.state.tree.get(&format!("/node-{created}")).is_some(), "znode {created} is lost");
        }
        assert!(
            self.state.tree.get(&format!("/node-{}", zxid + 1)).is_none(),
            "there is more than was written"
        );
    }
}

pub(super) fn snapshots(dir: &TempDir) -> Vec<String> {
    let files = fs::read_dir(dir.path().join("snapshots")).expect("listed");
    let mut names: Vec<_> =
        files.map(|file| file.expect("a file").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

pub(super) fn snapshot_file(dir: &TempDir, zxid: i64) -> PathBuf {
    snapshot::path(&dir.path().join("snapshots"), zxid.unsigned_abs())
}

pub(super) fn flip_byte(path: &Path, at: usize) {
    let mut bytes = fs::read(path).expect("read");
    bytes[at] ^= 0x20;
    fs::write(path, bytes).expect("written");
}
