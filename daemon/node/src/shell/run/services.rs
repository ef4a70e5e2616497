//! The tasks through which the outside reaches a starting node: its signals and its ports.

use std::sync::Arc;

use kvd_election::Coordinator;
use quorumkv_server::admin;
use quorumkv_server::signals::StopSignals;

use super::Start;
use crate::admin::Admin;
use crate::config::PROFILE;
use crate::console::Console;
use crate::etcd;
use crate::fatal::die;
use crate::serve::{Clients, Forwarder, listen, run_forwarder};
use crate::shell::client_urls;
use crate::shell::listeners::Listeners;

impl Start {
    /// SIGTERM and SIGINT stop the node gracefully. A second signal terminates it immediately.
    pub(super) fn stop_on(&self, mut signals: StopSignals) {
        let (stopping, closing) = (self.node.stopping.clone(), self.closing.clone());
        let pod = self.node.settings.pod.clone();
        self.node.tasks.spawn(async move {
            let Some(name) = closing.run_until_cancelled(signals.next()).await else { return };
            tracing::info!("received {name}");
            let stop = async {
                if let Some(pod) = &pod {
                    stopping.run_until_cancelled(pod.before_stop()).await;
                }
                stopping.cancel();
            };
            let insist = async {
                let name = signals.next().await;
                die(&format!("received {name} again while stopping"));
            };
            closing.run_until_cancelled(async { tokio::join!(stop, insist) }).await;
        });
    }

    /// Accepts connections, and serves health and metrics, from the first moment on.
    pub(super) fn serve(&mut self, listeners: Listeners) {
        let node = &self.node;
        let (forwarder, forwards) = Forwarder::new(self.node.forwarded.clone());
        if let Some(config) = &self.config.etcd {
            let (native, mode) = (listeners.native[0].0.address(), self.config.etcd_mode.as_ref());
            let port = etcd::Port::new(
                node,
                forwarder.clone(),
                &self.hub,
                config,
                mode,
                native,
                self.closing.clone(),
            );
            self.until_closing(port.serve(listeners.etcd));
        }
        let request_bytes = self.config.etcd.as_ref().map_or(0, |etcd| etcd.limits.capped().bytes);
        let clients = Clients::new(Arc::clone(node), forwarder, Arc::clone(&self.hub), request_bytes);
        self.until_closing(clients.record_times(self.data_dir.log()));
        if let Some(listener) = listeners.console {
            let console =
                Console::new(clients.clone(), Arc::clone(&self.hub), &self.config, listener.address());
            node.tasks.spawn(Arc::clone(&console).serve(listener, self.closing.clone()));
            self.console = Some(console);
        }
        listen(listeners.native, &clients, &self.closing);
        self.until_closing(Arc::clone(&self.hub).run());
        if let Some(pod) = node.settings.pod.clone() {
            self.until_closing(pod.follow());
        }
        self.until_closing(run_forwarder(Arc::clone(node), forwards));
        if let Some(listener) = listeners.admin {
            let routes = admin::routes(PROFILE.name, Admin(Arc::clone(node)), &node.security);
            node.tasks.spawn(admin::serve(listener, routes, node.security.clone(), self.closing.clone()));
        }
    }

    /// Tells the other nodes where this one serves etcd's API and its console.
    pub(super) fn register_urls(&self, coordinator: &Coordinator) {
        let node = &self.node;
        let url = self.config.etcd.as_ref().map(|etcd| etcd.advertise.clone());
        self.until_closing(client_urls::keep(
            Arc::clone(node),
            url,
            coordinator.clone(),
            node.topology.client_urls.clone(),
        ));
        let url = self.console.as_ref().map(|console| console.url().to_owned());
        self.until_closing(client_urls::keep(
            Arc::clone(node),
            url,
            coordinator.of_consoles(),
            node.topology.console_urls.clone(),
        ));
    }
}
