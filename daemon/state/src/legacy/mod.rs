//! Converts a state of the formats 2 to 5, which is a fjall database (docs/design/store.md#conversion).
//!
//! Its rows are loaded into the next database, like those of a snapshot. The old one stays the state until `CURRENT`
//! changes, so the earlier release can still open it. The copy has checkpoints, and the next start continues after its
//! last rows.

mod error;
mod foreign_files;
pub(crate) mod journal;
pub(crate) mod source;
pub(crate) mod value_files;

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_storage_engine::{Direction, Keyspace};

pub use error::LegacyError;
use source::Source;

use crate::disk_space::DiskSpace;
use crate::error::OpenStateError;
use crate::format::{CHANGES, DATA, META, PAST};
use crate::load::Loader;
use crate::state_dir::{StateDir, disk_bytes};
use crate::store::Store;
use crate::{LOG_TARGET, Options};

/// The working space of merges.
const MARGIN_BYTES: u64 = 16 << 20;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Makes a converted copy of a database the state, and returns its number.
pub(crate) fn convert(
    state_dir: &StateDir,
    old: u64,
    options: Options,
    space: &DiskSpace,
) -> Result<u64, OpenStateError> {
    let new = old + 1;
    let size = |number| disk_bytes(state_dir.database(number).path()).unwrap_or(0);
    // The formats compress differently.
    let needed = size(old) / 8 * 9 + MARGIN_BYTES;
    if !space.has_verified(needed.saturating_sub(size(new)).max(MARGIN_BYTES)) {
        return Err(OpenStateError::NoSpaceToConvert { needed });
    }
    tracing::info!(target: LOG_TARGET, mib = size(old) >> 20, "converting the state of an earlier release");
    let started = Instant::now();
    if let Err(error) = prepare(state_dir, old, new, options) {
        if !error.is_out_of_space() {
            return Err(error);
        }
        // The estimate was too low, by an unknown amount.
        let needed = 2 * needed.max(size(new));
        state_dir.remove_all_but(Some(old))?;
        return Err(OpenStateError::NoSpaceToConvert { needed });
    }
    state_dir.switch_current().map_err(|source| state_dir.failed("", source))?;
    tracing::info!(target: LOG_TARGET, mib = size(new) >> 20, seconds = started.elapsed().as_secs(), "converted the state");
    Ok(new)
}

/// Does everything but the switch.
fn prepare(state_dir: &StateDir, old: u64, new: u64, options: Options) -> Result<(), OpenStateError> {
    let source = Source::open(state_dir.database(old).path())?;
    let store = match open_copy(state_dir, new, options)? {
        Some(store) if store.applied() == source.applied() => {
            tracing::info!(target: LOG_TARGET, "resuming an interrupted conversion");
            store
        }
        _ => {
            state_dir.remove_all_but(Some(old))?;
            Store::create(state_dir.database(new), options)?
        }
    };
    copy(&source, Loader::new(store, source.applied()))?;
    let failed = |source| state_dir.failed("", source);
    if state_dir.marked_damaged()?.contains(&old) {
        state_dir.mark_damaged(new).map_err(failed)?;
    }
    state_dir.prepare_current(new).map_err(failed)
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
        Err(error) if error.is_damage(state_dir.database(number).path()) => Ok(None),
        verified => verified.map(Some),
    }
}

fn copy(source: &Source, mut loader: Loader) -> Result<(), OpenStateError> {
    let mut reported = Instant::now();
    for keyspace in [META, DATA, PAST, CHANGES] {
        // The settings are among the first rows.
        for row in source.rows(keyspace, last_key(loader.store(), keyspace)?, loader.store().settings())? {
            if loader.add(row?)? {
                loader.store().database().checkpoint()?;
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
