//! Broker discovery through ZooKeeper or keeperd, with the same znodes as Kafka.
//!
//! | Znode | Holds |
//! |---|---|
//! | `brokers/ids/<number>` | ephemeral: where clients and other brokers reach this one, in Kafka's form with additions |
//! | `brokers/members` | the first members of the cluster; created once |
//!
//! Only the first start depends on it. Afterwards the members are in the log, and while the registry is
//! unavailable a broker uses the last list that it read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_secure::{Mode, Security};
use quorumkv_zookeeper::{Access, Config, ConnectString, OperationError, Reminder, Session, establish};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::core::Broker;
use crate::wire::address;

/// The session timeout, after which a silent broker is deregistered.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// How often the broker list is polled.
const INTERVAL: Duration = Duration::from_millis(500);

/// Timeout of one operation.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for its session to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The address of the registry, and the broker that registers.
#[derive(Clone, Debug)]
pub struct Registry {
    /// ZooKeeper's servers.
    pub servers: ConnectString,
    /// The chroot: empty, or a path.
    pub root: String,
    /// TLS and the login at ZooKeeper.
    pub access: Access,
    /// This broker.
    pub me: Registration,
    /// The cluster that this broker belongs to, if known. It is restored if the registry has lost its data.
    pub known: Option<Bootstrap>,
}

/// The content of a broker's znode.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registration {
    /// The broker id.
    #[serde(default)]
    pub id: i32,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// The same address as a Kafka listener.
    pub endpoints: Vec<String>,
    /// The version of Kafka's format.
    pub version: u32,
    /// The rack.
    #[serde(default)]
    pub rack: Option<String>,
    /// The console port, if any.
    #[serde(default)]
    pub page_port: Option<u16>,
    /// The node id, as 16 hexadecimal digits.
    pub node: String,
    /// The peer address.
    pub peers: String,
    /// Whether its release supports compacted segments.
    #[serde(default)]
    pub compacts: bool,
    /// Whether its release can decode users and ACLs in the log.
    #[serde(default)]
    pub has_acls: bool,
    /// Whether its ports accept TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tls: bool,
}

/// The content of the znode with the initial members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct MembersRecord {
    cluster: String,
    members: Vec<MemberRecord>,
}

impl MembersRecord {
    fn of((cluster, members): &Bootstrap) -> Self {
        let record = |member: &Member| MemberRecord {
            node: format!("{:016x}", member.node.get()),
            address: member.address.clone(),
        };
        let members = members.voters.iter().map(record).collect();
        Self { cluster: format!("{:016x}", cluster.get()), members }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct MemberRecord {
    node: String,
    address: String,
}

/// Why a refresh of the registry failed.
#[derive(Debug, Error)]
enum RegistryError {
    #[error(transparent)]
    ZooKeeper(#[from] OperationError),
    #[error("another broker with id {0} is registered: each needs a unique --id")]
    Taken(i32),
}

/// Kafka's name of the protocol that clients need at least. With a certificate they need no SASL.
#[must_use]
pub fn protocol(security: &Security) -> &'static str {
    match (security.tls() == Mode::Require, security.login() == Mode::Require) {
        (false, false) => "PLAINTEXT",
        (false, true) => "SASL_PLAINTEXT",
        (true, false) => "SSL",
        (true, true) => "SASL_SSL",
    }
}

fn parse_hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

impl Registration {
    /// The registration of a broker with this node id.
    #[must_use]
    pub fn new(broker: &Broker, node: NodeId, peers: String, page_port: Option<u16>) -> Self {
        Self {
            id: broker.id,
            host: broker.host.clone(),
            port: broker.port,
            endpoints: vec![format!("PLAINTEXT://{}:{}", broker.host, broker.port)],
            version: 5,
            rack: broker.rack.clone(),
            page_port,
            node: format!("{:016x}", node.get()),
            peers,
            compacts: true,
            has_acls: true,
            has_tls: false,
        }
    }

    /// Sets the endpoint's protocol and the TLS flag from the broker's security modes.
    #[must_use]
    pub fn secured(self, security: &Security) -> Self {
        let endpoints = vec![format!("{}://{}:{}", protocol(security), self.host, self.port)];
        Self { endpoints, has_tls: security.tls() != Mode::Off, ..self }
    }

    /// The node id.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        parse_hex(&self.node).map(NodeId::new)
    }

    /// The URL of its console, if any.
    #[must_use]
    pub fn page(&self) -> Option<String> {
        let scheme = if self.has_tls { "https" } else { "http" };
        self.page_port.map(|port| format!("{scheme}://{}", address(&self.host, port)))
    }

    /// The addresses at which peers may reach its client port. The advertised name may not resolve between
    /// brokers, and the advertised port may be open only under that name, so both hosts must be tried.
    #[must_use]
    pub fn client_addresses(&self) -> Vec<String> {
        let peer_host = self.peers.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
        let hosts = peer_host.filter(|host| *host != self.host).into_iter().chain([&*self.host]);
        hosts.map(|host| address(host, self.port)).collect()
    }

    /// The broker as clients see it.
    #[must_use]
    pub fn broker(&self) -> Broker {
        Broker { id: self.id, host: self.host.clone(), port: self.port, rack: self.rack.clone() }
    }
}

/// The cluster id and the initial members.
pub type Bootstrap = (ClusterId, Configuration);

impl Registry {
    /// Keeps this broker registered until `stopping` is cancelled, and publishes the registered brokers.
    /// `first` receives the initial members, which are decided once `size` brokers have registered.
    pub async fn run(
        self,
        size: usize,
        brokers: watch::Sender<BTreeMap<i32, Registration>>,
        first: watch::Sender<Option<Bootstrap>>,
        stopping: CancellationToken,
    ) {
        let config = Config {
            connect: self.servers.clone(),
            session_timeout: SESSION_TIMEOUT,
            operation_timeout: ZOOKEEPER_TIMEOUT,
            access: self.access.clone(),
        };
        let (pace, mut reminder) = (Arc::default(), Reminder::default());
        let mut current: Option<Session> = None;
        let keep_registered = async {
            loop {
                let earlier = current.take().map(|broken| broken.info());
                // An expired session is followed by a new one.
                let Ok(session) = establish(&config, &pace, earlier).await else { continue };
                let session = current.insert(session);
                while !session.is_broken() {
                    if let Err(reason) = self.refresh(session, size, &brokers, &first).await
                        && reminder.is_due()
                    {
                        tracing::warn!(zookeeper = self.servers.servers_text(), "not registered: {reason}");
                    }
                    sleep(INTERVAL).await;
                }
            }
        };
        stopping.run_until_cancelled(keep_registered).await;
        if let Some(session) = current {
            session.close(Instant::now() + CLOSE_TIMEOUT).await;
        }
    }

    async fn refresh(
        &self,
        session: &Session,
        size: usize,
        brokers: &watch::Sender<BTreeMap<i32, Registration>>,
        first: &watch::Sender<Option<Bootstrap>>,
    ) -> Result<(), RegistryError> {
        let ids = format!("{}/brokers/ids", self.root);
        self.register(session, &ids).await?;
        let mut found = BTreeMap::new();
        for name in session.children(&ids).await?.unwrap_or_default() {
            let Some((data, _)) = session.read(&format!("{ids}/{name}")).await? else { continue };
            // Other programs may have created znodes here.
            if let (Ok(id), Ok(broker)) = (name.parse(), serde_json::from_slice::<Registration>(&data)) {
                found.insert(id, Registration { id, ..broker });
            }
        }
        if first.borrow().is_none()
            && let Some(members) = self.first(session, size, &found).await?
        {
            first.send_replace(Some(members));
        }
        if *brokers.borrow() != found {
            brokers.send_replace(found);
        }
        Ok(())
    }

    async fn register(&self, session: &Session, ids: &str) -> Result<(), RegistryError> {
        let path = format!("{ids}/{}", self.me.id);
        if session.owner(&path).await? == Some(session.id()) {
            return Ok(());
        }
        if let Some((data, _)) = session.read(&path).await? {
            // A registration with the same peer address is this broker's from before it lost its disk.
            let is_own = |known: Registration| known.node == self.me.node || known.peers == self.me.peers;
            if !serde_json::from_slice(&data).is_ok_and(is_own) {
                return Err(RegistryError::Taken(self.me.id));
            }
            // The znode is left over from an earlier session.
            session.delete(&path).await?;
        }
        session.create(ids, &[]).await?;
        let is_created =
            session.create_ephemeral(&path, &serde_json::to_vec(&self.me).unwrap_or_default()).await?;
        if is_created { Ok(()) } else { Err(RegistryError::Taken(self.me.id)) }
    }

    /// Reads the initial members, first creating them if enough brokers are registered.
    async fn first(
        &self,
        session: &Session,
        size: usize,
        found: &BTreeMap<i32, Registration>,
    ) -> Result<Option<Bootstrap>, RegistryError> {
        let path = format!("{}/brokers/members", self.root);
        let known = self.known.as_ref().map(MembersRecord::of);
        let is_enough = found.len() >= size && found.contains_key(&self.me.id);
        if known.is_some() || is_enough {
            let members =
                found.values().map(|it| MemberRecord { node: it.node.clone(), address: it.peers.clone() });
            let decided = MembersRecord {
                cluster: format!("{:016x}", rand::random::<u64>()),
                members: members.collect(),
            };
            let data = serde_json::to_vec(&known.unwrap_or(decided)).unwrap_or_default();
            session.create(&path, &data).await?;
        }
        let Some((data, _)) = session.read(&path).await? else { return Ok(None) };
        let Ok(MembersRecord { cluster, members }) = serde_json::from_slice(&data) else { return Ok(None) };
        let members = members.into_iter().filter_map(|MemberRecord { node, address }| {
            Some(Member { node: NodeId::new(parse_hex(&node)?), address })
        });
        Ok(parse_hex(&cluster).map(|id| (ClusterId::new(id), Configuration::first(members.collect()))))
    }
}
