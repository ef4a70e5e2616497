//! The runs of a node within one process. A node begins another whenever its identity or its data is replaced.

use std::sync::Arc;

use kvd_data_dir::DataDir;
use quorumkv_protocol::NodeId;
use quorumkv_server::signals::StopSignals;
use tokio_util::sync::CancellationToken;

use super::run_once;
use crate::config::{Config, Storage};
use crate::shell::conversion::{Conversion, Destination};
use crate::shell::error::RunError;

/// Why a run of the node finished.
pub(super) enum End {
    /// It was asked to stop.
    Stopped,
    /// It has to restart at once.
    Restart(Staleness),
    /// It has to restart as its member of etcd, in this cluster.
    Converted(Arc<Conversion>, Box<Destination>),
}

/// Whether the last start found the data directory to be stale.
pub(super) enum Staleness {
    /// It did not.
    None,
    /// ZooKeeper shows that it is an older copy, or that it needs the votes of some.
    Older,
    /// It is an older copy, and others lead that can restore this node. The text is for display.
    Outdated(String),
    /// It is empty, and the node has claimed this id in place of its own.
    Claimed(NodeId),
}

/// Runs a node until it is asked to stop.
///
/// # Errors
/// See [`RunError`].
pub async fn run(mut config: Config) -> Result<(), RunError> {
    // A signal between two starts counts as well.
    let mut signals = StopSignals::new()?;
    let mut staleness = Staleness::None;
    if let Some(pod) = &config.pod {
        pod.clear_if_removed()?;
    }
    // Whether etcd's data is due for a conversion, and whether that repeats an earlier one.
    let mut due = Some(false);
    loop {
        let mut conversion = None;
        if let Some(again) = due.take() {
            conversion = tokio::select! {
                prepared = Conversion::prepare(&config, again) => prepared?,
                _ = signals.next() => return Ok(()),
            };
        }
        if let Some(conversion) = &conversion {
            conversion.adopt_urls(&mut config);
        }
        let retreat = CancellationToken::new();
        let ended = run_once(config.clone(), staleness, conversion, retreat.clone()).await;
        if let (Err(RunError::Removed { .. }), Some(pod)) = (&ended, &config.pod) {
            pod.mark_removed();
        }
        staleness = match ended? {
            End::Stopped if retreat.is_cancelled() => {
                due = Some(true);
                Staleness::None
            }
            End::Stopped => return Ok(()),
            End::Restart(found) => found,
            End::Converted(conversion, destination) => {
                conversion.install(*destination).await?;
                Staleness::None
            }
        };
        if signals.have_come().await {
            // An id can be claimed only once.
            if let (Staleness::Claimed(id), Storage::Disk) = (staleness, config.storage) {
                DataDir::open(&config.data_dir)?.adopt(id)?;
            }
            return Ok(());
        }
    }
}
