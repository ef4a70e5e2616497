//! A cluster for a test: real `kvd` processes on ports and directories of their own, in front of a real
//! ZooKeeper.
//!
//! ```no_run
//! use quorumkv_tests::cluster::Cluster;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Cluster::builder().nodes(3).arg("--read-timeout=5s").start_with_zookeeper().await?;
//! cluster.client().put("key", "value").await?;
//! let leader = cluster.leader().await?;
//! cluster.kill(leader)?;
//! cluster.leader().await?; // another one
//! cluster.restart(&[leader]).await?;
//! cluster.end().await?; // checks that no node ended by itself
//! # Ok(())
//! # }
//! ```
//!
//! Dropping a cluster without [`Cluster::end`] means that the test failed: its directories are kept, and
//! their location and the ends of the logs are printed. No process is left behind in either case.
//!
//! Nodes are numbered from 0. Waits have generous deadlines and report the last observation on failure, so no
//! test needs to sleep or measure time.

pub(crate) mod admin;
mod builder;
pub mod compare_states;
mod proxy;
mod secure;
mod slow_disk;
pub mod writers;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorumkv_client::{Client, ClientBuilder, NodeRole, NodeStatus};
use quorumkv_secure::ClientTls;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::certs::Certs;
use crate::probe;
use crate::process::Process;
use crate::zookeeper::{ReservedPort, ZooKeeper};
use proxy::Links;

pub use crate::process::binaries::{
    KEEPERD_VARIABLE, KVCTL_VARIABLE, KVD_VARIABLE, brokerd_binary, example_directory, keeperd_binary,
    kvctl_binary, kvd_binary, mutant_binary, sequeld_binary,
};
pub use crate::process::wait::{TimedOut, WAIT_TIMEOUT, wait_until};
pub use admin::HttpAnswer;
pub use builder::ClusterBuilder;
pub use slow_disk::SlowDisk;

/// The timeout of a status request: a paused node never answers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of the harness's clients: longer than an election on a slow machine.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster of `kvd` processes that belongs to one test.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    links: Option<Links>,
    /// The client for status requests.
    observer: Client,
    /// The certificates of a secure cluster, and the administrator as a client of it.
    certs: Option<Certs>,
    tls: Option<ClientTls>,
    directory: Option<TempDir>,
    /// Set unless the test holds the ZooKeeper itself.
    zookeeper: Option<ZooKeeper>,
}

/// A node of a cluster, running or not.
#[derive(Debug)]
struct Node {
    process: Process,
    endpoint: String,
    data_dir: PathBuf,
    admin_port: ReservedPort,
    etcd_port: Option<ReservedPort>,
    binary: PathBuf,
    mutant: Option<String>,
    arguments: Vec<String>,
    port: ReservedPort,
}

impl Cluster {
    /// A builder for a cluster, of three nodes by default.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// How many nodes it has, running or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Where clients reach node `i`, as `host:port`.
    pub fn endpoint(&self, i: usize) -> &str {
        &self.nodes[i].endpoint
    }

    /// The endpoints of all nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.endpoint.clone()).collect()
    }

    /// Where etcd's clients reach node `i`, as `http://host:port`, or with `https` in a secure cluster.
    ///
    /// # Panics
    /// If the cluster was not built with [`ClusterBuilder::etcd`].
    pub fn etcd_url(&self, i: usize) -> String {
        format!("http{}://127.0.0.1:{}", if self.tls.is_some() { "s" } else { "" }, self.etcd_port(i))
    }

    fn etcd_port(&self, i: usize) -> u16 {
        self.nodes[i].etcd_port.as_ref().expect("the cluster was built with `etcd`").port()
    }

    /// Sends one HTTP/1.1 request to the [`etcd_url`](Self::etcd_url) of node `i`.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn etcd_http(&self, i: usize, method: &str, path: &str, body: &str) -> Result<HttpAnswer> {
        admin::request(self.etcd_port(i), self.tls.as_ref(), method, path, "*/*", body).await
    }

    /// The [`etcd_url`](Self::etcd_url) of each node.
    pub fn etcd_urls(&self) -> Vec<String> {
        (0..self.size()).map(|i| self.etcd_url(i)).collect()
    }

    /// The origin of the console of node `i`.
    pub fn console_url(&self, i: usize) -> String {
        let scheme = if self.certs.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.nodes[i].port.console_port())
    }

    /// The data directory of node `i`.
    pub fn data_dir(&self, i: usize) -> &Path {
        &self.nodes[i].data_dir
    }

    /// The log of node `i`, across restarts.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn log(&self, i: usize) -> Result<String> {
        Ok(self.nodes[i].process.read_log()?)
    }

    /// A new client of all nodes, with a deadline of 30 seconds.
    pub fn client(&self) -> Client {
        self.client_of(&(0..self.size()).collect::<Vec<_>>())
    }

    /// A new client that is given only these nodes. Writes still go to the leader once it has been named.
    ///
    /// # Panics
    /// If no nodes are given.
    pub fn client_of(&self, nodes: &[usize]) -> Client {
        client_with(nodes.iter().map(|&i| self.endpoint(i)), self.tls.clone())
    }

    /// The nodes whose processes run, paused ones included.
    pub fn running(&self) -> Vec<usize> {
        (0..self.size()).filter(|&i| self.nodes[i].process.is_running()).collect()
    }

    /// Starts the stopped node `i` on its existing data, without waiting for readiness.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_node(&self, i: usize) -> Result<()> {
        self.start_node_with(i, |_| {})
    }

    /// Starts node `i`, this once with the arguments that `change` makes of its own.
    ///
    /// # Errors
    /// As for [`start_node`](Self::start_node).
    pub fn start_node_with(&self, i: usize, change: impl FnOnce(&mut Vec<String>)) -> Result<()> {
        let Node { process, binary, mutant, arguments, .. } = &self.nodes[i];
        let mut arguments = arguments.clone();
        change(&mut arguments);
        let variable = mutant.iter().map(|mutant| ("QUORUMKV_MUTANT", mutant));
        process.spawn(process.command(binary)?.args(arguments).envs(variable))
    }

    /// The most memory that node `i` has had resident, in MiB.
    ///
    /// # Errors
    /// It does not run.
    pub fn peak_mib(&self, i: usize) -> Result<usize> {
        Ok((probe::peak_resident_bytes(self.pid(i)?)? >> 20).try_into()?)
    }

    /// Starts these stopped nodes, and waits until every running node serves.
    pub async fn restart(&self, nodes: &[usize]) -> Result<()> {
        nodes.iter().try_for_each(|&i| self.start_node(i))?;
        self.wait_ready().await
    }

    /// Stops these nodes with SIGTERM, one after the other.
    pub async fn stop(&self, nodes: &[usize]) -> Result<()> {
        for &i in nodes {
            self.terminate(i).await?;
        }
        Ok(())
    }

    /// Kills node `i` with SIGKILL.
    ///
    /// # Errors
    /// It does not run.
    pub fn kill(&self, i: usize) -> Result<()> {
        self.nodes[i].process.kill()
    }

    /// Stops node `i` with SIGTERM and waits for its exit.
    ///
    /// # Errors
    /// It is not running, or does not exit.
    pub async fn terminate(&self, i: usize) -> Result<ExitStatus> {
        self.nodes[i].process.signal(Signal::TERM)?;
        self.wait_ended(i).await
    }

    /// Waits for an expected exit of node `i`.
    ///
    /// # Errors
    /// It keeps running.
    pub async fn wait_ended(&self, i: usize) -> Result<ExitStatus> {
        self.nodes[i].process.wait_exit().await
    }

    /// The process id of node `i`.
    ///
    /// # Errors
    /// It does not run.
    pub fn pid(&self, i: usize) -> Result<u32> {
        self.nodes[i].process.pid()
    }

    /// Freezes node `i` (SIGSTOP): its connections stay open and nothing answers.
    ///
    /// # Errors
    /// It does not run.
    pub fn pause(&self, i: usize) -> Result<()> {
        self.nodes[i].process.signal(Signal::STOP)
    }

    /// Resumes the paused node `i` (SIGCONT).
    ///
    /// # Errors
    /// It does not run.
    pub fn resume(&self, i: usize) -> Result<()> {
        self.nodes[i].process.signal(Signal::CONT)
    }

    /// The status of node `i`.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn status(&self, i: usize) -> Result<NodeStatus> {
        let status = self.observer.with_timeout(STATUS_TIMEOUT).status(self.endpoint(i)).await;
        status.with_context(|| format!("node {i}"))
    }

    /// Waits until every running node serves.
    ///
    /// # Errors
    /// One does not, or has exited.
    pub async fn wait_ready(&self) -> Result<()> {
        for i in self.running() {
            self.wait_node_ready(i).await?;
        }
        Ok(())
    }

    /// Waits until node `i` serves.
    ///
    /// # Errors
    /// It does not, or has exited.
    pub async fn wait_node_ready(&self, i: usize) -> Result<NodeStatus> {
        let ready = async || {
            self.nodes[i].process.check_running()?;
            let status = self.status(i).await?;
            ensure!(status.ready, "node {i} is not ready: {}", status.remarks);
            Ok(status)
        };
        Ok(wait_until(WAIT_TIMEOUT, &format!("node {i} is ready"), ready).await?)
    }

    /// Starts a node that is no member, and waits until it has found its cluster, so that it can be added.
    ///
    /// # Errors
    /// It does not start, or does not find the cluster.
    pub async fn start_spare(&self, i: usize) -> Result<()> {
        self.start_node(i)?;
        let found = async || self.status(i).await?.cluster.context("it knows no cluster");
        wait_until(WAIT_TIMEOUT, &format!("node {i} has found its cluster"), found).await?;
        Ok(())
    }

    /// Waits until a running node leads the highest epoch that any running node knows.
    ///
    /// # Errors
    /// None does.
    pub async fn leader(&self) -> Result<usize> {
        self.leader_among(&self.running()).await
    }

    /// Like [`Self::leader`], but ignores the other nodes, which may be paused or partitioned.
    ///
    /// # Errors
    /// None of them leads.
    pub async fn leader_among(&self, nodes: &[usize]) -> Result<usize> {
        let leads = async || {
            let mut best = None;
            for &i in nodes {
                let Ok(status) = self.status(i).await else { continue };
                if best.as_ref().is_none_or(|(epoch, _, _)| *epoch <= status.epoch) {
                    let leads = status.role == NodeRole::Leader;
                    // Followers promise the leader's epoch, so the leader wins a tie.
                    if leads || best.as_ref().is_none_or(|(epoch, _, _)| *epoch < status.epoch) {
                        best = Some((status.epoch, i, leads));
                    }
                }
            }
            match best {
                Some((_, i, true)) => Ok(i),
                _ => bail!("no node is leader"),
            }
        };
        Ok(wait_until(WAIT_TIMEOUT, &format!("one of the nodes {nodes:?} leads"), leads).await?)
    }

    /// Runs `kvctl` against this cluster and waits for its exit.
    ///
    /// # Errors
    /// It cannot be built or spawned. Its exit status is in the output.
    pub async fn kvctl(&self, arguments: &[&str]) -> Result<Output> {
        self.run_kvctl(self.certs.as_ref().map(Certs::admin), arguments).await
    }

    /// Asks the admin port of node `i` for a path such as `/health/ready`.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn http(&self, i: usize, path: &str) -> Result<HttpAnswer> {
        admin::request(self.nodes[i].admin_port.port(), self.tls.as_ref(), "GET", path, "*/*", "").await
    }

    /// A metric of node `i` by its full name, summed over its labels; 0 if nothing was counted yet.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn metric(&self, i: usize, name: &str) -> Result<f64> {
        Ok(admin::metric(&self.http(i, "/metrics").await?.body, name))
    }

    /// Blocks both directions of all current and future connections from node `from` to node `to`. Held bytes
    /// are delivered when the link heals, unless the connection has been closed.
    ///
    /// Needs [`ClusterBuilder::proxied`]. Clients are not affected.
    ///
    /// # Errors
    /// Node `from` does not answer, and never has.
    ///
    /// # Panics
    /// If the cluster was not built with proxies.
    pub async fn cut(&self, from: usize, to: usize) -> Result<()> {
        let id = match self.links().id(from) {
            Some(id) => id,
            None => self.status(from).await?.node,
        };
        self.links().cut(from, id, to);
        Ok(())
    }

    /// Reverts [`Cluster::cut`] for these two nodes.
    ///
    /// # Panics
    /// If the cluster was not built with proxies.
    pub fn heal(&self, from: usize, to: usize) {
        self.links().heal(from, to);
    }

    /// Heals all links.
    ///
    /// # Panics
    /// If the cluster was not built with proxies.
    pub fn heal_all(&self) {
        self.links().heal_all();
    }

    /// Finishes a passed test: kills the nodes and deletes the directories.
    ///
    /// # Errors
    /// A node has exited unexpectedly or panicked.
    pub async fn end(mut self) -> io::Result<()> {
        for node in &self.nodes {
            node.process.check_not_exited()?;
        }
        self.observer.close().await;
        for node in &self.nodes {
            node.process.kill_if_running();
            node.process.check_no_panic()?;
        }
        self.directory.take().map_or(Ok(()), TempDir::close)
    }

    fn links(&self) -> &Links {
        self.links.as_ref().expect("links can only be cut in a cluster that was built with `proxied`")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &self.nodes {
            node.process.kill_if_running();
        }
        let Some(directory) = self.directory.take() else { return };
        let directory = directory.keep();
        eprintln!("the nodes' data and logs are kept in {}", directory.display());
        for (i, node) in self.nodes.iter().enumerate() {
            eprintln!("--- the log of node {i} ends with\n{}", node.process.log_tail());
        }
    }
}

pub(crate) fn client<'a>(endpoints: impl Iterator<Item = &'a str>) -> Client {
    client_with(endpoints, None)
}

fn client_with<'a>(endpoints: impl Iterator<Item = &'a str>, tls: Option<ClientTls>) -> Client {
    let builder = tls.into_iter().fold(client_builder(endpoints), ClientBuilder::tls);
    builder.connect().expect("the endpoints of a cluster are well formed")
}

/// Like a node, it may ask for the status on a plain port after `auth enable`.
fn observer_of<'a>(endpoints: impl Iterator<Item = &'a str>, tls: Option<ClientTls>) -> Client {
    let builder = tls.into_iter().fold(client_builder(endpoints).name("kvd observer"), ClientBuilder::tls);
    builder.connect().expect("the endpoints of a cluster are well formed")
}

fn client_builder<'a>(endpoints: impl Iterator<Item = &'a str>) -> ClientBuilder {
    Client::builder(endpoints).name("quorumkv-tests").timeout(CLIENT_TIMEOUT)
}
