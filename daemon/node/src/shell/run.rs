//! The life cycle of a node, from start to shutdown.

mod registration;
mod restarts;
mod services;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvd_machine::Keyed;
use quorumkv_links::starts::StartsFile;
use quorumkv_links::{Dialer, Links, Routes, Tasks};
use quorumkv_mutants::mutant;
use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role, VERSIONS};
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::{Input, Intake, Recovered, Replica, Settings, Timestamp};
use quorumkv_server::signals::StopSignals;
use quorumkv_server::{COMMIT, VERSION};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

pub use self::restarts::run;
use kvd_data_dir::{DataDir, DataDirError, Membership};
use kvd_election::Coordinator;

use self::restarts::{End, Staleness};
use super::address;
use super::bootstrap;
use super::conversion::Conversion;
use super::election::Election;
use super::errands;
use super::error::RunError;
use super::inbox::Inbox;
use super::listeners::Listeners;
use super::maintenance::Maintenance;
use super::mirror::Mirror;
use super::open::{Opened, open};
use super::owner::{DamageReports, Lending, LongSteps, Owner, Repair, Sources, Stopped};
use super::pending::Pending;
use super::rejoin;
use super::removal;
use super::rollback_detection::{self, DirectoryCheck, StartCounter};
use super::succession::Succession;
use super::takeover::Stopwatch;
use crate::apply::{Applier, LogWriter, SnapshotServer, StateHandle};
use crate::cold_reads::{Prefetcher, WarmLeases};
use crate::config::{Config, Storage};
use crate::console::Console;
use crate::fatal::die;
use crate::metrics::Metrics;
use crate::peers::Mesh;
use crate::shared::{MilestoneKind, Node, Parts};
use crate::watch::Hub;

/// The capacity of the owner's queues. Each event may be a batch of requests from one connection.
const QUEUED_EVENTS: usize = 1024;

/// How long a starting node waits for a response that would show that its directory is a copy of a running
/// node's.
const DUPLICATE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long connections and background tasks have to end.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// A starting node: the components that have to be shut down in order.
struct Start {
    node: Arc<Node>,
    hub: Arc<Hub>,
    console: Option<Arc<Console>>,
    /// Set if the node runs its own keeper.
    mesh: Option<Arc<Mesh>>,
    /// etcd's data, until the node has a cluster.
    conversion: Option<Arc<Conversion>>,
    /// Set once the node has a cluster, if it runs in etcd's data directory.
    succession: Option<Arc<Succession>>,
    /// Cancelled if the node stops in order to convert etcd's data again.
    retreat: CancellationToken,
    config: Config,
    data_dir: DataDir,
    done: mpsc::UnboundedSender<crate::shared::Done>,
    closing: CancellationToken,
    /// Whether ZooKeeper has shown at the last start that the data directory is an older copy, or needs the votes of some.
    is_known_outdated: bool,
    /// Cancelled if ZooKeeper shows that after this node has begun to take part in the protocol.
    outdated_signal: CancellationToken,
}

/// How long to wait for the previous process on this directory, which may still be shutting down.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(5);

async fn open_data_dir(config: &Config) -> Result<DataDir, DataDirError> {
    // Only inside etcd's directory are the names beside ours also ours.
    let is_replaceable = config.peers.as_ref().is_some_and(|peers| peers.etcd_dir.is_some());
    let open = if is_replaceable { kvd_recover::open_unless_replaced } else { DataDir::open };
    let started = Instant::now();
    loop {
        match open(&config.data_dir) {
            Err(DataDirError::Locked(_)) if started.elapsed() < PREDECESSOR_TIMEOUT => {
                sleep(Duration::from_millis(100)).await;
            }
            opened => return opened,
        }
    }
}

/// Runs a node once.
async fn run_once(
    config: Config,
    staleness: Staleness,
    conversion: Option<Arc<Conversion>>,
    retreat: CancellationToken,
) -> Result<End, RunError> {
    let signals = StopSignals::new()?;
    let is_known_outdated = matches!(staleness, Staleness::Older);
    let claimed = if let Staleness::Claimed(id) = staleness { Some(id) } else { None };
    let outdated = if let Staleness::Outdated(reason) = staleness { Some(reason) } else { None };
    let mut data_dir = open_data_dir(&config).await?;
    // Older builds refuse unknown files in the data directory, but not in the log's folder.
    quorumkv_net::persist_in(data_dir.log().join(quorumkv_net::ADDRESSES_FILE));
    if config.storage == Storage::Memory {
        // A killed process could not clean up.
        data_dir = data_dir.wipe()?;
    }
    claimed.map(|id| data_dir.adopt(id)).transpose()?;
    mutant!(AmnesiacVotes => super::wrong::reuse_identity(&mut data_dir, &config)?);
    let identity = data_dir.identity();
    if let Some(membership) = identity.membership.as_ref().filter(|_| data_dir.is_removed()) {
        return Err(RunError::Removed { cluster: membership.cluster, address: config.advertise.to_string() });
    }
    if let Some(membership) = &identity.membership {
        refuse_duplicate(&config.dialer(), identity.node, membership.cluster, &config.advertise.to_string())
            .await?;
    }
    let listeners = Listeners::bind(&config)?;
    let (routes, metrics) = (Arc::<Routes>::default(), Arc::new(Metrics::new()));
    let (events_in, events) = mpsc::channel(QUEUED_EVENTS);
    let (peers_in, peers) = mpsc::channel(QUEUED_EVENTS);
    #[allow(clippy::disallowed_methods, reason = "it holds no more than the owner has asked for; see Done")]
    let (done_in, done) = mpsc::unbounded_channel();
    let opened = open(data_dir, outdated, &config, &routes, &metrics, &done_in)?;
    let Opened { data_dir, state, log, recovered, lost } = opened;
    data_dir.renew_checksums();
    let node = Arc::new(Node::new(Parts {
        id: data_dir.identity().node,
        config: config.clone(),
        state,
        events: events_in,
        peers: peers_in,
        routes,
        metrics,
        tasks: Tasks::default(),
        stopping: CancellationToken::new(),
    }));
    tracing::info!(
        node = %node.id, address = node.address, data_dir = %config.data_dir.display(), version = VERSION, commit = COMMIT,
        last = %recovered.last, applied = %recovered.applied, cache_mib = config.cache_bytes >> 20, "starting"
    );
    node.timeline.record(MilestoneKind::Progress, &node.address, "started".to_owned(), None);
    // The next start connects to this address, to check that no copy of this node runs there.
    quorumkv_net::prefetch(&node.address);
    if let Some((part, what)) = lost {
        node.health.data_lost(part, what);
    }
    let (closing, outdated_signal) = (CancellationToken::new(), CancellationToken::new());
    let hub = Arc::new(Hub::new(Arc::clone(&node)));
    let mut start = Start {
        mesh: config.peers.as_ref().map(|peers| Mesh::start(&node, &config, peers, closing.clone())),
        node,
        hub,
        console: None,
        conversion,
        succession: None,
        retreat,
        config,
        data_dir,
        done: done_in,
        closing,
        is_known_outdated,
        outdated_signal,
    };
    start.stop_on(signals);
    start.serve(listeners);
    start.run(log, &recovered, events, peers, done).await
}

/// Fails if a process at `address` has the identity `node`, which is that of this directory.
async fn refuse_duplicate(
    dialer: &Dialer,
    node: NodeId,
    cluster: ClusterId,
    address: &str,
) -> Result<(), RunError> {
    let hello = Hello::new(None, Role::Client { name: "kvd, about to start".to_owned() });
    match timeout(DUPLICATE_CHECK_TIMEOUT, dialer.connect(address, &hello, CLIENT_FRAME_LIMIT)).await {
        // Sole members of etcd with its default URLs all have one id.
        Ok(Ok((_, _, welcome))) if welcome.node == node && welcome.cluster.is_none_or(|it| it == cluster) => {
            Err(RunError::Duplicate { node, address: address.to_owned() })
        }
        // Another process or nobody may be there. That will be clear when this node listens.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Runs `work` while tracking the ZooKeeper session; `None` if the node was stopped first.
async fn run_before_joining<T>(
    node: &Node,
    election: &mut mpsc::Receiver<kvd_election::ElectionEvent>,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return Some(done),
            () = node.stopping.cancelled() => return None,
            event = election.recv() => match event {
                Some(kvd_election::ElectionEvent::Session(session)) => node.health.set_zookeeper(Election::session_name(session)),
                Some(_) => {}
                None => die("the coordination task has exited"),
            },
        }
    }
}

impl Start {
    fn until_closing(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.tasks.spawn_until(self.closing.clone(), task);
    }

    async fn run(
        mut self,
        log: LogWriter,
        recovered: &Recovered,
        events: mpsc::Receiver<crate::shared::Event>,
        peers: mpsc::Receiver<crate::shared::Event>,
        done: mpsc::UnboundedReceiver<crate::shared::Done>,
    ) -> Result<End, RunError> {
        let (coordinator, mut election) = self.start_coordinator();
        let membership = match self.form(&coordinator, &mut election).await? {
            Continue(membership) => membership,
            Break(end) => {
                self.node.stopping.cancel();
                errands::withdraw(coordinator).await;
                return self.end(log, None).await.map(|()| end);
            }
        };
        if let Err(error) = self.node.state().begin_with(&membership.configuration) {
            die(&format!("the first members cannot be stored: {error}"));
        }
        let cluster = membership.cluster;
        // In this order, watches have a write by the time it is answered.
        let applier = Applier::start(
            self.node.state().clone(),
            self.done.clone(),
            vec![self.hub.clone(), self.node.open_calls.clone()],
        )?;
        let (mirror, mirroring) = Mirror::new(cluster, coordinator.clone());
        let mut owner = self.owner(log, recovered, applier, coordinator.clone(), mirror, cluster);
        if let Some(stopped) = self.preflight(&mut owner, &coordinator, &mut election).await {
            errands::withdraw(coordinator).await;
            let Owner { log, applier, .. } = owner;
            self.end(log, Some(applier)).await?;
            return stopped;
        }
        let configuration = owner.replica.configuration();
        let (members, is_member) =
            (configuration.members().count(), configuration.member(self.node.id).is_some());
        tracing::info!(%cluster, members, "joined cluster");
        self.node.set_cluster(cluster);
        let leaving = coordinator.clone();
        self.until_closing(address::keep(Arc::clone(&self.node), cluster, coordinator.clone()));
        self.register(&coordinator, membership, is_member, mirroring);
        let claimed = Arc::default();
        self.until_closing(rejoin::run(Arc::clone(&self.node), cluster, coordinator, Arc::clone(&claimed)));
        self.until_closing(removal::watch(Arc::clone(&self.node), cluster, self.data_dir.member_since()));
        let address = self.node.address.clone();
        let outdated_signal = self.outdated_signal.clone();
        let Stopped { log, applier, removed } = owner.run(Sources { peers, events, done, election }).await;
        if outdated_signal.is_cancelled() {
            errands::withdraw(leaving).await;
        }
        if removed.is_some()
            && let Err(error) = self.data_dir.mark_removed()
        {
            tracing::warn!("the next start has to ask the cluster whether this node was removed: {error}");
        }
        self.end(log, Some(applier)).await?;
        if removed.is_some() {
            return Err(RunError::Removed { cluster, address });
        }
        let older = outdated_signal.is_cancelled().then_some(Staleness::Older);
        Ok(claimed.get().copied().map(Staleness::Claimed).or(older).map_or(End::Stopped, End::Restart))
    }

    /// Finds this node's cluster, unless this run has to end first.
    async fn form(
        &mut self,
        coordinator: &Coordinator,
        election: &mut mpsc::Receiver<kvd_election::ElectionEvent>,
    ) -> Result<ControlFlow<End, Membership>, RunError> {
        let node = Arc::clone(&self.node);
        let entered = run_before_joining(&node, election, self.enter_mesh()).await.transpose()?;
        if let Break(end) = entered.unwrap_or(Break(End::Stopped)) {
            return Ok(Break(end));
        }
        let forming = bootstrap::form(&node, &self.config, coordinator, &mut self.data_dir);
        Ok(run_before_joining(&node, election, forming)
            .await
            .transpose()?
            .map_or(Break(End::Stopped), Continue))
    }

    /// Checks the node's address and data directory. Returns the outcome of this run if the node must not
    /// join the protocol, or was stopped meanwhile.
    async fn preflight(
        &self,
        owner: &mut Owner,
        coordinator: &Coordinator,
        election: &mut mpsc::Receiver<kvd_election::ElectionEvent>,
    ) -> Option<Result<End, RunError>> {
        let configuration = owner.replica.configuration();
        if let Err(error) = address::check(&self.node, configuration, owner.cluster, coordinator).await {
            return Some(Err(error));
        }
        if self.config.storage == Storage::Memory {
            return None;
        }
        let counter = StartCounter {
            node: self.node.id,
            cluster: owner.cluster,
            file: StartsFile(self.data_dir.starts()),
            coordinator: coordinator.clone(),
            is_known_outdated: self.is_known_outdated,
            number: Arc::default(),
            outdated_signal: self.outdated_signal.clone(),
        };
        owner.counter = Some(counter.clone());
        let checked = rollback_detection::check(&self.node, counter, configuration);
        match run_before_joining(&self.node, election, checked).await {
            Some(DirectoryCheck::Intact) => None,
            Some(DirectoryCheck::OnlyCopies(voters)) => {
                owner.step_replica(Input::OnlyCopies(voters));
                None
            }
            Some(DirectoryCheck::Outdated(what)) => Some(Ok(End::Restart(Staleness::Outdated(what)))),
            Some(DirectoryCheck::RunsAt(address)) => {
                Some(Err(RunError::Duplicate { node: self.node.id, address }))
            }
            None => Some(Ok(End::Stopped)),
        }
    }

    fn owner(
        &self,
        log: LogWriter,
        recovered: &Recovered,
        applier: Applier,
        coordinator: Coordinator,
        mirror: Mirror,
        cluster: ClusterId,
    ) -> Owner {
        let node = &self.node;
        let settings = Settings {
            heartbeat: self.config.heartbeat,
            failover: self.config.failover_timeout,
            patience: Settings::patience_for(self.config.failover_timeout),
            age_probe: Some(self.config.heartbeat),
            caches_only_as_leader: true,
            protocol: VERSIONS.highest,
            lowest_protocol: VERSIONS.lowest,
            ..Settings::default()
        };
        let (warm_leases, is_marked) = (WarmLeases::default(), recovered.damaged);
        let state = StateHandle(node.state().clone(), warm_leases.clone());
        let session_timeout = self.config.session_timeout;
        let snapshots = SnapshotServer::new(node.state().clone(), Arc::clone(&node.load));
        Owner {
            node: Arc::clone(node),
            replica: Replica::new(node.id, recovered, Keyed::new(state), settings),
            log,
            applier,
            snapshots: snapshots.clone(),
            pending: Pending::new(Arc::clone(node)),
            prefetcher: Prefetcher::new(Arc::clone(node), warm_leases),
            election: Election::new(Arc::clone(node), coordinator, session_timeout)
                .with_mesh(self.mesh.clone()),
            takeover: Stopwatch::default(),
            succession: self.succession.clone(),
            cluster,
            known_members: Vec::new(),
            long_steps: LongSteps::new(self.config.etcd.as_ref()),
            links: Links::new(node.peers(), self.closing.clone()),
            mirror,
            done: self.done.clone(),
            origin: Instant::now(),
            intake: Intake::default(),
            last_input: Timestamp::ZERO,
            scaled: Instant::now(),
            inbox: Inbox::default(),
            damage: DamageReports::new(node.state().database()),
            repair: Repair::new(is_marked),
            lending: Lending::default(),
            settings: node.state().settings(),
            maintenance: Maintenance::new(
                Arc::clone(node),
                snapshots,
                self.done.clone(),
                self.config.data_dir.clone(),
                self.config.min_free_bytes,
            ),
            removed: None,
            counter: None,
            outdated_signal: self.outdated_signal.clone(),
        }
    }

    /// Shuts down the remaining components in order. Everything acknowledged is on disk already, but this
    /// makes the next start faster.
    async fn end(self, log: LogWriter, applier: Option<Applier>) -> Result<(), RunError> {
        let closed = tokio::task::spawn_blocking(move || {
            log.close();
            if let Some(applier) = applier {
                applier.close();
            }
        });
        if closed.await.is_err() {
            die("the storage could not be closed");
        }
        if self.config.storage == Storage::Memory
            && let Err(error) = std::fs::remove_dir_all(&self.config.data_dir)
        {
            tracing::debug!("{} stays until the next start: {error}", self.config.data_dir.display());
        }
        self.closing.cancel();
        if timeout(SHUTDOWN_GRACE, self.node.tasks.wait()).await.is_err() {
            tracing::debug!("some connections did not close in time");
        }
        tracing::info!("stopped");
        Ok(())
    }
}
