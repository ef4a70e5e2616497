//! Records when versions are committed (docs/design/history.md#times).
//!
//! Log entries carry no time. A node samples its applied version instead, which gives an upper bound, and the age of
//! its state, which gives a lower bound for all later versions. Both hold while it replays, lags or is cut off.

mod file;
#[cfg(test)]
mod fuzz;
mod index;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::CommitTime;
use tokio::task::spawn_blocking;

use self::file::TimesFile;
use self::index::{Sample, TimeIndex};
use crate::shared::{Clocks, Node};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The times that this node knows.
#[derive(Debug, Default)]
pub(super) struct CommitTimes(Mutex<TimeIndex>);

impl CommitTimes {
    pub(super) fn of(&self, node: &Node, versions: &[Version]) -> Vec<CommitTime> {
        let (now, index) = (sample(node), self.0.lock());
        versions.iter().map(|&version| index.time_of(version, now)).collect()
    }

    /// Runs until it is dropped.
    pub(super) async fn record(self: Arc<Self>, node: Arc<Node>, log: PathBuf) {
        let owner = node.id.to_string();
        let Ok((mut file, periods)) = spawn_blocking(move || TimesFile::open(&log, &owner)).await else {
            return;
        };
        *self.0.lock() = TimeIndex::new(periods);
        loop {
            let now = sample(&node);
            let period = self.0.lock().observe(now);
            if let Some(period) = period {
                let times = Arc::clone(&self);
                let saved = spawn_blocking(move || {
                    let is_thinned = times.0.lock().thin(now.time_ms);
                    if let Err(error) = file.save(period, is_thinned, || times.0.lock().periods().to_vec()) {
                        // The log reports the problems of this disk. Without the file, a restart widens the bounds.
                        tracing::debug!("failed to save the times of versions: {error}");
                    }
                    file
                });
                let Ok(saved) = saved.await else { return };
                file = saved;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

/// In this order, a pause between two readings only widens the bounds.
fn sample(node: &Node) -> Sample {
    let (age, before_ms) = (node.freshness.age(), unix_ms());
    let confirmed_ms = age.millis(Clocks::read()).map(|age| before_ms.saturating_sub(age));
    let applied = node.state().version();
    Sample { confirmed_ms, applied, time_ms: unix_ms() + 1 }
}

fn unix_ms() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    time.as_millis().try_into().unwrap_or_default()
}
