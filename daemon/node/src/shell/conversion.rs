//! The first start on etcd's data. Every node converts its own copy, and keeps it if the cluster begins with
//! an equal one (docs/design/peers.md#etcds-data).

use std::sync::Arc;

use kvd_data_dir::{DataDir, Membership};
use kvd_etcd_move::directory::{self as etcd_dir, EtcdMember, Prepared};
use kvd_etcd_move::{MoveError, Origin};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, EntryId, NodeId};
use tokio::task::spawn_blocking;

use super::error::RunError;
use super::founding::arrive;
use crate::config::etcd_command::peer_urls;
use crate::config::{Config, Founding};
use crate::peers::{Applicant, Application, Decision, Directory, EtcdData, Former, Mesh, Move, Stage};
use crate::shared::Node;
use crate::shared::unstarted::PeerUrls;

/// etcd's data, converted and not in use yet.
#[derive(Debug)]
pub(super) struct Conversion {
    prepared: Prepared,
    configuration: Configuration,
    origin: Origin,
}

/// What becomes of the converted data.
pub(super) enum Outcome {
    /// It is dropped, and the node continues with its directory, in this cluster.
    Continues(Directory),
    /// The node's directory has to be [replaced](Conversion::install).
    Enters(Destination),
}

/// The cluster in which a node takes the id of its member of etcd.
pub(super) struct Destination {
    directory: Directory,
    origin: Origin,
}

impl Conversion {
    /// Converts etcd's data if there is any that is new or wanted `again`, and executes `--force-new-cluster`.
    pub(super) async fn prepare(config: &Config, again: bool) -> Result<Option<Arc<Self>>, RunError> {
        let Some(peers) = config.peers.clone() else { return Ok(None) };
        let Some(etcd_dir) = peers.etcd_dir else { return Ok(None) };
        let (kvd_dir, address, is_forced) =
            (config.data_dir.clone(), config.advertise.to_string(), peers.force_new_cluster);
        let prepared = blocking(move || {
            let prepared = etcd_dir::prepare(&etcd_dir, peers.etcd_wal_dir.as_deref(), &kvd_dir, again)?;
            if prepared.is_none() && is_forced {
                kvd_etcd_move::force_new_cluster(&kvd_dir, &address)?;
            }
            Ok(prepared)
        });
        // A member that has never received an entry is like an empty node.
        let Some(prepared) = prepared.await?.filter(|it| it.position != (0, 0)) else { return Ok(None) };
        let own = Member { node: NodeId::new(prepared.member), address: config.advertise.to_string() };
        if !is_forced && prepared.members.iter().all(|member| member.id != prepared.member) {
            return Err(RunError::RemovedFromEtcd(own.node));
        }
        let configuration =
            if is_forced { Configuration::first(vec![own]) } else { configuration(&prepared.members)? };
        blocking(move || {
            let origin = prepared.configure(configuration.clone())?;
            Ok(Some(Arc::new(Self { prepared, configuration, origin })))
        })
        .await
    }

    /// Gives the settings the peer URLs of etcd's list of members.
    pub(super) fn adopt_urls(&self, config: &mut Config) {
        peer_urls::adopt(config, self.prepared.member, &self.prepared.members);
    }

    /// Waits for a majority of etcd's voters, or for the cluster that they have founded.
    pub(super) async fn form(
        &self,
        node: &Node,
        mesh: &Mesh,
        data_dir: &mut DataDir,
    ) -> Result<Outcome, RunError> {
        let former = data_dir.identity().membership.clone();
        let mut applicant = Applicant::new(self.application(&node.address), None, Founding::Majority);
        let has_data = node.state().applied() != EntryId::ZERO;
        applicant.former = former.as_ref().map(|it| Former { cluster: it.cluster, has_data });
        mesh.report_move(Move { origin: self.origin, stage: Stage::Waiting });
        Ok(match arrive(node, mesh, applicant).await {
            Decision::Found { absent, .. } => {
                tracing::info!(
                    revision = self.origin.revision,
                    ?absent,
                    "founding the cluster with this member's data"
                );
                let directory = Directory::new(ClusterId::new(rand::random()), self.configuration.clone());
                Outcome::Enters(Destination { directory, origin: self.origin })
            }
            Decision::Enter(directory, origin) => {
                let what = if origin == self.origin {
                    "the same data"
                } else {
                    "other data, which this one will fetch"
                };
                tracing::info!(
                    revision = origin.revision,
                    "joining the cluster that a member has founded with {what}"
                );
                Outcome::Enters(Destination { directory, origin })
            }
            Decision::Join(directory) => {
                tracing::info!("joining the cluster that has this member as an unstarted one");
                let membership =
                    Membership { cluster: directory.cluster, configuration: Configuration::UNKNOWN };
                let joined = self.prepared.record(directory.cluster, None, || Ok(data_dir.join(membership)?));
                joined.map_err(|error| RunError::Conversion(Box::new(error)))?;
                Outcome::Continues(directory)
            }
            Decision::Stay | Decision::Wait(_) => {
                let Membership { cluster, configuration } = former.expect("only a member stays");
                Outcome::Continues(Directory::new(cluster, configuration))
            }
        })
    }

    /// Replaces the node's directory, which must be closed.
    pub(super) async fn install(
        self: Arc<Self>,
        Destination { directory, origin }: Destination,
    ) -> Result<(), RunError> {
        blocking(move || {
            let Directory { cluster, configuration, .. } = directory;
            if origin == self.origin {
                return self.prepared.install(cluster, origin);
            }
            let configuration = as_learner(configuration, NodeId::new(self.prepared.member));
            self.prepared.install_empty(Membership { cluster, configuration }, origin)
        })
        .await
    }

    fn application(&self, address: &str) -> Application {
        let Prepared { cluster, member, position, .. } = self.prepared;
        let address_of = |voter: &Member| match PeerUrls::parse(&voter.address) {
            _ if voter.node.get() == member => address.to_owned(),
            Some(urls) => first_address(&urls),
            None => voter.address.clone(),
        };
        let mut addresses: Vec<String> = self.configuration.voters.iter().map(address_of).collect();
        addresses.sort_unstable();
        Application {
            addresses,
            token: String::new(),
            etcd: Some(EtcdData { cluster, member, position }),
            backs: None,
        }
    }
}

/// etcd's members, as every copy of the data gives them.
fn configuration(members: &[EtcdMember]) -> Result<Configuration, RunError> {
    let voters = || members.iter().filter(|it| !it.is_learner);
    // An empty node can claim the id of a member that has never started, but only from a leader.
    let needs_all = voters().filter(|it| !it.name.is_empty()).count() <= voters().count() / 2;
    let mut configuration = Configuration::UNKNOWN;
    for EtcdMember { id, name, peer_urls, is_learner } in members {
        let text = peer_urls.join(",");
        let urls = PeerUrls::parse(&text).ok_or(RunError::EtcdPeerUrls(text))?;
        let address = if name.is_empty() && !needs_all { urls.to_string() } else { first_address(&urls) };
        let role = if *is_learner { &mut configuration.learners } else { &mut configuration.voters };
        role.push(Member { node: NodeId::new(*id), address });
    }
    Ok(configuration)
}

fn first_address(urls: &PeerUrls) -> String {
    urls.addresses().next().expect("there is a URL")
}

/// The members as a node takes them until it has received the data. As a learner, it gives a candidate its
/// promise, but neither leads nor answers reads. So nodes without the data are never a quorum by themselves.
fn as_learner(members: Configuration, node: NodeId) -> Configuration {
    let learners = members.member(node).cloned().into_iter().collect();
    let voters = members.voters.into_iter().filter(|voter| voter.node != node).collect();
    Configuration { learners, ..Configuration::first(voters) }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MoveError> + Send + 'static,
) -> Result<T, RunError> {
    let done =
        spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    done.map_err(|error| RunError::Conversion(Box::new(error)))
}
