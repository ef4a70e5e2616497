//! A real etcd: the one on the `PATH`, where `scripts/test` puts that of `scripts/debian-etcd`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::command::run;

use crate::packaged::Server;

/// What to do if a program of etcd is missing or old.
pub(crate) const ADVICE: &str =
    "use scripts/test, or put the output of `scripts/debian-etcd programs` first in PATH";

/// A cluster of one etcd on loopback. Dropping it kills it.
pub(crate) struct Etcd(Server);

impl Etcd {
    /// Starts it empty, and waits until it is healthy.
    pub(crate) async fn start() -> Result<Self> {
        Self::start_with(|_| Vec::new()).await
    }

    /// The same with more flags, which override the usual ones. `flags` gets the URL for clients.
    pub(crate) async fn start_with(flags: impl FnOnce(&str) -> Vec<String>) -> Result<Self> {
        let version = run(Command::new("etcd").arg("--version")).context(ADVICE)?;
        ensure!(!version.contains("etcd Version: 3.4."), "etcd 3.4 is no oracle: {ADVICE}");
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
