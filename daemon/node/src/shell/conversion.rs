//! The first start on etcd's data. Every node converts its own copy. The one with the best log founds the cluster, and
//! the others join it under their ids of etcd (docs/design/peers.md#etcds-data).

use std::sync::Arc;

use kvd_data_dir::{DataDir, Membership};
use kvd_etcd_move::MoveError;
use kvd_etcd_move::directory::{self as etcd_dir, Prepared};
use quorumkv_protocol::membership::{Configuration, Member, Replacement};
use quorumkv_protocol::{ClusterId, NodeId};
use tokio::task::spawn_blocking;

use super::error::RunError;
use super::founding::{Arrival, arrive};
use crate::config::etcd_command::peer_urls;
use crate::config::{Config, Founding};
use crate::peers::{Announcement, Applicant, Application, Directory, EtcdData, Mesh};
use crate::shared::Node;
use crate::shared::unstarted::{NOBODY, PeerUrls};

/// etcd's data, converted and not in use yet.
#[derive(Debug)]
pub(super) struct Conversion {
    prepared: Prepared,
    others: Vec<OtherMember>,
    /// Whether this node was a voter of etcd.
    votes: bool,
}

#[derive(Debug)]
struct OtherMember {
    id: u64,
    urls: PeerUrls,
    votes: bool,
}

/// What becomes of the converted data.
pub(super) enum Outcome {
    /// It is dropped, because the node has joined this cluster.
    Joined(Directory),
    /// It has to be [installed](Conversion::install) as the data of this cluster.
    Founds(Membership),
}

impl Conversion {
    /// Converts etcd's data if there is any, and executes `--force-new-cluster`.
    pub(super) async fn prepare(config: &Config) -> Result<Option<Arc<Self>>, RunError> {
        let Some(peers) = config.peers.clone() else { return Ok(None) };
        let Some(etcd_dir) = peers.etcd_dir else { return Ok(None) };
        let (kvd_dir, address, is_forced) =
            (config.data_dir.clone(), config.advertise.to_string(), peers.force_new_cluster);
        let records_urls = config.etcd_mode.as_ref().is_some_and(|mode| mode.records_urls);
        let prepared = blocking(move || {
            let prepared = etcd_dir::prepare(&etcd_dir, peers.etcd_wal_dir.as_deref(), &kvd_dir)?;
            if prepared.is_none() && is_forced {
                kvd_etcd_move::force_new_cluster(&kvd_dir, &address)?;
            }
            // Only now, so that a refused start changes nothing.
            if records_urls && let Err(error) = peer_urls::record(&etcd_dir, &peers.peer_urls) {
                let dir = etcd_dir.display();
                tracing::warn!(
                    "keep --initial-advertise-peer-urls, which cannot be recorded in {dir}: {error}"
                );
            }
            Ok(prepared)
        });
        // A member that has never received an entry is like an empty node.
        let Some(prepared) = prepared.await?.filter(|it| it.position != (0, 0)) else { return Ok(None) };
        let own = prepared.members.iter().find(|member| member.id == prepared.member);
        if own.is_none() && !is_forced {
            return Err(RunError::RemovedFromEtcd(NodeId::new(prepared.member)));
        }
        let votes = is_forced || own.is_some_and(|own| !own.is_learner);
        let mut others = Vec::new();
        for member in prepared.members.iter().filter(|member| member.id != prepared.member && !is_forced) {
            let text = member.peer_urls.join(",");
            let urls = PeerUrls::parse(&text).ok_or(RunError::EtcdPeerUrls(text))?;
            others.push(OtherMember { id: member.id, urls, votes: !member.is_learner });
        }
        Ok(Some(Arc::new(Self { prepared, others, votes })))
    }

    /// Waits for a majority of etcd's voters, or for the cluster that they have founded.
    pub(super) async fn form(
        self: Arc<Self>,
        node: &Node,
        mesh: &Mesh,
        data_dir: &mut DataDir,
    ) -> Result<Outcome, RunError> {
        let Prepared { cluster, member, position, revision, .. } = self.prepared;
        let voters = self.others.iter().filter(|it| it.votes).filter_map(|it| it.urls.addresses().next());
        let mut addresses: Vec<String> = voters.chain(self.votes.then(|| node.address.clone())).collect();
        addresses.sort_unstable();
        let etcd = Some(EtcdData { cluster, member, position });
        let application = Application { addresses, token: String::new(), etcd, backs: None };
        match arrive(node, mesh, Applicant::new(application, None, Founding::Majority)).await {
            Arrival::Joins(directory) => {
                tracing::info!("joining the cluster that another member has founded with etcd's newest data");
                data_dir
                    .join(Membership { cluster: directory.cluster, configuration: Configuration::UNKNOWN })?;
                blocking(move || self.prepared.discard()).await?;
                Ok(Outcome::Joined(directory))
            }
            Arrival::Founds { present, absent } => {
                tracing::info!(revision, ?absent, "founding the cluster: this member has etcd's newest data");
                let configuration = self.configuration(&node.address, &present);
                Ok(Outcome::Founds(Membership { cluster: ClusterId::new(rand::random()), configuration }))
            }
        }
    }

    /// This node is the only voter, since nodes without the data must not be a quorum. etcd's other voters are promoted
    /// when they have caught up.
    fn configuration(&self, address: &str, present: &[Announcement]) -> Configuration {
        let own = Member { node: NodeId::new(self.prepared.member), address: address.to_owned() };
        let mut configuration = Configuration::first(vec![own]);
        for OtherMember { id, urls, votes } in &self.others {
            let is_it = |it: &&Announcement| {
                it.application.as_ref().and_then(|it| it.etcd).is_some_and(|it| it.member == *id)
            };
            // A node claims its id by the address that it advertises, which may be another name of etcd's.
            let renamed = present.iter().find(is_it).filter(|it| !urls.contains(&it.address));
            let (node, urls) = (NodeId::new(*id), urls.to_string());
            let address = match renamed.zip(urls.split_once("://")) {
                Some((renamed, (scheme, _))) => format!("{scheme}://{}", renamed.address),
                None => urls,
            };
            configuration.learners.push(Member { node, address });
            configuration.replacements.extend(votes.then_some(Replacement { old: NOBODY, new: node }));
        }
        configuration.learners.sort_by_key(|learner| learner.node);
        configuration.replacements.sort_by_key(|replacement| replacement.new);
        configuration
    }

    /// Makes the converted data that of the node, whose directory must be closed.
    pub(super) async fn install(self: Arc<Self>, membership: Membership) -> Result<(), RunError> {
        blocking(move || self.prepared.install(NodeId::new(self.prepared.member), &membership)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MoveError> + Send + 'static,
) -> Result<T, RunError> {
    let done =
        spawn_blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    done.map_err(|error| RunError::Conversion(Box::new(error)))
}
