//! The readiness of a node: whether it can serve writes and quorum reads.

use std::borrow::Borrow;
use std::sync::Arc;

use prometheus_client::registry::Registry;
use quorumkv_server::admin::{Monitored, Readiness};

use crate::shared::Node;

/// The source of health and metrics.
pub(crate) struct Admin(pub(crate) Arc<Node>);

impl Monitored for Admin {
    async fn readiness(&self) -> Readiness {
        if self.0.is_ready() {
            self.0.disk_remark().map_or(Readiness::Ready, Readiness::Degraded)
        } else {
            Readiness::NotReady(self.0.remarks())
        }
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        Some(self.0.metrics.registry())
    }
}
