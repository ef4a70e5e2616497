//! Opens a node's data on disk, or sets it aside if a part of it is lost.

use std::cell::Cell;
use std::sync::Arc;

use kvd_data_dir::DataDir;
use kvd_old_formats::{ConversionError, needs_conversion};
use kvd_state::{Options, State};
use quorumkv_links::Routes;
use quorumkv_links::log::Synced;
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::DamagedPart;
use quorumkv_replica::{PersistId, Recovered};
use quorumkv_wal as wal;
use thiserror::Error;
use tokio::sync::mpsc;

use super::error::RunError;
use crate::apply::{LogOptions, LogWriter, OpenLogError, open_state};
use crate::config::Config;
use crate::fatal::die;
use crate::metrics::Metrics;
use crate::shared::Done;

/// A node's data on disk.
pub(super) struct Opened {
    pub(super) data_dir: DataDir,
    pub(super) state: State,
    pub(super) log: LogWriter,
    pub(super) recovered: Recovered,
    /// The part that was lost, and why, if the data was set aside.
    pub(super) lost: Option<(DamagedPart, String)>,
}

/// Opens this node's data on disk.
///
/// If a part of it is lost, the node may have made promises that it no longer knows. So it must not keep its
/// identity: all data is set aside, and it starts over, to be restored by the others
/// (docs/design/recovery.md#amnesia). The same happens if the data is known to be `outdated`.
pub(super) fn open(
    data_dir: DataDir,
    outdated: Option<String>,
    config: &Config,
    routes: &Arc<Routes>,
    metrics: &Arc<Metrics>,
    done: &mpsc::UnboundedSender<Done>,
) -> Result<Opened, RunError> {
    let first =
        data_dir.identity().membership.as_ref().map(|membership| membership.configuration.voters.len());
    // How many voters there are, as far as it is known. The state knows it better than the membership with
    // which the node began.
    let voters = Cell::new(first);
    let state_options = Options::with_cache(config.cache_bytes).with_file_bytes(config.state_file_bytes);
    let open = |data_dir: &DataDir| {
        let state = open_state(&data_dir.state(), &data_dir.log(), state_options)?;
        if !state.configuration().voters.is_empty() {
            voters.set(Some(state.configuration().voters.len()));
        }
        // A sole voter applies only what is durable in its own log, so its state proves how long that must be.
        let is_sole_voter = state.configuration().is_quorum(|voter| voter == data_dir.identity().node);
        let options = LogOptions {
            must_exist: data_dir.identity().membership.is_some(),
            files: wal::Options {
                segment_bytes: config.log_segment_bytes,
                wait_for_space: true,
                ..wal::Options::default()
            },
            retain_bytes: config.log_retain_bytes,
            known_durable: if is_sole_voter { state.applied().index.get() } else { 0 },
        };
        let (routes, metrics, done) = (Arc::clone(routes), Arc::clone(metrics), done.clone());
        let done = mutant!(SyncToldLate => super::wrong::delay(done), else done);
        let on_durable = move |last: Option<PersistId>, Synced { records, bytes, took }| {
            if records > 0 {
                metrics.log_synced(records, bytes, took);
            }
            if let Some(last) = last {
                // The owner stops only when the process is about to exit.
                let _ = done.send(Done::Persisted(last));
            }
        };
        let on_failure = Arc::new(|reason: &str| die(reason));
        let (log, recovered) =
            LogWriter::open(&data_dir.log(), options, state.applied(), routes, on_durable, on_failure)?;
        let recovered = Recovered { damaged: state.is_marked_damaged(), ..recovered };
        Ok::<_, OpenError>((state, log, recovered))
    };
    if let Some(reason) = outdated {
        let (data_dir, aside) = data_dir.set_aside()?;
        tracing::warn!(kept = %aside.display(), "starting with a new identity, to be restored from the other nodes");
        let (state, log, recovered) = open(&data_dir)?;
        let lost = Some((DamagedPart::Log, format!("{reason}; it is kept in {}", aside.display())));
        return Ok(Opened { data_dir, state, log, recovered, lost });
    }
    let (data_dir, (state, log, recovered), lost) = match open(&data_dir) {
        Ok(opened) => (data_dir, opened, None),
        Err(error) if error.is_loss() && voters.get().is_some_and(|voters| voters != 1) => {
            let old = data_dir.identity().node;
            let (data_dir, aside) = data_dir.set_aside()?;
            tracing::error!(
                %old, kept = %aside.display(),
                "a part of this node's data is lost: {error}. The node begins with a new identity, to be restored from the other nodes"
            );
            let opened = open(&data_dir)?;
            let part =
                if matches!(error, OpenError::State(_)) { DamagedPart::State } else { DamagedPart::Log };
            let what = format!(
                "{error}, when it was started: it began anew, and what it had is in {}",
                aside.display()
            );
            (data_dir, opened, Some((part, what)))
        }
        Err(OpenError::Log(error)) if error.is_loss() => {
            return Err(RunError::OnlyCopy(error.to_string()));
        }
        Err(error) => {
            if error.is_loss() {
                advise_on_damaged_state(&data_dir);
            }
            return Err(error.into());
        }
    };
    Ok(Opened { data_dir, state, log, recovered, lost })
}

/// Logs what to do about a state that no other node could restore.
fn advise_on_damaged_state(data_dir: &DataDir) {
    tracing::error!(
        "the state is damaged, and this node may be the only one of its cluster: keep the directory aside, and restore a backup"
    );
    if needs_conversion(&data_dir.state()) {
        tracing::error!(
            "the state was not converted, so the earlier release may still serve its undamaged keys"
        );
    }
}

/// Why the data on disk cannot be opened.
#[derive(Debug, Error)]
enum OpenError {
    #[error("the state: {0}")]
    State(#[from] ConversionError),
    #[error("the log: {0}")]
    Log(#[from] OpenLogError),
}

impl OpenError {
    fn is_loss(&self) -> bool {
        match self {
            Self::State(error) => error.is_damage(),
            Self::Log(error) => error.is_loss(),
        }
    }
}

impl From<OpenError> for RunError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::State(error) => Self::State(error),
            OpenError::Log(error) => Self::Log(error.to_string()),
        }
    }
}
