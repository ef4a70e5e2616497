//! Runs transactions, watches, leases and a lock through all faults, and checks their history.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorumkv_client::Retention;
use quorumkv_history::transactional::{Coverage, Tolerance, check};
use quorumkv_tests::cluster::wait_until;
use quorumkv_workload::{Settings, Workload};
use tokio::task::spawn_blocking;

use super::Options;
use crate::cluster::Cluster;

/// So small that compactions race with reads, watches and snapshots.
const RETENTION: Retention = Retention { keep_ms: 10_000, max_bytes: 1 << 20 };

/// The fault `drift` changes the rate of a clock by up to a quarter.
const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 26, expiry_delay: 10_000_000_000 };

/// The timeout of one request, including retries.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of each step before the first fault and after the last.
const PATIENCE: Duration = Duration::from_secs(60);

/// The time per fault from which the clients derive their pace. It is generous, so that they do not saturate a
/// small machine.
const TIME_PER_FAULT: Duration = Duration::from_secs(8);

/// Sets the cluster's history, which also enables protocol version 4 while all members are up, and starts the
/// clients.
pub(crate) async fn start(cluster: &Cluster, options: &Options) -> Result<Workload> {
    let client = cluster.client("settings", TIMEOUT)?;
    let set = async || match options.keeps_history {
        true => client.enable_history(RETENTION).await,
        false => client.disable_history().await,
    };
    wait_until(PATIENCE, "the history is set", set).await?;
    client.close().await;
    let by_faults = TIME_PER_FAULT * u32::try_from(options.faults.unwrap_or(0)).unwrap_or(u32::MAX);
    let settings = Settings {
        prefix: "transactional/".to_owned(),
        duration: options.duration.unwrap_or(by_faults),
        has_history: options.keeps_history,
        seed: options.seed,
    };
    Workload::start(&settings, || cluster.client("transactional", TIMEOUT))
}

/// Stops the clients, and checks their history. A violation is shown on its own page, and returned as text.
///
/// # Errors
/// The page cannot be written.
pub(crate) async fn finish(workload: Workload, page: &Path) -> Result<Result<Coverage, String>> {
    let history = match workload.finish(PATIENCE).await {
        Ok(history) => history,
        Err(incomplete) => return Ok(Err(format!("although no fault is active, {incomplete}"))),
    };
    match spawn_blocking(move || check(&history, TOLERANCE)).await? {
        Ok(coverage) => Ok(Ok(coverage)),
        Err(anomaly) => {
            let page = page.with_extension("transactional.html");
            fs::write(&page, anomaly.html()).with_context(|| format!("write {}", page.display()))?;
            Ok(Err(format!("{anomaly}\nThe timeline is in {}.", page.display())))
        }
    }
}
