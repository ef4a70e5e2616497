//! A real etcd, from Debian's package.

use std::path::Path;

use anyhow::Result;

use crate::packaged::Server;

/// A cluster of one etcd on loopback. Dropping it kills it.
pub(crate) struct Etcd(Server);

impl Etcd {
    /// Starts it empty, and waits until it is healthy.
    pub(crate) async fn start() -> Result<Self> {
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
            .into()
        };
        Ok(Self(Server::start("etcd", arguments, ("GET /health HTTP/1.0\r\n\r\n", "\"true\"")).await?))
    }

    /// Where clients reach it, as `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }
}
