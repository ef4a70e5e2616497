//! A real etcd, from Debian's package.

use std::path::Path;

use anyhow::Result;

use crate::packaged::Server;

/// A cluster of one etcd on loopback. Dropping it kills it.
pub(crate) struct Etcd(Server);

impl Etcd {
    /// Starts it empty, and waits until it is healthy.
    pub(crate) async fn start() -> Result<Self> {
        Self::start_with(|_| Vec::new()).await
    }

    /// The same with more flags, which override the usual ones. `flags` gets the URL for clients.
    pub(crate) async fn start_with(flags: impl FnOnce(&str) -> Vec<String>) -> Result<Self> {
        let arguments = |directory: &Path, ports: &[u16]| {
            let [client, peer] = [ports[0], ports[1]].map(|port| format!("http://127.0.0.1:{port}"));
            let data = directory.join("data").display().to_string();
            [
                ("name", "n"),
                ("data-dir", &data),
                ("listen-client-urls", &client),
                ("advertise-client-urls", &client),
                ("listen-peer-urls", &peer),
                ("initial-advertise-peer-urls", &peer),
                ("initial-cluster", &format!("n={peer}")),
            ]
            .map(|(name, value)| format!("--{name}={value}"))
            .into_iter()
            .chain(flags(&client))
            .collect()
        };
        Ok(Self(Server::start("etcd", arguments, "GET /health HTTP/1.0\r\n\r\n", "\"true\"").await?))
    }

    /// Where clients reach it, as `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }
}
