//! Replaces a database of an earlier format with a copy in the present one (docs/design/store.md#conversion).
//!
//! The crate `kvd-old-formats` reads the old database. Its rows are loaded into the next database, like those of a
//! snapshot. The old one stays the state until `CURRENT` changes, so the earlier release can still open it. The copy has
//! checkpoints, and the next start continues after its last rows.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_storage_engine::{Direction, FileSystem, Keyspace, OsFileSystem};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::history::ClusterSettings;

use crate::error::{ApplyError, Cause, OpenStateError};
use crate::format::{self, ChangeId, OLDEST_NATIVE_VERSION};
pub use crate::format::{CHANGES, DATA, META, Malformed, PAST, decode_id};
use crate::load::Loader;
use crate::snapshot::StoredRow;
pub use crate::state_dir::needs_conversion;
use crate::state_dir::{StateDir, disk_bytes};
use crate::store::Store;
use crate::{LOG_TARGET, Options, disk_space_of};

/// The working space of merges.
const MARGIN_BYTES: u64 = 16 << 20;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A database of an earlier format.
pub trait OldDatabase {
    /// The last applied entry.
    fn applied(&self) -> EntryId;

    /// The keys and values of a keyspace after a key, in their order, as a [snapshot](crate::SnapshotSource) has them.
    /// Rows that are not [live](is_live) under these settings are left out.
    ///
    /// # Errors
    /// The database cannot be read.
    fn rows(
        &self,
        keyspace: Keyspace,
        after: Option<Vec<u8>>,
        settings: ClusterSettings,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), ConversionError>>, ConversionError>;
}

/// Why a state was not converted.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// The directory or the copy cannot be used, or a row is malformed.
    #[error(transparent)]
    State(#[from] OpenStateError),
    /// The old database cannot be read.
    #[error("cannot read the database of the earlier release: {source}")]
    OldDatabase {
        /// The reason.
        source: Box<dyn std::error::Error + Send + Sync>,
        /// The meaning of the reason for the state.
        cause: Cause,
    },
    /// The state is unchanged, because the disk has no space for the copy.
    #[error(
        "converting the state of an earlier release needs about {mib} MiB of free space, and nothing was changed. \
         Free or add space and start again, or run the earlier release meanwhile",
        mib = needed.div_ceil(1 << 20)
    )]
    NoSpace {
        /// The estimated size of the copy in bytes.
        needed: u64,
    },
}

impl ConversionError {
    /// Whether a write has failed for lack of space.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::State(error) => error.is_out_of_space(),
            Self::OldDatabase { cause, .. } => *cause == Cause::NoSpace,
            Self::NoSpace { .. } => false,
        }
    }

    /// See [`OpenStateError::is_damage`].
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::State(error) => error.is_damage(),
            Self::OldDatabase { cause, .. } => *cause == Cause::Damage,
            Self::NoSpace { .. } => false,
        }
    }
}

impl From<Malformed> for ConversionError {
    fn from(error: Malformed) -> Self {
        Self::State(error.into())
    }
}

impl From<ApplyError> for ConversionError {
    fn from(error: ApplyError) -> Self {
        Self::State(error.into())
    }
}

/// Converts the state in `dir` if it needs that. `open` gets the path of the old database.
///
/// # Errors
/// See [`ConversionError`].
pub fn convert<D: OldDatabase>(
    dir: &Path,
    options: Options,
    open: impl FnOnce(&Path) -> Result<D, ConversionError>,
) -> Result<(), ConversionError> {
    convert_on(Arc::new(OsFileSystem), dir, options, open)
}

/// Whether a row is not a part of the history that these settings have discarded.
///
/// # Errors
/// The key is malformed.
pub fn is_live(keyspace: Keyspace, key: &[u8], settings: ClusterSettings) -> Result<bool, Malformed> {
    let changed = match keyspace {
        PAST => format::decode_past_key(key)?.1,
        CHANGES => ChangeId::decode(key)?.version,
        _ => return Ok(true),
    };
    Ok(settings.history.is_some() && changed >= settings.compacted)
}

pub(crate) fn convert_on<D: OldDatabase>(
    files: Arc<dyn FileSystem>,
    dir: &Path,
    options: Options,
    open: impl FnOnce(&Path) -> Result<D, ConversionError>,
) -> Result<(), ConversionError> {
    if !needs_conversion(dir) {
        return Ok(());
    }
    let state_dir = &StateDir::open(files, dir)?;
    // Another process may have converted the state before this one got the lock.
    let Some((..OLDEST_NATIVE_VERSION, old)) = state_dir.current()? else { return Ok(()) };
    let space = disk_space_of(dir, options);
    let new = old + 1;
    let size = |number| disk_bytes(state_dir.database(number).path()).unwrap_or(0);
    // The formats compress differently.
    let needed = size(old) / 8 * 9 + MARGIN_BYTES;
    if !space.has_verified(needed.saturating_sub(size(new)).max(MARGIN_BYTES)) {
        return Err(ConversionError::NoSpace { needed });
    }
    tracing::info!(target: LOG_TARGET, mib = size(old) >> 20, "converting the state of an earlier release");
    let started = Instant::now();
    let source = open(state_dir.database(old).path());
    if let Err(error) = source.and_then(|source| prepare(state_dir, &source, old, options)) {
        if !error.is_out_of_space() {
            return Err(error);
        }
        // The estimate was too low, by an unknown amount.
        let needed = 2 * needed.max(size(new));
        state_dir.remove_all_but(Some(old))?;
        return Err(ConversionError::NoSpace { needed });
    }
    state_dir.switch_current().map_err(|source| state_dir.failed("", source))?;
    tracing::info!(target: LOG_TARGET, mib = size(new) >> 20, seconds = started.elapsed().as_secs(), "converted the state");
    Ok(())
}

/// Does everything but the switch.
fn prepare(
    state_dir: &StateDir,
    source: &impl OldDatabase,
    old: u64,
    options: Options,
) -> Result<(), ConversionError> {
    let new = old + 1;
    let store = match open_copy(state_dir, new, options)? {
        Some(store) if store.applied() == source.applied() => {
            tracing::info!(target: LOG_TARGET, "resuming an interrupted conversion");
            store
        }
        _ => {
            state_dir.remove_all_but(Some(old))?;
            Store::create(state_dir.database(new), options).map_err(OpenStateError::from)?
        }
    };
    copy(source, Loader::new(store, source.applied()))?;
    let failed = |source| state_dir.failed("", source);
    if state_dir.marked_damaged()?.contains(&old) {
        // The marks of earlier releases name no cause.
        state_dir.mark_differing(new).map_err(failed)?;
    }
    Ok(state_dir.prepare_current(new).map_err(failed)?)
}

/// What an interrupted conversion has left, if all of it is intact.
fn open_copy(state_dir: &StateDir, number: u64, options: Options) -> Result<Option<Store>, OpenStateError> {
    let verified = Store::open(state_dir.database(number), options).and_then(|store| {
        let snapshot = store.database().snapshot();
        let mut tables = snapshot.table_numbers();
        while snapshot.verify_next(&mut tables)?.is_some() {}
        Ok(store)
    });
    match verified {
        Err(error) if error.is_damage() => Ok(None),
        verified => verified.map(Some),
    }
}

fn copy(source: &impl OldDatabase, mut loader: Loader) -> Result<(), ConversionError> {
    let mut reported = Instant::now();
    for keyspace in [META, DATA, PAST, CHANGES] {
        // The settings are among the first rows.
        for row in source.rows(keyspace, last_key(loader.store(), keyspace)?, loader.store().settings())? {
            let (key, value) = row?;
            if loader.add(StoredRow::decode(keyspace, key, value, source.applied())?)? {
                loader.store().database().checkpoint().map_err(OpenStateError::from)?;
                if reported.elapsed() >= REPORT_INTERVAL {
                    reported = Instant::now();
                    let written_mib = loader.store().usage().stored_bytes >> 20;
                    tracing::info!(target: LOG_TARGET, written_mib, "still converting the state");
                }
            }
        }
    }
    Ok(loader.seal()?)
}

fn last_key(store: &Store, keyspace: Keyspace) -> Result<Option<Vec<u8>>, OpenStateError> {
    let snapshot = store.database().snapshot();
    let mut rows = snapshot.scan(keyspace, (Bytes::new(), None), Direction::Descending);
    Ok(rows.next_row()?.map(|(key, _)| key.to_vec()))
}
