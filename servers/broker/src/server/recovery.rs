//! Carries out `--rescue`, and what the registry has decided about a data directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::ClusterId;
use quorumkv_zookeeper::establish;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::records::{Records, RescueVerdict};
use super::registry::SESSION_TIMEOUT;
use super::standing::{Remedy, Standing};
use super::{Cluster, Config, StartError, session};
use crate::storage::data_dir::DataDir;
use crate::storage::rescue;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Fills the data directory from that of `--rescue`, unless that has been done.
pub(super) async fn rescue(config: &Config) -> Result<(), StartError> {
    let Some(from) = &config.rescue else { return Ok(()) };
    let mut target = DataDir::open(&config.data_dir, config.id)?;
    if target.identity.first.is_some() && rescue::has_entries(&target)? {
        tracing::warn!("--rescue is ignored, because --data-dir has data: remove the flag");
        return Ok(());
    }
    if from.canonicalize().ok() == config.data_dir.canonicalize().ok() {
        return Err(refusal(from, "it is also the --data-dir, which must be another, empty one"));
    }
    let source = DataDir::open_existing(from)?.filter(|source| source.identity.first.is_some());
    let source = source.ok_or_else(|| refusal(from, "it has no data of a broker"))?;
    if source.is_rescued() {
        let spent =
            refusal(from, "it was rescued before. Delete its file `rescued` only if all later data is lost");
        return config
            .cluster
            .as_ref()
            .map(|_| tracing::warn!("{spent}; joining as an empty broker"))
            .ok_or(spent);
    }
    let replaces = match &config.cluster {
        Some(cluster) => replaced_cluster(config, cluster, &source).await?,
        None => None,
    };
    let rescued = spawn_blocking(move || rescue::run(&source, &mut target, replaces)).await;
    Ok(rescued.map_err(|error| StartError::Aborted(error.to_string()))??)
}

/// The cluster that the registry names, once it is certain that this has no quorum.
async fn replaced_cluster(
    config: &Config,
    cluster: &Cluster,
    source: &DataDir,
) -> Result<Option<ClusterId>, StartError> {
    let (settings, pace) = (session::config(cluster, &config.security), Arc::default());
    tracing::info!("asking ZooKeeper whether the cluster still has a quorum");
    let session = loop {
        if let Ok(session) = establish(&settings, &pace, None).await {
            break session;
        }
    };
    let records = Records { session: &session, root: &cluster.root };
    // Brokers that were killed stay registered for their session timeout.
    let deadline = Instant::now() + SESSION_TIMEOUT * 2;
    let unreadable = |error| refusal(source.path(), &format!("ZooKeeper cannot be read: {error}"));
    let replaced = loop {
        if let RescueVerdict::Replaces(cluster) =
            records.judge_rescue(source.node()).await.map_err(unreadable)?
        {
            break Ok(cluster);
        }
        if Instant::now() >= deadline {
            let why = "a majority of the brokers runs: remove the flag to join them, or stop them first";
            break Err(refusal(source.path(), why));
        }
        sleep(POLL_INTERVAL).await;
    };
    session.close(Instant::now() + POLL_INTERVAL).await;
    replaced
}

/// Prepares a directory that the registry has objected to for the next attempt to start, if that can succeed.
pub(super) fn act_on(standing: Standing, config: &Config) -> Result<(), StartError> {
    let mut data_dir = DataDir::open(&config.data_dir, config.id)?;
    // A copy is set aside even if its log cannot be read.
    let has_entries = standing != Standing::Superseded || rescue::has_entries(&data_dir)?;
    match standing.remedy(has_entries) {
        Remedy::SetAside => {
            let aside = data_dir.set_aside()?;
            tracing::warn!(
                "the data directory was an older copy: joining as a new broker. Delete {} when it is no longer needed",
                aside.display()
            );
        }
        Remedy::Exit => return Err(StartError::Aborted(standing.objection().unwrap_or_default().to_owned())),
        Remedy::ForgetCluster => data_dir.forget_cluster()?,
        Remedy::Retry => {}
    }
    Ok(())
}

fn refusal(from: &Path, why: &str) -> StartError {
    StartError::Aborted(format!("cannot rescue {}: {why}", from.display()))
}
