//! Joins the cluster: registers this broker, and binds its peer port.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_links::Dialer;
use quorumkv_protocol::ClusterId;
use quorumkv_replica::Timestamp;
use quorumkv_scaling::Pod;
use quorumkv_server::Tasks;
use quorumkv_server::listener::{Listener, SocketBudget};
use tokio::sync::watch;
use tokio::time::{Instant, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::enrolment::Enrolment;
use super::session::{self, LocalHost};
use super::standing::Standing;
use super::{Attempt, Cluster, Config, StartError};
use crate::core::Broker;
use crate::server::registry::{Bootstrap, Findings, Registration, Registry, Report};
use crate::storage::data_dir::{DataDir, InitialMembers};
use crate::storage::rescue;

/// How often a broker logs that it is waiting for the others.
const REPORT: Duration = Duration::from_secs(10);

/// The result of joining the cluster.
pub(super) struct Discovery {
    /// The registered brokers.
    pub(super) brokers: watch::Receiver<BTreeMap<i32, Registration>>,
    pub(super) enrolment: Enrolment,
    /// The peer port.
    pub(super) listener: Listener,
    /// Opens the connections to other brokers.
    pub(super) dialer: Dialer,
    /// The pod of this broker, if it runs in a StatefulSet.
    pub(super) pod: Option<Pod>,
    pub(super) stopping: CancellationToken,
    /// The tasks of the connections to other brokers.
    pub(super) tasks: Tasks,
}

/// Registers this broker, and waits until the initial members are known. `None` if the registry objects to its directory.
pub(super) async fn join(
    data_dir: &mut DataDir,
    config: &Config,
    cluster: &Cluster,
    me: &Broker,
    page_port: Option<u16>,
    sockets: &Arc<SocketBudget>,
    attempt: &Attempt,
) -> Result<Option<Discovery>, StartError> {
    let Attempt { tasks, stopping, .. } = attempt;
    quorumkv_net::persist_in(data_dir.path().join(quorumkv_net::ADDRESSES_FILE));
    let listener = Listener::bind(config.host, cluster.peer_port)?.within(sockets);
    let port = listener.address().port();
    let peer_host = cluster.peer_host.as_ref().unwrap_or(&me.host);
    let address = format!("{peer_host}:{port}");
    let security = &config.security;
    let dialer = Dialer::new(security.clone(), Some(&address));
    let (to_brokers, brokers) = watch::channel(BTreeMap::new());
    let (to_first, first) = watch::channel(None);
    let (to_voters, voters) = watch::channel(Vec::new());
    let (report, reported) = watch::channel(Report::default());
    let (known, rescue) = (data_dir.identity.first.as_ref(), data_dir.identity.rescue);
    let mut registration = Registration::new(me, data_dir.node(), address, page_port).secured(security);
    // Opening the storage reports a directory that cannot be read.
    registration.began_empty = rescue::has_entries(data_dir).is_ok_and(|has_entries| !has_entries);
    let registry = Registry {
        host: LocalHost::new(data_dir.starts()).map_err(|error| StartError::Aborted(error.to_string()))?,
        size: cluster.size,
        me: registration,
        node: data_dir.node(),
        known: known.map(|first| (ClusterId::new(first.cluster), first.configuration())),
        replaces: rescue.and_then(|rescue| rescue.replaces).map(ClusterId::new),
        counted: None,
        findings: Findings {
            brokers: to_brokers,
            first: to_first,
            voters: to_voters,
            standing: attempt.standing.clone(),
        },
        report: reported,
    };
    tasks.spawn(session::run(
        registry,
        session::config(cluster, security),
        cluster.root.clone(),
        stopping.clone(),
    ));
    if let Some(pod) = config.pod.clone() {
        tasks.spawn_until(stopping.clone(), pod.follow());
    }
    let mut standing = attempt.standing.subscribe();
    if known.is_none() {
        learn_members(data_dir, first, &brokers, cluster.size).await?;
    } else if !may_continue(&mut standing, rescue.is_some()).await {
        return Ok(None);
    }
    let members_path = format!("{}/brokers/members", cluster.root);
    let enrolment =
        Enrolment::new(standing, voters, report, members_path, rescue.map(|_| cluster.size), Timestamp::ZERO);
    let (pod, stopping, tasks) = (config.pod.clone(), stopping.clone(), attempt.peer_tasks.clone());
    Ok(Some(Discovery { brokers, enrolment, listener, dialer, pod, stopping, tasks }))
}

/// Waits for the registry's verdict on a directory.
async fn may_continue(standings: &mut watch::Receiver<Standing>, is_rescued: bool) -> bool {
    let began = Instant::now();
    loop {
        let standing = *standings.borrow();
        let patience = standing.patience(is_rescued).saturating_sub(began.elapsed());
        if patience.is_zero() {
            return standing.objection().is_none();
        }
        if let Some(objection) = standing.objection() {
            tracing::warn!("{objection}");
        }
        let _ = timeout(patience.min(REPORT), standings.wait_for(|it| *it != standing)).await;
    }
}

async fn learn_members(
    data_dir: &mut DataDir,
    mut first: watch::Receiver<Option<Bootstrap>>,
    brokers: &watch::Receiver<BTreeMap<i32, Registration>>,
    size: usize,
) -> Result<(), StartError> {
    let mut report = interval(REPORT);
    let (id, members) = loop {
        tokio::select! {
            known = first.wait_for(Option::is_some) => match known {
                Ok(known) => break known.clone().unwrap_or_else(|| unreachable!("the value was awaited")),
                Err(_) => return Err(StartError::Aborted("the registry task has stopped".to_owned())),
            },
            _ = report.tick() => {
                let registered = brokers.borrow().len();
                tracing::info!(registered, of = size, "waiting for the initial brokers");
            }
        }
    };
    // A broker that joins later is not a voter until the log promotes it, so its initial configuration
    // has only the others.
    let members = members.voters.into_iter().map(|voter| (voter.node.get(), voter.address)).collect();
    Ok(data_dir.save_initial_members(InitialMembers { cluster: id.get(), members })?)
}
