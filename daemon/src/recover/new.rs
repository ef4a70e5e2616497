//! Makes the directory of the new cluster's first node.

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorumkv_protocol::entry::Reconfiguration;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::{Body, Entry};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId};
use quorumkv_wal as wal;

use super::RecoverError;
use super::survivor::Survivor;
use crate::coordination::HostPort;
use crate::data_dir::{DataDir, Membership};
use crate::state::{Options, SnapshotSource, Staging, State};
use crate::storage::{mark, wal_epoch};

/// The bytes of the state to copy at once, and the entries to apply at once.
const CHUNK_BYTES: usize = 4 << 20;
const BATCH: usize = 1024;

/// A new cluster of one node.
#[derive(Debug)]
pub(super) struct NewCluster {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    /// The address of the node.
    pub(super) address: String,
    /// The entry that makes the node the only member.
    pub(super) opening: EntryId,
}

impl NewCluster {
    /// Creates the directory `to` from the best survivor: its state, with its whole log applied, and one more
    /// entry.
    pub(super) fn make(
        best: &Survivor,
        survivors: &[Survivor],
        address: &HostPort,
        to: &Path,
    ) -> Result<Self, RecoverError> {
        let failed = |error: &dyn std::fmt::Display| RecoverError::Make(error.to_string());
        let mut data_dir = DataDir::open(to)?;
        let node = data_dir.identity().node;
        let highest = survivors.iter().map(|survivor| survivor.promise.counter()).max().unwrap_or(0);
        let opening = EntryId::new(Epoch::new(highest + 1, node), best.last.version.next());
        let member = Member { node, address: address.to_string() };
        let configuration = Configuration { id: opening, ..Configuration::first(vec![member]) };
        fill_state(best, &data_dir, opening, &configuration).map_err(|error| failed(&error))?;
        write_log(&data_dir, opening).map_err(|error| failed(&error))?;
        let cluster = ClusterId::new(rand::random());
        data_dir.join(Membership { cluster, configuration })?;
        Ok(Self { cluster, node, address: address.to_string(), opening })
    }
}

/// Copies the state, applies the entries after it, and makes the node of `configuration` the only member.
fn fill_state(
    best: &Survivor,
    data_dir: &DataDir,
    opening: EntryId,
    configuration: &Configuration,
) -> Result<(), Box<dyn std::error::Error>> {
    let state = State::open(&data_dir.state(), Options::default())?;
    let source = SnapshotSource::open(&best.state)?;
    let mut staging = Staging::begin(&state, source.identity())?;
    let total = best.state.disk_bytes()?;
    let mut progress = Progress::new();
    while let Some(position) = staging.position() {
        let chunk = source.chunk(&position.cursor, CHUNK_BYTES)?;
        progress.copied(chunk.data.len() as u64, total);
        staging.write(&chunk)?;
    }
    staging.install()?;
    for entries in best.unapplied.chunks(BATCH) {
        state.apply(entries)?;
    }
    let change = Reconfiguration { asked: None, configuration: configuration.clone() };
    state.apply(&[Entry { id: opening, body: Body::Configure(Box::new(change)).into() }])?;
    state.persist()?;
    Ok(())
}

/// Reports the progress to the user, once a second.
struct Progress {
    copied: u64,
    told: Instant,
}

impl Progress {
    fn new() -> Self {
        Self { copied: 0, told: Instant::now() }
    }

    fn copied(&mut self, bytes: u64, total: u64) {
        self.copied += bytes;
        if self.told.elapsed() >= Duration::from_secs(1) && std::io::stderr().is_terminal() {
            self.told = Instant::now();
            // Stderr may be closed.
            let _ = writeln!(
                std::io::stderr(),
                "kvd: copied {} MiB of about {} MiB",
                self.copied >> 20,
                total.max(self.copied) >> 20
            );
        }
    }
}

/// Makes a log that continues the state.
fn write_log(data_dir: &DataDir, opening: EntryId) -> Result<(), Box<dyn std::error::Error>> {
    let (log, _) = wal::Log::open(data_dir.log(), wal::Options::default(), 0)?;
    let failed = Arc::new(AtomicBool::new(false));
    let note = Arc::clone(&failed);
    let mut writer = log.spawn(|_| {}, move |_| note.store(true, Ordering::Relaxed))?;
    let records = vec![
        wal::Record::Promise { epoch: wal_epoch(opening.epoch) },
        wal::Record::Base { mark: mark(opening) },
    ];
    let submitted = writer.submit(wal::Batch { records, ticket: () });
    writer.close();
    match submitted {
        Ok(()) if !failed.load(Ordering::Relaxed) => Ok(()),
        Ok(()) => Err("the log cannot be written".into()),
        Err(error) => Err(error.to_string().into()),
    }
}
