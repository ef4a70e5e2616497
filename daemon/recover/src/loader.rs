//! Fills the state of a new cluster with keys that keep their versions, whatever their source.

use bytes::Bytes;
use kvd_state::{Record, Staging, State};
use quorumkv_protocol::access::Row;
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{EntryId, Epoch, NodeId, Version, WriteId};

use crate::RecoverError;
use crate::new::Inheritance;
use crate::progress::Progress;

/// The epoch of all loaded keys. It has no leader, and precedes the first epoch of the new cluster.
pub const EPOCH: Epoch = Epoch::new(1, NodeId::new(0));

/// A batch is written at this many bytes of keys and values, or at [`BATCH_KEYS`].
const BATCH_BYTES: usize = 4 << 20;

/// The maximum number of keys in a batch.
const BATCH_KEYS: usize = 8192;

/// A state that is being filled. Nothing remains if this is dropped before it is [installed](Self::install).
pub struct Loader {
    staging: Staging,
    batch: Vec<(Bytes, Record)>,
    batch_bytes: usize,
    /// The keys and the bytes that were written.
    written: (usize, usize),
    progress: Progress,
}

impl Loader {
    /// Begins to replace the content of a state by that of a cluster at this version.
    pub fn begin(state: &State, version: Version) -> Result<Self, RecoverError> {
        Ok(Self {
            staging: Staging::begin(state, EntryId::new(EPOCH, version.lowest_index()))
                .map_err(RecoverError::make)?,
            batch: Vec::new(),
            batch_bytes: 0,
            written: (0, 0),
            progress: Progress::anywhere(),
        })
    }

    /// Adds all users and roles. Their versions must not exceed that of the state.
    pub fn add_access(&mut self, rows: Vec<Row>) -> Result<(), RecoverError> {
        self.staging.load_access(rows).map_err(RecoverError::make)
    }

    /// Adds a key that was not added before. It must be within the limits, and its lease must be inherited.
    pub fn add_key(&mut self, item: KeyValue) -> Result<(), RecoverError> {
        let meta = KeyMeta::of(&item);
        self.batch_bytes += item.key.len() + item.value.len();
        self.batch
            .push((item.key, Record::new(WriteId::new(EPOCH, item.version), item.value).with_meta(meta)));
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_KEYS { self.write() } else { Ok(()) }
    }

    /// Makes the keys the content of the state.
    pub fn install(mut self) -> Result<(), RecoverError> {
        self.write()?;
        self.staging.install_loaded().map_err(RecoverError::make)
    }

    fn write(&mut self) -> Result<(), RecoverError> {
        let (keys, bytes) = &mut self.written;
        *keys += self.batch.len();
        *bytes += std::mem::take(&mut self.batch_bytes);
        self.staging.load(std::mem::take(&mut self.batch)).map_err(RecoverError::make)?;
        self.progress.report(format_args!("restored {keys} keys, {} MiB", *bytes >> 20));
        Ok(())
    }
}

/// The data that a cluster inherits besides its loaded keys.
pub fn inheritance(history: Option<Retention>, skipped_to: Version, leases: Vec<Lease>) -> Inheritance {
    let settings =
        Some(ClusterSettings { protocol: VERSIONS.highest, history, ..ClusterSettings::default() });
    Inheritance {
        epoch: EPOCH.counter(),
        skipped_to,
        history_from: None,
        settings,
        leases,
        access: Vec::new(),
    }
}
