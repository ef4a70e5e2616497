//! The peer port: replication, forwarding links, and introductions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorumkv_links::frames::{self, ConnectionError, HELLO_TIMEOUT, Reader, Writer};
use quorumkv_links::handshake::{Handshake, LocalIdentity, PeerHandler};
use quorumkv_links::{AddressBook, Dialer, Peers};
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ErrorCode, Version};
use quorumkv_secure::Security;
use quorumkv_server::listener::SocketBudget;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::PeerEvent;
use super::forwarding;
use super::owner::ServerEvent;
use super::starts::LedgerFile;
use super::witnesses::Witnesses;
use crate::core::ensemble::{Answer, Introduction, Ledger, ServerStatus, Situation, Survey};
use crate::core::txn::LoggedTxn;
use crate::storage::Identity;

/// This server as its peers see it. Clones share their state.
#[derive(Clone, Debug)]
pub(super) struct LocalServer {
    shared: Arc<Mutex<Shared>>,
    /// Cancelled to make the server stop, and start again within its process.
    pub(super) restart: CancellationToken,
    pub(super) ledger_file: LedgerFile,
    pub(super) witnesses: Witnesses,
}

#[derive(Debug)]
struct Shared {
    situation: Situation,
    /// The members of the applied state.
    members: Configuration,
    reaches_all: bool,
}

impl LocalServer {
    pub(super) fn new(situation: Situation, ledger_file: LedgerFile) -> Self {
        let shared = Shared { situation, members: Configuration::UNKNOWN, reaches_all: false };
        Self {
            shared: Arc::new(Mutex::new(shared)),
            restart: CancellationToken::new(),
            ledger_file,
            witnesses: Witnesses::default(),
        }
    }

    pub(super) fn situation(&self) -> Situation {
        self.shared.lock().situation.clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Situation)) {
        change(&mut self.shared.lock().situation);
    }

    pub(super) fn set_members(&self, members: &Configuration) {
        let mut shared = self.shared.lock();
        if shared.members != *members {
            shared.members.clone_from(members);
        }
    }

    pub(super) fn set_reaches_all(&self, reaches_all: bool) {
        self.shared.lock().reaches_all = reaches_all;
    }

    /// Whether a member or a listed server is missing, so that another ensemble may run in its place.
    pub(super) fn misses_servers(&self) -> bool {
        let shared = self.shared.lock();
        !(shared.reaches_all && shared.situation.is_complete())
    }

    fn answer(&self) -> Answer {
        let shared = self.shared.lock();
        shared.situation.answer(&shared.members)
    }
}

/// Serves the peer port.
#[derive(Clone, Debug)]
pub(super) struct PeerPort {
    pub(super) local: LocalServer,
    pub(super) peers: Peers<PeerEvent, LoggedTxn>,
    pub(super) events: mpsc::Sender<ServerEvent>,
    pub(super) sockets: Arc<SocketBudget>,
    pub(super) stopping: CancellationToken,
}

impl PeerHandler for PeerPort {
    type Client = ();

    fn identity(&self) -> LocalIdentity {
        let Identity { node, ensemble, has_begun, .. } = self.local.situation().identity;
        let cluster = ensemble.filter(|_| has_begun).map(|ensemble| ensemble.id);
        LocalIdentity { node, cluster, committed: Version::ZERO }
    }

    fn security(&self) -> &Security {
        self.peers.dialer.security()
    }

    fn address_book(&self) -> &AddressBook {
        &self.peers.address_book
    }

    async fn serve(&self, handshake: Handshake, _client: Option<()>) -> Result<(), ConnectionError> {
        match handshake.role {
            Role::Peer { .. } | Role::Forwarder { .. } if !self.local.situation().accepts_replicas() => {
                Err(handshake
                    .refuse(ErrorCode::NotReady, "this server takes no part in replication now")
                    .await)
            }
            Role::Peer { node } => handshake.serve_peer(node, &self.peers).await,
            Role::Forwarder { node } => {
                let (reader, writer) = handshake.check_member(node).await?.accept().await?;
                let served = forwarding::accept(node, reader, writer, &self.events);
                self.stopping.run_until_cancelled(served).await.unwrap_or(Ok(()))
            }
            Role::Client { .. } => {
                let (mut reader, mut writer) = handshake.accept().await?;
                let Answer { introduction, status } = self.local.answer();
                frames::send(&mut writer, &introduction).await?;
                frames::send(&mut writer, &status).await?;
                frames::send(&mut writer, &(status.ledger, status.is_marked)).await?;
                // A mere probe closes the connection here.
                if let Ok(Ok(ledger)) = timeout(HELLO_TIMEOUT, frames::receive(&mut reader)).await {
                    self.local.witness(ledger).await;
                }
                Ok(())
            }
        }
    }
}

async fn connect(dialer: &Dialer, address: &str) -> Result<(Reader, Writer), ConnectionError> {
    let hello = Hello::new(None, Role::Client { name: "keeperd".to_owned() });
    dialer.connect(address, &hello, 1 << 20).await.map(|(reader, writer, _)| (reader, writer))
}

/// Sends the start counters to another server, and waits until it has stored them and closes the connection.
pub(super) async fn tell(dialer: &Dialer, address: &str, ledger: &Ledger) -> Result<(), ConnectionError> {
    let (mut reader, mut writer) = connect(dialer, address).await?;
    frames::send(&mut writer, ledger).await?;
    frames::receive::<Introduction>(&mut reader).await?;
    frames::receive::<ServerStatus>(&mut reader).await?;
    frames::receive::<(Option<Ledger>, bool)>(&mut reader).await?;
    reader.begin().await
}

/// Asks another server who it is, and what it holds.
pub(super) async fn probe(dialer: &Dialer, address: &str) -> Result<Answer, ConnectionError> {
    let (mut reader, _writer) = connect(dialer, address).await?;
    let receive = async {
        let introduction = frames::receive(&mut reader).await?;
        let mut status: ServerStatus = frames::receive(&mut reader).await?;
        (status.ledger, status.is_marked) = match frames::receive(&mut reader).await {
            // A server of 0.3.0 closes the connection here, without ending TLS first.
            Err(ConnectionError::Closed | ConnectionError::Io(_)) => (None, false),
            received => received?,
        };
        Ok(Answer { introduction, status })
    };
    timeout(HELLO_TIMEOUT, receive).await.unwrap_or(Err(ConnectionError::Silent))
}

/// Probes these addresses at once. Also returns the error of each that gave no answer.
pub(super) async fn survey(
    dialer: &Dialer,
    addresses: BTreeSet<String>,
    patience: Duration,
) -> (Survey, BTreeMap<String, ConnectionError>) {
    let results = join_all(addresses.iter().map(|address| timeout(patience, probe(dialer, address)))).await;
    let (mut survey, mut errors) = (Survey::default(), BTreeMap::new());
    for (address, result) in addresses.into_iter().zip(results) {
        match result.unwrap_or(Err(ConnectionError::Silent)) {
            Ok(answer) => drop(survey.answers.insert(address, answer)),
            Err(error) => {
                survey.closed.extend(error.is_connection_refused().then(|| address.clone()));
                errors.insert(address, error);
            }
        }
    }
    (survey, errors)
}
