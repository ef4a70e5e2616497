//! How a starting node finds its cluster and stays known in it: through an outside ZooKeeper, or through its peers.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use kvd_data_dir::Membership;
use kvd_election::{Config, Coordinator, ElectionEvent, EnrolPolicy};
use quorumkv_links::starts::StartsFile;
use quorumkv_zookeeper::Access;
use tokio::sync::mpsc;

use super::{End, Start};
use crate::fatal::die;
use crate::peers::{Directory, Mesh, Registration};
use crate::shared::unstarted::awaits_founders;
use crate::shared::{AWAITS_FOUNDERS, MemberProfile};
use crate::shell::conversion::Outcome;
use crate::shell::error::RunError;
use crate::shell::succession::Succession;
use crate::shell::{bootstrap, founding};

impl Start {
    pub(super) fn start_coordinator(&self) -> (Coordinator, mpsc::Receiver<ElectionEvent>) {
        let config = Config {
            session_timeout: self.config.session_timeout,
            ..Config::new(self.config.zookeeper.clone(), self.config.advertise.clone())
        };
        let config = match &self.mesh {
            Some(mesh) => {
                Config { access: Access::local(mesh.keeper()), peers: Some(mesh.clone()), ..config }
            }
            None => config.with_security(&self.config.common.security),
        };
        let (coordinator, events) = Coordinator::start(config, &self.node.tasks);
        // A node without a cluster has nothing to lead.
        coordinator.set_enrolment(EnrolPolicy::NEVER);
        (coordinator, events)
    }

    /// Enters the mesh of the node's cluster, which a first start has to find or found.
    pub(super) async fn enter_mesh(&mut self) -> Result<ControlFlow<End>, RunError> {
        let Some((mesh, peers)) = self.mesh.as_ref().zip(self.config.peers.as_ref()) else {
            return Ok(Continue(()));
        };
        let mut directory = match (self.data_dir.identity().membership.clone(), self.conversion.take()) {
            (_, Some(conversion)) => match conversion.form(&self.node, mesh, &mut self.data_dir).await? {
                Outcome::Continues(directory) => directory,
                Outcome::Enters(destination) => {
                    return Ok(Break(End::Converted(conversion, Box::new(destination))));
                }
            },
            (Some(Membership { cluster, configuration }), None) => Directory::new(cluster, configuration),
            (None, None) => founding::form(&self.node, peers, mesh, &mut self.data_dir).await?,
        };
        directory.commit(&self.node.state().configuration());
        if awaits_founders(&directory.configuration) && directory.configuration.is_voter(self.node.id) {
            tracing::info!("{AWAITS_FOUNDERS}");
        }
        self.succession = Succession::open(&self.config, directory.cluster).await?;
        mesh.enter(directory, peers, self.data_dir.peers());
        if let Some(succession) = self.succession.clone() {
            self.until_closing(succession.follow(
                Arc::clone(&self.node),
                Arc::clone(mesh),
                self.retreat.clone(),
            ));
        }
        Ok(Continue(()))
    }

    /// Keeps what the other nodes know of this one up to date. `mirroring` copies the members to an outside ZooKeeper.
    pub(super) fn register(
        &self,
        coordinator: &Coordinator,
        membership: Membership,
        is_member: bool,
        mirroring: impl Future<Output = ()> + Send + 'static,
    ) {
        if let Some(console) = &self.console {
            self.until_closing(Arc::clone(console).lend(coordinator.clone()));
        }
        if let Some(mesh) = &self.mesh {
            return self.register_with_peers(Arc::clone(mesh));
        }
        self.until_closing(mirroring);
        self.register_urls(coordinator);
        let (coordinator, stopping) = (coordinator.clone(), self.node.stopping.clone());
        self.until_closing(async move {
            if let Err(error) = bootstrap::check(&membership, is_member, &coordinator).await
                && !stopping.is_cancelled()
            {
                die(&error.to_string());
            }
        });
    }

    fn register_with_peers(&self, mesh: Arc<Mesh>) {
        let peers = self.config.peers.clone().expect("a node of a mesh has peers");
        let mut profile =
            MemberProfile { name: peers.name, peer_urls: peers.peer_urls, client_urls: peers.client_urls };
        if profile.client_urls.is_empty() {
            profile.client_urls.extend(self.config.etcd.as_ref().map(|etcd| etcd.advertise.clone()));
        }
        let console_url = self.console.as_ref().map(|console| console.url().to_owned());
        mesh.register(Registration { address: self.node.address.clone(), profile, console_url });
        let (outdated, stopping) = (self.outdated_signal.clone(), self.node.stopping.clone());
        let stored = StartsFile(self.data_dir.starts()).read().ok();
        self.until_closing(async move {
            mesh.outdated(stored).await;
            tracing::error!("a peer shows that the data directory is an older copy: restarting");
            outdated.cancel();
            stopping.cancel();
        });
    }
}
