//! Broker discovery through ZooKeeper or keeperd, with the same znodes as Kafka.
//!
//! | Znode | Holds |
//! |---|---|
//! | `brokers/ids/<number>` | ephemeral: where clients and other brokers reach this one, in Kafka's form with additions |
//! | `brokers/members` | the cluster's id, its first members, and its present voters |
//! | `brokers/starts/<node>` | a broker's [start counter](quorumkv_links::starts) |
//!
//! Only the first start depends on it. Afterwards the members are in the log, and while the registry is
//! unavailable a broker uses the last list that it read.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use quorumkv_links::starts::{COUNT_INTERVAL, StartVerdict, Starts};
use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::Timestamp;
use quorumkv_secure::{Mode, Security};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;

use super::records::{MembersRecord, Records};
use super::standing::Standing;
use super::znodes::{OperationError, Znodes};
use crate::core::Broker;
use crate::wire::address;

/// The session timeout, after which a silent broker is deregistered.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// The pause between two refreshes.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

const RESUMING: &str = "no quorum is left without older copies of data directories: once all voters run, the cluster continues from the newest data on any of them, and later records are lost";

/// What a [`Registry`] needs of its broker's machine.
pub trait Host {
    /// The start counter in the data directory; 0 if there is none.
    fn starts(&self) -> u64;

    /// Stores the start counter durably.
    fn write_starts(&self, count: u64) -> impl Future<Output = io::Result<()>>;

    /// A monotonic time.
    fn now(&self) -> Timestamp;

    /// Whether the registrations of brokers that were killed before this start have expired.
    fn has_outlived_sessions(&self) -> bool;

    /// A random id for a new cluster.
    fn new_cluster(&self) -> ClusterId;
}

/// A broker's side of the registry. All its IO goes through [`Host`] and [`Znodes`], so the simulator runs it
/// too.
#[derive(Debug)]
pub struct Registry<H> {
    /// The broker's machine.
    pub host: H,
    /// The number of brokers that form a new cluster.
    pub size: usize,
    /// The content of this broker's znode.
    pub me: Registration,
    /// This broker.
    pub node: NodeId,
    /// The cluster that this broker belongs to, if known.
    pub known: Option<Bootstrap>,
    /// The cluster whose place that one takes, after a rescue.
    pub replaces: Option<ClusterId>,
    /// When the start counter last grew under a leader, in this session.
    pub counted: Option<Timestamp>,
    /// The channels to the broker.
    pub findings: Findings,
    /// The channel from the broker.
    pub report: watch::Receiver<Report>,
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
    #[serde(flatten, skip_deserializing)]
    capabilities: Capabilities,
    /// Whether its data directory had no entry at its start.
    #[serde(default)]
    pub began_empty: bool,
    /// Whether its ports accept TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tls: bool,
}

/// The fields that are written only for 0.3.0. While a member's znode lacks one, a broker of 0.3.0 does not
/// compact, or refuses users and ACLs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Capabilities {
    compacts: bool,
    has_acls: bool,
}

impl Default for Capabilities {
    fn default() -> Self {
        Self { compacts: true, has_acls: true }
    }
}

/// Why a refresh of the registry failed.
#[derive(Debug, Error)]
pub enum RegistryError {
    /// An operation has failed.
    #[error(transparent)]
    ZooKeeper(#[from] OperationError),
    /// The broker id is in use.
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

pub(super) fn parse_hex(text: &str) -> Option<u64> {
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
            capabilities: Capabilities::default(),
            began_empty: false,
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

/// What a registry tells the broker.
#[derive(Debug)]
pub struct Findings {
    /// The registered brokers.
    pub brokers: watch::Sender<BTreeMap<i32, Registration>>,
    /// The initial members, once they are decided.
    pub first: watch::Sender<Option<Bootstrap>>,
    /// The voters that a leader has last published. They are sent before a verdict that rests on them.
    pub voters: watch::Sender<Vec<NodeId>>,
    /// The verdict on the data directory.
    pub standing: watch::Sender<Standing>,
}

/// What the broker tells the registry.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Whether it has had a leader since its start.
    pub(super) is_led: bool,
    /// Whether it has been without a leader for some time.
    pub(super) is_stranded: bool,
    /// Whether it has applied an entry of a leader's own epoch, since its start or since it was stranded.
    pub(super) has_committed: bool,
    /// The committed voters, if it leads.
    pub(super) voters: Option<Vec<NodeId>>,
}

impl<H: Host> Registry<H> {
    /// Judges the data directory, registers this broker, and reads the others.
    ///
    /// # Errors
    /// [`RegistryError`]. The next refresh continues.
    pub async fn refresh(&mut self, records: &Records<'_, impl Znodes>) -> Result<(), RegistryError> {
        let record = self.check_directory(records).await?;
        if self.findings.standing.borrow().objection().is_some() {
            return Ok(());
        }
        self.register(records).await?;
        let found = records.registered().await?;
        let Report { is_led, is_stranded, voters, .. } = self.report.borrow().clone();
        if *self.findings.brokers.borrow() != found {
            self.findings.brokers.send_replace(found.clone());
        }
        // Older copies do not register.
        if let Some((record, _)) = record.as_ref().filter(|_| is_stranded)
            && found.len() <= record.voters().len() / 2
        {
            self.admit_copies(records, record).await?;
        }
        let is_enough = found.len() >= self.size;
        let voters = mutant!(VotersNotPublished => None, else voters);
        let record = match record {
            None if is_enough => {
                records.write(&MembersRecord::founded_by(&found, self.host.new_cluster()), None).await?
            }
            Some((record, version)) if !is_led && is_enough && records.is_lost(&record, &found).await? => {
                tracing::warn!("all members have lost their data: forming a new, empty cluster");
                records
                    .write(&MembersRecord::founded_by(&found, self.host.new_cluster()), Some(version))
                    .await?
            }
            Some((record, version)) if voters.as_ref().is_some_and(|it| record.with_voters(it) != record) => {
                records.write(&record.with_voters(&voters.unwrap_or_default()), Some(version)).await?
            }
            record => record,
        };
        if self.known.is_none() {
            self.known = record.and_then(|(it, _)| it.bootstrap());
            self.findings.first.send_replace(self.known.clone());
        }
        if self.may_count() && self.counted.is_none_or(|at| self.host.now().since(at) >= COUNT_INTERVAL) {
            self.count(records, false).await?;
            self.counted = Some(self.host.now());
            self.findings
                .standing
                .send_if_modified(|it| std::mem::replace(it, Standing::Current) != Standing::Current);
        }
        Ok(())
    }

    /// Counts the stop of this broker, so that no copy from before it passes for the original.
    ///
    /// # Errors
    /// ZooKeeper has not confirmed the number.
    pub async fn count_stop(&self, records: &Records<'_, impl Znodes>) -> Result<(), RegistryError> {
        if self.may_count() { self.count(records, false).await } else { Ok(()) }
    }

    /// Finds the standing of the data directory. Returns the record of the members, which it restores if the registry
    /// has lost it, and replaces after a rescue.
    async fn check_directory(
        &self,
        records: &Records<'_, impl Znodes>,
    ) -> Result<Option<(MembersRecord, i32)>, RegistryError> {
        let standing = *self.findings.standing.borrow();
        if standing == Standing::Unknown {
            records.session.sync(&records.path("members")).await?;
        }
        let mut record = records.members().await?;
        let replaces = mutant!(RescueKeepsOldCluster => None, else self.replaces);
        if let Some(known) = &self.known
            && record.as_ref().is_none_or(|(it, _)| replaces.is_some() && it.cluster() == replaces)
        {
            record = records.write(&MembersRecord::of(known), record.map(|(_, version)| version)).await?;
        }
        if let Some((record, _)) = &record {
            self.findings.voters.send_replace(record.voters());
        }
        let own = self.known.as_ref().map(|(cluster, _)| *cluster);
        let own = mutant!(SupersededBrokerRuns => None, else own);
        let standing = match (&record, standing) {
            (Some((record, _)), _) if own.is_some() && record.cluster() != own => Standing::Superseded,
            (_, Standing::Unknown | Standing::OlderCopy) => {
                self.judge_start(records, record.as_ref()).await?
            }
            _ => standing,
        };
        self.findings.standing.send_replace(standing);
        Ok(record)
    }

    /// Compares the start counters, and counts this start. A broker that has never had a leader has none.
    async fn judge_start(
        &self,
        records: &Records<'_, impl Znodes>,
        record: Option<&(MembersRecord, i32)>,
    ) -> Result<Standing, RegistryError> {
        let ours = self.host.starts();
        match (records.starts(self.node).await?.unwrap_or_default().judge(ours), record) {
            (StartVerdict::Latest(_), _) if ours == 0 => Ok(Standing::Current),
            (StartVerdict::Latest(_), _) => self.count(records, false).await.map(|()| Standing::Current),
            (StartVerdict::OnlyCopies(_), _) => {
                self.count(records, true).await.map(|()| Standing::OnlyCopies)
            }
            (StartVerdict::Older(_), None) => Ok(Standing::OlderCopy),
            (StartVerdict::Older(count), Some((record, _))) => {
                records.store_starts(self.node, Starts { count, with_copy: true }).await?;
                let standing = records.census(record).await?.standing_of_copy(self.node);
                // A copy that nobody can replace must keep its vote.
                if standing == Standing::Replaceable && !self.host.has_outlived_sessions() {
                    return Ok(Standing::OlderCopy);
                }
                if standing == Standing::OnlyCopies {
                    tracing::warn!("{RESUMING}");
                    self.store(records, Starts { count: count.saturating_add(1), with_copy: true }).await?;
                }
                Ok(standing)
            }
        }
    }

    /// Takes the mark of a copy if no quorum is left without older copies, after which they vote.
    async fn admit_copies(
        &mut self,
        records: &Records<'_, impl Znodes>,
        record: &MembersRecord,
    ) -> Result<(), RegistryError> {
        let census = records.census(record).await?;
        if census.needs_copies(self.node) && !census.is_copy(self.node) {
            tracing::warn!("{RESUMING}");
            // The replica has to know before any copy does.
            self.findings.standing.send_replace(Standing::OnlyCopies);
            self.counted = None;
            self.count(records, true).await?;
        }
        Ok(())
    }

    /// Counting ends the mark of a copy, which has to stay until a quorum has the best log.
    fn may_count(&self) -> bool {
        mutant!(BrokerStartsNotCounted => return false);
        let (standing, report) = (*self.findings.standing.borrow(), self.report.borrow());
        report.is_led
            && (standing == Standing::Current || (standing == Standing::OnlyCopies && report.has_committed))
    }

    async fn count(&self, records: &Records<'_, impl Znodes>, with_copy: bool) -> Result<(), RegistryError> {
        self.store(records, Starts { count: self.host.starts().saturating_add(1), with_copy }).await
    }

    /// If the directory has no space for a number, the registry does not get it either.
    async fn store(&self, records: &Records<'_, impl Znodes>, starts: Starts) -> Result<(), RegistryError> {
        match self.host.write_starts(starts.count).await {
            Ok(()) => records.store_starts(self.node, starts).await?,
            Err(error) => tracing::debug!("cannot write the start counter: {error}"),
        }
        Ok(())
    }

    async fn register(&self, records: &Records<'_, impl Znodes>) -> Result<(), RegistryError> {
        let (session, ids) = (records.session, records.path("ids"));
        let path = format!("{ids}/{}", self.me.id);
        if session.owns(&path).await? {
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
        session.create(&ids, &[]).await?;
        let is_created =
            session.create_ephemeral(&path, &serde_json::to_vec(&self.me).unwrap_or_default()).await?;
        if is_created { Ok(()) } else { Err(RegistryError::Taken(self.me.id)) }
    }
}

#[cfg(test)]
mod tests;
