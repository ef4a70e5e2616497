//! The registry in ZooKeeper or keeperd, by which brokers find each other. They use the znodes that Kafka's
//! brokers use.
//!
//! | Znode | Holds |
//! |---|---|
//! | `brokers/ids/<number>` | ephemeral: where clients and other brokers reach this one, in Kafka's form with additions |
//! | `brokers/members` | the first members of the cluster; created once |
//!
//! Only the first start depends on it. From then on the members are in the log, and a broker whose
//! coordination is away goes on with what it has seen last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_zookeeper::{Config, ConnectString, OperationError, Reminder, Session, establish};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::core::Broker;
use crate::wire::address;

/// A broker that is silent for so long is taken from the list.
const SESSION: Duration = Duration::from_secs(6);

/// How often the list is read.
const INTERVAL: Duration = Duration::from_millis(500);

/// An operation without an answer for so long has failed.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping broker waits for ZooKeeper to end its session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The address of the registry, and the broker that registers.
#[derive(Clone, Debug)]
pub struct Registry {
    /// ZooKeeper's servers.
    pub servers: ConnectString,
    /// The prefix of all znodes: nothing, or a path.
    pub root: String,
    /// This broker.
    pub me: Registered,
    /// The cluster that it belongs to, if it knows that: the registry may have been lost since.
    pub known: Option<First>,
}

/// A broker, as it registers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registered {
    /// Its number.
    #[serde(default)]
    pub id: i32,
    /// Where clients reach it.
    pub host: String,
    /// See `host`.
    pub port: u16,
    /// Kafka's list of the same.
    pub endpoints: Vec<String>,
    /// The version of Kafka's form.
    pub version: u32,
    /// The place where it stands.
    #[serde(default)]
    pub rack: Option<String>,
    /// The port of its page, if it has one.
    #[serde(default)]
    pub page_port: Option<u16>,
    /// Its identity in the log, as 16 digits.
    pub node: String,
    /// Where other brokers reach it.
    pub peers: String,
    /// Whether it knows compacted segments.
    #[serde(default)]
    pub compacts: bool,
}

/// The first members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Members {
    cluster: String,
    members: Vec<Place>,
}

impl Members {
    fn of((cluster, members): &First) -> Self {
        let place = |member: &Member| Place {
            node: format!("{:016x}", member.node.get()),
            address: member.address.clone(),
        };
        let members = members.voters.iter().map(place).collect();
        Self { cluster: format!("{:016x}", cluster.get()), members }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Place {
    node: String,
    address: String,
}

/// Why the registry cannot be used now.
#[derive(Debug, Error)]
enum Unregistered {
    #[error(transparent)]
    ZooKeeper(#[from] OperationError),
    #[error("another broker with the number {0} is registered: give each its own --id")]
    Taken(i32),
}

fn number(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

impl Registered {
    /// A broker with this identity.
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
        }
    }

    /// Its identity in the log.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        number(&self.node).map(NodeId::new)
    }

    /// The address of its page, if it has one.
    #[must_use]
    pub fn page(&self) -> Option<String> {
        let host = &self.host;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        self.page_port.map(|port| format!("http://{host}:{port}"))
    }

    /// Where other brokers may reach its client port. The name that clients use may be none between brokers,
    /// and the advertised port may be open only under that name, so both names have to be tried.
    #[must_use]
    pub fn client_addresses(&self) -> Vec<String> {
        let peer_host = self.peers.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
        let hosts = peer_host.filter(|host| *host != self.host).into_iter().chain([&*self.host]);
        hosts.map(|host| address(host, self.port)).collect()
    }

    /// As clients see it.
    #[must_use]
    pub fn broker(&self) -> Broker {
        Broker { id: self.id, host: self.host.clone(), port: self.port, rack: self.rack.clone() }
    }
}

/// The cluster's identity and its first members.
pub type First = (ClusterId, Configuration);

impl Registry {
    /// Keeps this broker registered until `stopping` is cancelled, and publishes who else is. `first` gets the
    /// first members, which this broker decides with others if it is the last of so many to come.
    pub async fn run(
        self,
        size: usize,
        brokers: watch::Sender<BTreeMap<i32, Registered>>,
        first: watch::Sender<Option<First>>,
        stopping: CancellationToken,
    ) {
        let config = Config {
            connect: self.servers.clone(),
            session_timeout: SESSION,
            operation_timeout: ZOOKEEPER_TIMEOUT,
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
        brokers: &watch::Sender<BTreeMap<i32, Registered>>,
        first: &watch::Sender<Option<First>>,
    ) -> Result<(), Unregistered> {
        let ids = format!("{}/brokers/ids", self.root);
        self.register(session, &ids).await?;
        let mut found = BTreeMap::new();
        for name in session.children(&ids).await?.unwrap_or_default() {
            let Some((data, _)) = session.read(&format!("{ids}/{name}")).await? else { continue };
            // Others may have registered something of their own here.
            if let (Ok(id), Ok(broker)) = (name.parse(), serde_json::from_slice::<Registered>(&data)) {
                found.insert(id, Registered { id, ..broker });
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

    async fn register(&self, session: &Session, ids: &str) -> Result<(), Unregistered> {
        let path = format!("{ids}/{}", self.me.id);
        if session.owner(&path).await? == Some(session.id()) {
            return Ok(());
        }
        if let Some((data, _)) = session.read(&path).await? {
            // One that listens at the same place has lost its disk since.
            let is_own = |known: Registered| known.node == self.me.node || known.peers == self.me.peers;
            if !serde_json::from_slice(&data).is_ok_and(is_own) {
                return Err(Unregistered::Taken(self.me.id));
            }
            // It is from an earlier session.
            session.delete(&path).await?;
        }
        session.create(ids, &[]).await?;
        let is_created =
            session.create_ephemeral(&path, &serde_json::to_vec(&self.me).unwrap_or_default()).await?;
        if is_created { Ok(()) } else { Err(Unregistered::Taken(self.me.id)) }
    }

    /// The first members: as they were decided, or all that are registered once they are enough.
    async fn first(
        &self,
        session: &Session,
        size: usize,
        found: &BTreeMap<i32, Registered>,
    ) -> Result<Option<First>, Unregistered> {
        let path = format!("{}/brokers/members", self.root);
        let known = self.known.as_ref().map(Members::of);
        let is_enough = found.len() >= size && found.contains_key(&self.me.id);
        if known.is_some() || is_enough {
            let members = found.values().map(|it| Place { node: it.node.clone(), address: it.peers.clone() });
            let decided =
                Members { cluster: format!("{:016x}", rand::random::<u64>()), members: members.collect() };
            let data = serde_json::to_vec(&known.unwrap_or(decided)).unwrap_or_default();
            session.create(&path, &data).await?;
        }
        let Some((data, _)) = session.read(&path).await? else { return Ok(None) };
        let Ok(Members { cluster, members }) = serde_json::from_slice(&data) else { return Ok(None) };
        let members = members.into_iter().filter_map(|Place { node, address }| {
            Some(Member { node: NodeId::new(number(&node)?), address })
        });
        Ok(number(&cluster).map(|id| (ClusterId::new(id), Configuration::first(members.collect()))))
    }
}
