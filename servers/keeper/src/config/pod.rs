//! The id and the server list of a pod of a StatefulSet.

use quorumkv_scaling::PodName;
use quorumkv_server::settings::{SettingError, in_range};

use super::flags::Flags;
use super::{ConfigError, PROFILE};

/// ZooKeeper's customary ports for peers and for elections.
const PEER_PORTS: &str = "2888:3888";

/// Derives `--id` and `--servers` from `--pod-host`, if that is given. The list serves to form or to find the
/// ensemble. After that, the StatefulSet decides the members.
pub(super) fn apply(flags: &mut Flags) -> Result<Option<PodName>, ConfigError> {
    let Some(host) = &flags.pod_host else {
        let missing = SettingError::Missing { given: "cluster-size", missing: "--pod-host" };
        return if flags.cluster_size.is_some() { Err(missing.into()) } else { Ok(None) };
    };
    let pod: PodName = host.parse()?;
    if flags.id.is_some() || flags.servers.is_some() || flags.reconfig_enabled == Some(true) {
        return Err(ConfigError::ListInPod);
    }
    let size = flags.cluster_size.unwrap_or(3);
    in_range("cluster-size", "1 to 9", (1..=9).contains(&size))?;
    let port = flags.common.port.unwrap_or(PROFILE.port);
    let entry = |ordinal: u8| format!("server.{}={}:{PEER_PORTS};{port}", ordinal + 1, pod.sibling(ordinal));
    let servers: Vec<_> = (0..size.max(pod.ordinal() + 1)).map(entry).collect();
    flags.servers = Some(servers.join(" "));
    flags.id = Some(u64::from(pod.ordinal()) + 1);
    // The name of a new pod may still resolve to the address of its predecessor.
    flags.quorum_listen_on_all_ips.get_or_insert(true);
    Ok(Some(pod))
}
