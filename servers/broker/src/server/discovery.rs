//! Joins the cluster: registers this broker, and binds its peer port.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_node::Dialer;
use quorumkv_protocol::ClusterId;
use quorumkv_scaling::Pod;
use quorumkv_server::Tasks;
use quorumkv_server::listener::Listener;
use quorumkv_zookeeper::Access;
use tokio::sync::watch;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::{Cluster, Config, StartError};
use crate::core::Broker;
use crate::server::registry::{Registration, Registry};
use crate::storage::data_dir::{DataDir, InitialMembers};

/// How often a broker logs that it is waiting for the others.
const REPORT: Duration = Duration::from_secs(10);

/// The result of joining the cluster.
#[derive(Debug)]
pub(super) struct Discovery {
    /// The registered brokers.
    pub(super) brokers: watch::Receiver<BTreeMap<i32, Registration>>,
    /// The peer port.
    pub(super) listener: Listener,
    /// Opens the connections to other brokers.
    pub(super) dialer: Dialer,
    /// The pod of this broker, if it runs in a StatefulSet.
    pub(super) pod: Option<Pod>,
    pub(super) stopping: CancellationToken,
}

/// Registers this broker, and waits until the initial members are known.
pub(super) async fn join(
    data_dir: &mut DataDir,
    config: &Config,
    cluster: &Cluster,
    me: &Broker,
    page_port: Option<u16>,
    tasks: &Tasks,
    stopping: CancellationToken,
) -> Result<Discovery, StartError> {
    quorumkv_connect::persist_in(data_dir.path().join(quorumkv_connect::ADDRESSES_FILE));
    let listener = Listener::bind(config.host, cluster.peer_port)?;
    let port = listener.address().port();
    let peer_host = cluster.peer_host.as_ref().unwrap_or(&me.host);
    let address = format!("{peer_host}:{port}");
    let security = &config.security;
    let dialer = Dialer::new(security.clone(), Some(&address));
    let registered = Registration::new(me, data_dir.node(), address, page_port).secured(security);
    let (servers, root) = (cluster.servers.clone(), cluster.root.clone());
    let (to_brokers, brokers) = watch::channel(BTreeMap::new());
    let (to_first, mut first) = watch::channel(None);
    let known = data_dir.identity.first.as_ref();
    let known = known.map(|first| (ClusterId::new(first.cluster), first.configuration()));
    let access = Access::server(security, &root, &["brokers"]);
    let registry = Registry { servers, root, access, me: registered, known };
    tasks.spawn(registry.run(cluster.size, to_brokers, to_first, stopping.clone()));
    if let Some(pod) = config.pod.clone() {
        tasks.spawn_until(stopping.clone(), pod.follow());
    }
    if data_dir.identity.first.is_none() {
        let mut report = interval(REPORT);
        let (id, members) = loop {
            tokio::select! {
                known = first.wait_for(Option::is_some) => match known {
                    Ok(known) => break known.clone().unwrap_or_else(|| unreachable!("the value was awaited")),
                    Err(_) => return Err(StartError::Aborted("the registry task has stopped".to_owned())),
                },
                _ = report.tick() => {
                    let registered = brokers.borrow().len();
                    tracing::info!(registered, of = cluster.size, "waiting for the initial brokers");
                }
            }
        };
        // A broker that joins later is not a voter until the log promotes it, so its initial configuration
        // has only the others.
        let is_founder = members.is_voter(data_dir.node());
        let members = members.voters.into_iter().filter(|voter| is_founder || voter.node != data_dir.node());
        let members = members.map(|voter| (voter.node.get(), voter.address)).collect();
        data_dir.save_initial_members(InitialMembers { cluster: id.get(), members })?;
    }
    Ok(Discovery { brokers, listener, dialer, pod: config.pod.clone(), stopping })
}
