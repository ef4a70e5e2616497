//! The readiness of a node: whether it can serve writes and quorum reads.

use std::borrow::Borrow;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use quorumkv_scaling::Pod;
use quorumkv_secure::scram::Verifier;
use quorumkv_server::admin::{Monitored, Readiness};

use crate::shared::Node;

/// The source of health and metrics.
pub(crate) struct Admin(pub(crate) Arc<Node>);

impl Monitored for Admin {
    async fn readiness(&self) -> Readiness {
        if !self.0.is_ready() {
            return Readiness::NotReady(self.0.remarks());
        }
        let as_pod = self.0.settings.pod.as_ref().and_then(Pod::unreadiness);
        as_pod.or_else(|| self.0.health.disk_remark().map(Readiness::Degraded)).unwrap_or(Readiness::Ready)
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        Some(self.0.metrics.registry())
    }

    /// It passes no read barrier, because metrics are needed most when there is no quorum.
    async fn verifier(&self, user: &str) -> Option<Verifier> {
        let table = self.0.users.access().ok().filter(|_| !self.0.security.is_admin(user))?;
        Verifier::parse(table.user(user)?.verifier.as_ref()?.expose())
    }
}
