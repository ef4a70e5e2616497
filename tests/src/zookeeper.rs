//! A real ZooKeeper for a test, or keeper in its place: started and removed by the test itself.
//!
//! ```no_run
//! use quorumkv_tests::zookeeper::ZooKeeper;
//!
//! let zookeeper = ZooKeeper::start(3)?;
//! println!("connect to {}", zookeeper.connect_string());
//! zookeeper.stop(0)?; // two of three go on serving
//! zookeeper.start_server(0)?; // on the same port, with the data it had
//! # Ok::<(), anyhow::Error>(())
//! ```
//!
//! The environment decides what is used:
//!
//! - `KV_TEST_ZOOKEEPER=embedded` (the default): this workspace's own keeper, as many `keeperd` processes as
//!   the test asks for. `KEEPERD_BIN` names another program.
//! - `KV_TEST_ZOOKEEPER=ensemble`: at least three of them, which elect a leader.
//! - `KV_TEST_ZOOKEEPER=docker`: Apache ZooKeeper in containers. `KV_TEST_ZOOKEEPER_IMAGE` names the image;
//!   otherwise it is `zookeeper:3.9` where that has been pulled, and else the image which
//!   `tests/zookeeper-image/build` makes.
//! - `KV_TEST_ZOOKEEPER=host:port[,host:port…]`: a ZooKeeper that runs already. Every test works below a path
//!   of its own, and a test that stops ZooKeeper fails.
//!
//! All functions block: starting takes one or two seconds, stopping half a second. An asynchronous test that
//! has background tasks should therefore use a multi-threaded runtime.

mod containers;
pub mod docker;
mod embedded;
mod existing;
mod image;
mod servers;

use std::env;
use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::certs::Certs;
use containers::Containers;
use embedded::Embedded;
use existing::Existing;
use servers::Servers;

pub use crate::process::reserve::{Lock, ReservedPort, random};

/// The variable that chooses between Docker, keeper and a ZooKeeper that runs already.
pub const ZOOKEEPER_VARIABLE: &str = "KV_TEST_ZOOKEEPER";
/// The variable that names the image to use in Docker.
pub const IMAGE_VARIABLE: &str = "KV_TEST_ZOOKEEPER_IMAGE";

/// The image that containers are made of. It is there, unless [`IMAGE_VARIABLE`] names one that Docker will
/// have to pull.
///
/// # Errors
/// There is none, and none can be built.
pub fn image() -> Result<String> {
    image::resolve()
}

/// A ZooKeeper ensemble that belongs to one test. Dropping it removes its containers or its process, or its
/// znodes.
#[derive(Debug)]
pub struct ZooKeeper {
    backend: Backend,
    /// Set if its servers require TLS and a login.
    certs: Option<Certs>,
}

#[derive(Debug)]
enum Backend {
    Docker(Containers),
    Embedded(Embedded),
    Existing(Existing),
}

impl ZooKeeper {
    /// Starts an ensemble of `servers` (1 or 3, or another odd number) and waits until all of them serve.
    ///
    /// A tick is 200 ms and sessions may have timeouts from 200 ms to 60 s.
    ///
    /// # Errors
    ///
    /// Says what to install or to start when Docker is missing, and shows the servers' logs when they do not
    /// serve.
    ///
    /// # Panics
    ///
    /// When `servers` is not odd.
    pub fn start(servers: usize) -> Result<Self> {
        assert!(servers % 2 == 1, "an ensemble has an odd number of servers, not {servers}");
        let choice = env::var_os(ZOOKEEPER_VARIABLE).unwrap_or_default().to_string_lossy().into_owned();
        let backend = match choice.as_str() {
            "docker" => Backend::Docker(Containers::start(servers)?),
            "" | "embedded" => Backend::Embedded(Embedded::start(servers, &[])?),
            "ensemble" => Backend::Embedded(Embedded::start(servers.max(3), &[])?),
            addresses if addresses.contains(':') => Backend::Existing(Existing::connect(addresses)?),
            _ => bail!(
                "{ZOOKEEPER_VARIABLE} must be `docker`, `embedded`, `ensemble` or host:port[,host:port…], not {choice:?}"
            ),
        };
        Ok(Self { backend, certs: None })
    }

    /// Like [`Self::start`], but always keepers, which require TLS and a login.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub fn start_secure(servers: usize, certs: &Certs) -> Result<Self> {
        let backend = Backend::Embedded(Embedded::start(servers, &[&certs.flag()])?);
        Ok(Self { backend, certs: Some(certs.clone()) })
    }

    /// The certificates of [`Self::start_secure`].
    pub const fn certs(&self) -> Option<&Certs> {
        self.certs.as_ref()
    }

    /// The directories with the data and the logs of its servers, if they are keepers.
    pub fn directories(&self) -> Vec<PathBuf> {
        match &self.backend {
            Backend::Embedded(embedded) => embedded.directories(),
            Backend::Docker(_) | Backend::Existing(_) => Vec::new(),
        }
    }

    /// Like [`Self::start`], but always Apache ZooKeeper in Docker, whatever the environment chooses.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub fn in_docker(servers: usize) -> Result<Self> {
        Ok(Self { backend: Backend::Docker(Containers::start(servers)?), certs: None })
    }

    /// Uses a ZooKeeper that runs already, below a path made for this test.
    ///
    /// `addresses` is `host:port[,host:port…][/path]`.
    pub fn at(addresses: &str) -> Result<Self> {
        Ok(Self { backend: Backend::Existing(Existing::connect(addresses)?), certs: None })
    }

    /// The connect string for clients: `host:port[,host:port…][/path]`. It never changes, whatever is
    /// stopped.
    pub fn connect_string(&self) -> String {
        match &self.backend {
            Backend::Docker(containers) => containers.connect_string(),
            Backend::Embedded(embedded) => embedded.connect_string(),
            Backend::Existing(existing) => existing.connect_string().to_owned(),
        }
    }

    /// The server that leads the ensemble now (0 for a single one), if one does.
    pub fn leader(&self) -> Result<Option<usize>> {
        self.servers("ask which server leads")?.leader()
    }

    /// Stops server `i` (counted from 0) with SIGTERM; its data stays.
    pub fn stop(&self, i: usize) -> Result<()> {
        self.servers("stop a server")?.stop(&[i])
    }

    /// Starts server `i` again, and waits until it serves if enough servers run for a quorum.
    pub fn start_server(&self, i: usize) -> Result<()> {
        self.servers("start a server")?.restart(&[i])
    }

    /// Kills server `i` with SIGKILL; its data stays.
    pub fn kill(&self, i: usize) -> Result<()> {
        self.servers("kill a server")?.kill(&[i])
    }

    /// Freezes server `i`: its connections stay open and nothing answers.
    pub fn pause(&self, i: usize) -> Result<()> {
        self.servers("pause a server")?.pause(i)
    }

    /// Resumes the paused server `i`.
    pub fn unpause(&self, i: usize) -> Result<()> {
        self.servers("unpause a server")?.unpause(i)
    }

    /// Stops all servers that run, with SIGTERM.
    pub fn stop_all(&self) -> Result<()> {
        let servers = self.servers("stop all servers")?;
        servers.stop(&servers.running()?)
    }

    /// Kills all servers that run, with SIGKILL.
    pub fn kill_all(&self) -> Result<()> {
        let servers = self.servers("kill all servers")?;
        servers.kill(&servers.running()?)
    }

    /// Starts all servers that do not run, and waits until all serve.
    pub fn start_all(&self) -> Result<()> {
        let servers = self.servers("start all servers")?;
        let running = servers.running()?;
        let stopped: Vec<usize> = (0..servers.len()).filter(|i| !running.contains(i)).collect();
        servers.restart(&stopped)
    }

    /// The servers, for operations that need the test to own them.
    fn servers(&self, action: &'static str) -> Result<&dyn Servers> {
        match &self.backend {
            Backend::Docker(containers) => Ok(containers),
            Backend::Embedded(embedded) => Ok(embedded),
            Backend::Existing(_) => bail!(
                "this test needs its own servers to {action}: set {ZOOKEEPER_VARIABLE} to `docker` or `embedded`"
            ),
        }
    }
}
