//! Runs transactions, watches, leases and a lock through all faults, and checks their history.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorumkv_checker::transactional::{Coverage, Tolerance, check};
use quorumkv_tests::cluster::wait_until;
use quorumkv_workload::{Settings, Workload};
use tokio::task::spawn_blocking;

use super::Options;
use crate::cluster::Cluster;
use crate::etcd::EtcdApi;
use crate::load::Port;

/// The fault `drift` changes the rate of a clock by up to a quarter.
const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 26, expiry_delay: 10_000_000_000 };

/// The timeout of one request, including retries.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of each step before the first fault and after the last.
const PATIENCE: Duration = Duration::from_secs(60);

/// Sets the cluster's history.
pub(crate) async fn set_history(cluster: &Cluster, options: &Options) -> Result<()> {
    let client = cluster.client("settings", TIMEOUT)?;
    let set = async || match options.keeps_history {
        true => client.enable_history(options.load.retention).await,
        false => client.disable_history().await,
    };
    wait_until(PATIENCE, "the history is set", set).await?;
    client.close().await;
    Ok(())
}

/// Starts a workload on each port that the load uses.
pub(crate) fn start(cluster: &Cluster, options: &Options) -> Result<Vec<(Port, Workload)>> {
    let by_faults =
        options.load.time_per_fault * u32::try_from(options.faults.unwrap_or(0)).unwrap_or(u32::MAX);
    let settings = Settings {
        prefix: "transactional/".to_owned(),
        duration: options.duration.unwrap_or(by_faults),
        has_history: options.keeps_history,
        seed: options.seed,
    };
    let native = || cluster.client("transactional", TIMEOUT);
    let mut workloads = vec![(Port::Native, Workload::start(&settings, native)?)];
    if options.load.uses_etcd {
        let mut clients = 0;
        let connect = || {
            clients += 1;
            anyhow::Ok((native()?, Box::new(EtcdApi::new(cluster.testbed().etcd(), clients)) as _))
        };
        workloads.push((Port::Etcd, Workload::start_through(&settings, connect)?));
    }
    Ok(workloads)
}

/// Stops the clients, and checks their history. A violation is shown on its own page, and returned as text.
///
/// # Errors
/// The page cannot be written.
pub(crate) async fn finish(port: Port, workload: Workload, page: &Path) -> Result<Result<Coverage, String>> {
    let history = match workload.finish(PATIENCE).await {
        Ok(history) => history,
        Err(incomplete) => return Ok(Err(format!("although no fault is active, {incomplete}"))),
    };
    match spawn_blocking(move || check(&history, TOLERANCE)).await? {
        Ok(coverage) => Ok(Ok(coverage)),
        Err(anomaly) => {
            let page = page.with_extension(format!("{}.html", port.name()));
            fs::write(&page, anomaly.html()).with_context(|| format!("write {}", page.display()))?;
            Ok(Err(format!("{anomaly}\nThe timeline is in {}.", page.display())))
        }
    }
}
