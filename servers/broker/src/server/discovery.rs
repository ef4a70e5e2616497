//! The other brokers: how this one finds them, and listens to them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use quorumkv_protocol::ClusterId;
use quorumkv_server::Tasks;
use quorumkv_server::listener::Listener;
use tokio::sync::watch;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::{Cluster, StartError};
use crate::core::Broker;
use crate::server::registry::{Registered, Registry};
use crate::storage::data_dir::{First, Home};

/// How often a broker says that it waits for others.
const REPORT: Duration = Duration::from_secs(10);

/// The way to other brokers.
#[derive(Debug)]
pub(super) struct Others {
    /// Those that are registered.
    pub(super) brokers: watch::Receiver<BTreeMap<i32, Registered>>,
    /// Where they reach this one.
    pub(super) listener: Listener,
    pub(super) stopping: CancellationToken,
}

/// Registers this broker, and waits until the first members are known.
pub(super) async fn find(
    home: &mut Home,
    cluster: &Cluster,
    host: IpAddr,
    (me, page_port): (&Broker, Option<u16>),
    tasks: &Tasks,
    stopping: CancellationToken,
) -> Result<Others, StartError> {
    quorumkv_connect::persist_in(home.path().join(quorumkv_connect::ADDRESSES_FILE));
    let listener = Listener::bind(host, cluster.peer_port)?;
    let port = listener.address().port();
    let peer_host = cluster.peer_host.as_ref().unwrap_or(&me.host);
    let registered = Registered::new(me, home.node(), format!("{peer_host}:{port}"), page_port);
    let (servers, root) = (cluster.servers.clone(), cluster.root.clone());
    let (to_brokers, brokers) = watch::channel(BTreeMap::new());
    let (to_first, mut first) = watch::channel(None);
    let known = home.identity.first.as_ref();
    let known = known.map(|first| (ClusterId::new(first.cluster), first.configuration()));
    let registry = Registry { servers, root, me: registered, known };
    tasks.spawn(registry.run(cluster.size, to_brokers, to_first, stopping.clone()));
    if home.identity.first.is_none() {
        let mut report = interval(REPORT);
        let (id, members) = loop {
            tokio::select! {
                known = first.wait_for(Option::is_some) => match known {
                    Ok(known) => break known.clone().unwrap_or_else(|| unreachable!("it was looked at")),
                    Err(_) => return Err(StartError::Ended("the registry has ended".to_owned())),
                },
                _ = report.tick() => {
                    let registered = brokers.borrow().len();
                    tracing::info!(registered, of = cluster.size, "waits for the brokers that begin the cluster");
                }
            }
        };
        // A broker that joined later has no vote before the log gives it one, so it begins with only the
        // others as members.
        let is_founder = members.is_voter(home.node());
        let members = members.voters.into_iter().filter(|voter| is_founder || voter.node != home.node());
        let members = members.map(|voter| (voter.node.get(), voter.address)).collect();
        home.remember(First { cluster: id.get(), members })?;
    }
    Ok(Others { brokers, listener, stopping })
}
