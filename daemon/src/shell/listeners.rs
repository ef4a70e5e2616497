//! The ports of a node. All are bound before the storage is opened, so that a taken one ends the start at once.

use quorumkv_server::listener::{ListenError, Listener};

use crate::config::Config;

pub(super) struct Listeners {
    /// For clients and other nodes.
    pub(super) native: Listener,
    /// For health and metrics.
    pub(super) admin: Option<Listener>,
    /// For etcd's clients.
    pub(super) etcd: Option<Listener>,
}

impl Listeners {
    pub(super) fn bind(config: &Config) -> Result<Self, ListenError> {
        let (host, etcd) = (config.common.host, config.etcd.as_ref().map(|etcd| etcd.listen));
        Ok(Self {
            native: Listener::bind(host, config.common.port)?,
            admin: config.admin_port.map(|port| Listener::bind(host, port)).transpose()?,
            etcd: etcd.map(|address| Listener::bind(address.ip(), address.port())).transpose()?,
        })
    }
}
