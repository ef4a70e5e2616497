//! The server list of a StatefulSet.

use quorumkv_scaling::Pod;
use tokio::time::sleep;

use super::bootstrap::INTERVAL;
use super::{Config, StartError, blocking};
use crate::core::ensemble::{Address, EnsembleConfig, Servers};
use crate::storage::Directory;

/// The list of the pods with these ordinals. All have the ports of this one.
pub(super) fn list(pod: &Pod, own: &EnsembleConfig, ordinals: impl IntoIterator<Item = u8>) -> Servers {
    let server = |ordinal: u8| {
        let (id, host) = (u64::from(ordinal) + 1, pod.name().sibling(ordinal));
        (Servers::slot_of(id), Address { id, host, ..own.servers.0[&own.server].clone() })
    };
    Servers(ordinals.into_iter().map(server).collect())
}

/// Keeps an empty pod with `--cluster-size 1` from forming a second ensemble if its StatefulSet has grown.
pub(super) async fn list_all_pods(config: &mut Config) -> Result<(), StartError> {
    let (Some(pod), Some(own)) = (&config.pod, &mut config.ensemble) else { return Ok(()) };
    let dir = config.data_dir.clone();
    if !own.has_no_other_voter() || blocking(move || Directory::has_begun(&dir)).await?? {
        return Ok(());
    }
    tracing::info!("waiting for the size of the StatefulSet, because other pods may have data");
    loop {
        if let Some(replicas) = pod.replicas() {
            own.servers = list(pod, own, 0..replicas);
            return Ok(());
        }
        sleep(INTERVAL).await;
    }
}
