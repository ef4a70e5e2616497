//! Fills the state of a new cluster from the best survivor of the old one.

use kvd_state::{SnapshotSource, Staging, State};
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::{Lease, LeasePhase};

use crate::RecoverError;
use crate::new::Inheritance;
use crate::progress::Progress;
use crate::salvage::Salvage;
use crate::survivor::Survivor;

/// The bytes of the state to copy at once.
const CHUNK_BYTES: usize = 4 << 20;

/// The entries to apply at once.
const BATCH: usize = 1024;

/// Copies the state of `best`, and applies the rest of its log.
pub(crate) fn fill(
    state: &State,
    best: &Survivor,
    survivors: &[Survivor],
    salvage: Option<&Salvage>,
    skipped_to: Version,
) -> Result<Inheritance, RecoverError> {
    salvage
        .map_or_else(|| copy(state, best), |salvage| salvage.copy(best, state))
        .map_err(RecoverError::make)?;
    best.unapplied.chunks(BATCH).try_for_each(|entries| state.apply(entries)).map_err(RecoverError::make)?;
    // The renewal after a checkpoint may be among the lost entries, so each lease gets its full TTL again.
    let is_checkpointed = |lease: &Lease| matches!(lease.phase, LeasePhase::Checkpointed { .. });
    let leases = state.leases().into_iter().filter(is_checkpointed);
    Ok(Inheritance {
        epoch: survivors.iter().map(|survivor| survivor.promise.counter()).max().unwrap_or(0),
        skipped_to,
        history_from: None,
        settings: Some(state.settings()).filter(|settings| *settings != ClusterSettings::default()),
        leases: leases.map(|lease| Lease { phase: LeasePhase::Fresh, ..lease }).collect(),
        access: Vec::new(),
    })
}

fn copy(state: &State, best: &Survivor) -> Result<(), Box<dyn std::error::Error>> {
    let source = SnapshotSource::open(&best.state)?;
    let mut staging = Staging::begin(state, source.identity())?;
    let (mut copied, total, mut progress) = (0, best.state.disk_bytes()?, Progress::on_terminal());
    while let Some(position) = staging.position() {
        let chunk = source.chunk(&position.cursor, CHUNK_BYTES)?;
        staging.write(&chunk)?;
        copied += chunk.data.len() as u64;
        progress.report(format_args!("copied {} MiB of about {} MiB", copied >> 20, total.max(copied) >> 20));
    }
    Ok(staging.install()?)
}
