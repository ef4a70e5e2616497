//! Opens a server's storage, and joins its ensemble.

use std::sync::Arc;

use quorumkv_driver::Driver;
use quorumkv_links::handshake::{MAX_PEER_CONNECTIONS, PeerListener};
use quorumkv_links::{AddressBook, Dialer, Peers, ReplicaHost, Routes, Tasks};
use quorumkv_protocol::membership::Configuration;
use quorumkv_replica::{Input, PersistId, Timestamp};
use quorumkv_server::listener::SocketBudget;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::PeerEvent;
use super::owner::ServerEvent;
use super::peers::{LocalServer, PeerPort};
use super::starts::LedgerFile;
use super::{Config, StartError, blocking, bootstrap, fail, interfaces, succession};
use crate::core::Keeper;
use crate::core::ensemble::{
    Address, EnsembleConfig, Holdings, Obstacle, Provenance, Roster, Servers, Situation,
};
use crate::core::state::State;
use crate::core::txn::LoggedTxn;
use crate::storage::{Directory, Identity, OpenError, Opened, Storage, renew_checksums};

/// The parts of a server that has joined.
pub(super) struct JoinedServer {
    pub(super) storage: Storage,
    pub(super) host: ReplicaHost<Keeper>,
    pub(super) local: LocalServer,
    pub(super) state: State,
    pub(super) durable: watch::Receiver<PersistId>,
}

/// Opens the storage and joins the ensemble, bootstrapping it at the first start. `None`: the content of the
/// directory was replaced, so the server has to start again.
pub(super) async fn join(
    config: &Config,
    (events, peer_events): (mpsc::Sender<ServerEvent>, mpsc::Sender<PeerEvent>),
    sockets: &Arc<SocketBudget>,
    tasks: Tasks,
    stopping: &CancellationToken,
    closing: &CancellationToken,
    to_failure: &Arc<watch::Sender<Option<String>>>,
) -> Result<Option<JoinedServer>, StartError> {
    // A server may know only the wildcard address that it listens on, so it states none.
    let dialer = Dialer::new(config.security.clone(), None);
    let (mut directory, local) = open_directory(config, &dialer).await?;
    let routes = Arc::<Routes<LoggedTxn>>::default();
    let peers = Peers {
        me: directory.identity().node,
        routes: Arc::clone(&routes),
        address_book: Arc::new(AddressBook::new()),
        dialer,
        events: peer_events,
        tasks,
    };
    let sockets = Arc::clone(sockets);
    let port =
        PeerPort { local: local.clone(), peers: peers.clone(), events, sockets, stopping: stopping.clone() };
    if let Some(list) = &config.ensemble {
        listen(config, list, &port).await?;
        directory.expect_others();
        if !directory.identity().has_begun {
            directory = bootstrap::run(directory, config, list, &local, &peers.dialer).await?;
        }
    } else {
        peers.tasks.spawn_until(stopping.clone(), listen_at_former_address(config.clone(), port));
    }
    let identity = directory.identity().clone();
    let (to_durable, durable) = watch::channel(PersistId::default());
    let on_durable = move |last: Option<PersistId>, _| {
        if let Some(last) = last {
            to_durable.send_replace(last);
        }
    };
    let failed = Arc::clone(to_failure);
    let on_failure = Arc::new(move |reason: &str| fail(&failed, reason.to_owned()));
    let opened = blocking(move || Storage::open(directory, routes, on_durable, on_failure));
    let (storage, Opened { state, recovered }) = opened.await??;
    let cluster = identity.ensemble.as_ref().map(|ensemble| ensemble.id).ok_or_else(|| {
        StartError::Ensemble("this data directory names no ensemble: is a part of it missing?".to_owned())
    })?;
    local.set_members(&state.members);
    let (snapshot, entries) = (state.clone(), recovered.unapplied.clone());
    let holdings = blocking(move || Holdings::new(snapshot, &entries)).await?;
    let Some(storage) = succession::settle(config, &local, &peers.dialer, storage, holdings).await? else {
        return Ok(None);
    };
    if let Some(ensemble_config) =
        config.ensemble.as_ref().filter(|_| identity.has_begun && config.pod.is_none())
    {
        warn_of_differences(ensemble_config, &state.members);
    }
    let mut driver = Driver::new(peers.me, &recovered, state.members.clone());
    let provenance = local.situation().provenance;
    if provenance.awaits_all_voters {
        driver.handle(Timestamp::ZERO, Input::OnlyCopies(provenance.forgotten_voters));
    }
    let host = ReplicaHost::new(driver, cluster, peers, closing.clone());
    local.update(|situation| situation.runs(&state, recovered.last, host.replica().configuration(), false));
    Ok(Some(JoinedServer { storage, host, local, state, durable }))
}

/// Locks the directory, after a rescue if one is due.
async fn open_directory(config: &Config, dialer: &Dialer) -> Result<(Directory, LocalServer), StartError> {
    let has_spent_rescue = succession::rescue(config, dialer).await?;
    let (dir, options, server) = (config.data_dir.clone(), config.storage.clone(), config.slot());
    let is_standalone = config.ensemble.as_ref().is_none_or(|list| list.servers.0.len() == 1);
    let open = move || -> Result<_, OpenError> {
        let directory = Directory::open(&dir, options, server, is_standalone)?;
        renew_checksums(&dir);
        Ok((directory, Provenance::read(&dir)?, LedgerFile::new(&dir).read()?))
    };
    let (directory, provenance, ledger) = blocking(open).await??;
    if let Some(list) = config.ensemble.as_ref().filter(|_| !is_standalone) {
        check_owner(directory.identity(), list)?;
    }
    let mut situation = Situation::new(directory.identity().clone(), provenance, config.ensemble.clone());
    situation.ledger = ledger;
    (situation.is_pod, situation.has_spent_rescue) = (config.pod.is_some(), has_spent_rescue);
    if !situation.identity.has_begun && situation.is_listed_alone() && situation.provenance.has_given_way {
        return Err(StartError::Ensemble(Obstacle::NeedsList.to_string()));
    }
    Ok((directory, LocalServer::new(situation, LedgerFile::new(&config.data_dir))))
}

/// Opens the peer port.
async fn listen(config: &Config, list: &EnsembleConfig, port: &PeerPort) -> Result<(), StartError> {
    let own = list.servers.0.get(&list.server).ok_or_else(|| {
        StartError::Ensemble(format!("--id is {}, but --servers has no such server", list.server))
    })?;
    for listener in interfaces::listen_for_servers(config, own, &list.servers).await? {
        tracing::info!(address = %listener.address(), "listening for peers");
        PeerListener::spawn(
            port.clone(),
            listener.within(&port.sockets),
            MAX_PEER_CONNECTIONS,
            &port.peers.tasks,
            port.stopping.clone(),
        );
    }
    Ok(())
}

/// Lets the servers that a survivor without a list has left behind learn that they are superseded.
async fn listen_at_former_address(config: Config, port: PeerPort) {
    let Some(address) = port.local.situation().provenance.former_address else { return };
    let Ok((host, number)) = quorumkv_net::split(&address) else { return };
    let list =
        EnsembleConfig { server: 0, servers: Servers([(0, Address::participant(0, host, number))].into()) };
    if let Err(error) = listen(&config, &list, &port).await {
        tracing::warn!("former members cannot learn that they are superseded, so keep them stopped: {error}");
    }
}

/// Refuses the data directory of another server.
fn check_owner(identity: &Identity, ensemble_config: &EnsembleConfig) -> Result<(), StartError> {
    match u8::try_from(Identity::server_of(identity.node)) {
        // A server that started standalone has no slot in its id.
        Ok(known) if known != 0 && known != ensemble_config.server => Err(StartError::Ensemble(format!(
            "this data directory belongs to server {}, but --id is {}: check --id and --data-dir",
            ensemble_config.servers.id_of(known),
            ensemble_config.servers.id_of(ensemble_config.server)
        ))),
        _ => Ok(()),
    }
}

/// Warns about voters that the list omits, or marks as observers.
fn warn_of_differences(ensemble_config: &EnsembleConfig, members: &Configuration) {
    let roster = Roster::new(&ensemble_config.servers, false);
    let unlisted = members.voters.iter().filter(|voter| !roster.includes(voter));
    let unlisted: Vec<u64> = unlisted
        .filter_map(|voter| roster.slot_of(voter))
        .map(|slot| ensemble_config.servers.id_of(slot))
        .collect();
    if !unlisted.is_empty() {
        tracing::warn!(
            ?unlisted,
            "--servers omits voters of the ensemble: they count until all listed voters run with this list and are a majority. After a `reconfig`, only another one removes them"
        );
    }
    for slot in roster.voting_observers(members) {
        tracing::warn!(
            server = ensemble_config.servers.id_of(slot),
            "--servers lists a voter as an observer; it remains a voter: remove it, and add it again with an empty --data-dir"
        );
    }
}
