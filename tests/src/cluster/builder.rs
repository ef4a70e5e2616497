//! The builder of a test's cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use super::proxy::Links;
use super::secure::audit_file;
use super::{Cluster, Node, kvd_binary, mutant_binary, observer_of};
use crate::certs::Certs;
use crate::process::Process;
use crate::zookeeper::{ReservedPort, ZooKeeper};

/// So long that a leader which other tests starve is not replaced. A killed one is still replaced at once.
const PATIENT_FAILOVER: [&str; 2] = ["--session-timeout=8s", "--failover-timeout=5s"];

/// A short session, with kvd's own failover timeout.
const FAST_FAILOVER: [&str; 1] = ["--session-timeout=2s"];

/// Settings of a [`Cluster`] that is about to be started.
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `start`"]
pub struct ClusterBuilder {
    nodes: usize,
    spares: usize,
    memory: bool,
    root: String,
    failover: &'static [&'static str],
    proxied: bool,
    etcd: bool,
    secure: bool,
    mutant: Option<String>,
    certs: Option<Certs>,
    arguments: Vec<String>,
    arguments_of: BTreeMap<usize, Vec<String>>,
}

impl Default for ClusterBuilder {
    fn default() -> Self {
        Self {
            nodes: 3,
            spares: 0,
            memory: false,
            root: "/cluster".to_owned(),
            failover: &PATIENT_FAILOVER,
            proxied: false,
            etcd: false,
            secure: false,
            mutant: None,
            certs: None,
            arguments: Vec::new(),
            arguments_of: BTreeMap::new(),
        }
    }
}

impl ClusterBuilder {
    /// How many nodes; three unless set.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Number of spare nodes, which are neither started nor members; none by default.
    pub fn spares(mut self, spares: usize) -> Self {
        self.spares = spares;
        self
    }

    /// Uses in-memory storage: each start is like one with a lost disk.
    pub fn memory(mut self) -> Self {
        self.memory = true;
        self
    }

    /// Passes `--flag=value` to all nodes, overriding the harness's default.
    pub fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Gives node `i` an argument, as `--flag=value`.
    pub fn arg_of(mut self, i: usize, argument: impl Into<String>) -> Self {
        self.arguments_of.entry(i).or_default().push(argument.into());
        self
    }

    /// The root znode, such as `/other`. Clusters that share a ZooKeeper need different roots.
    pub fn root(mut self, root: impl Into<String>) -> Self {
        self.root = root.into();
        self
    }

    /// Lets the nodes reach each other through proxies, so that links can be cut. Needs a tokio runtime with
    /// more than one thread.
    pub fn proxied(mut self) -> Self {
        self.proxied = true;
        self
    }

    /// Replaces a silent leader after half a second, for a test that pauses or cuts off leaders. On a loaded machine,
    /// the leader may then change at any time.
    pub fn fast_failover(mut self) -> Self {
        self.failover = &FAST_FAILOVER;
        self
    }

    /// Lets all nodes serve etcd's API, at [`Cluster::etcd_url`].
    pub fn etcd(mut self) -> Self {
        self.etcd = true;
        self
    }

    /// Gives all nodes `--secure` and an audit log, and makes the harness's clients the administrator. The
    /// certificates are those of [`ZooKeeper::start_secure`]; any other ZooKeeper is reached without TLS.
    pub fn secure(mut self) -> Self {
        self.secure = true;
        self
    }

    /// Runs `kvd-mutant`, with the deliberate bug of this name.
    pub fn mutant(mut self, name: impl Into<String>) -> Self {
        self.mutant = Some(name.into());
        self
    }

    /// Starts the nodes and waits until all of them serve.
    ///
    /// # Errors
    /// They do not.
    pub async fn start(self, zookeeper: &ZooKeeper) -> Result<Cluster> {
        let cluster = self.spawn(zookeeper).await?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Like [`Self::start`], with a single ZooKeeper that belongs to the cluster.
    pub async fn start_with_zookeeper(self) -> Result<Cluster> {
        let zookeeper =
            if self.secure { ZooKeeper::start_secure(1, &Certs::new()?)? } else { ZooKeeper::start(1)? };
        let mut cluster = self.start(&zookeeper).await?;
        cluster.zookeeper = Some(zookeeper);
        Ok(cluster)
    }

    /// Like [`Self::start`], with a keeper in each node.
    pub async fn start_with_peers(self) -> Result<Cluster> {
        let first: Vec<usize> = (0..self.nodes).collect();
        let cluster = self.prepare_with_peers().await?;
        cluster.restart(&first).await?;
        Ok(cluster)
    }

    /// Like [`Self::prepare`], with a keeper in each node. `--peers` lists all nodes but the spares.
    pub async fn prepare_with_peers(self) -> Result<Cluster> {
        let nodes = self.nodes;
        let mut cluster = self.prepare("").await?;
        let peers = format!("--peers={}", cluster.endpoints()[..nodes].join(","));
        for node in &mut cluster.nodes {
            node.arguments.retain(|argument| !argument.starts_with("--zookeeper"));
            node.arguments.push(peers.clone());
        }
        Ok(cluster)
    }

    /// Starts the nodes, and does not wait for anything.
    ///
    /// # Errors
    /// A process cannot be started.
    pub async fn spawn(mut self, zookeeper: &ZooKeeper) -> Result<Cluster> {
        self.certs = zookeeper.certs().cloned();
        let nodes = self.nodes;
        let cluster = self.prepare(&zookeeper.connect_string()).await?;
        for i in 0..nodes {
            cluster.start_node(i)?;
        }
        Ok(cluster)
    }

    /// Reserves ports and creates directories, but leaves starting to [`Cluster::start_node`]. `zookeeper` is
    /// `host:port[,host:port…][/path]`, and need not be reachable.
    ///
    /// # Errors
    /// `kvd` cannot be built, there are no ports, or no directory can be made.
    pub async fn prepare(self, zookeeper: &str) -> Result<Cluster> {
        let binary = if self.mutant.is_some() { mutant_binary()? } else { kvd_binary()? };
        let directory = tempfile::Builder::new().prefix("quorumkv-cluster-").tempdir()?;
        let connect_string = format!("{zookeeper}{}", self.root);
        let certs = self.secure.then(|| self.certs.clone().map_or_else(Certs::new, Ok)).transpose()?;
        let mut nodes = Vec::new();
        let mut targets = Vec::new();
        for i in 0..self.nodes + self.spares {
            let (port, admin_port) = (ReservedPort::reserve()?, ReservedPort::reserve()?);
            let proxy = if self.proxied { Some(ReservedPort::reserve()?) } else { None };
            let advertised = proxy.as_ref().unwrap_or(&port).port();
            let data_dir = directory.path().join(format!("node-{i}"));
            let mut own = self.own_arguments(&connect_string, &data_dir);
            own.extend(self.failover.iter().map(|&flag| flag.to_owned()));
            if let Some(certs) = &certs {
                own.extend([certs.flag(), format!("--audit-log={}", audit_file(&data_dir).display())]);
                own.extend(self.certs.is_none().then(|| "--zookeeper-tls=off".to_owned()));
            }
            let ports = [("port", port.port()), ("admin-port", admin_port.port())];
            let etcd_port = self.etcd.then(ReservedPort::reserve).transpose()?;
            let ports = ports.into_iter().chain(etcd_port.as_ref().map(|port| ("etcd-listen", port.port())));
            let ports = ports.map(|(flag, port)| format!("--{flag}={port}"));
            let defaults =
                own.into_iter().chain(ports).chain([format!("--advertise=127.0.0.1:{advertised}")]);
            let arguments = self.with_settings(i, defaults);
            if let Some(proxy) = proxy {
                targets.push((proxy, port.port()));
            }
            nodes.push(Node {
                process: Process::new(
                    format!("node {i}"),
                    Some(directory.path().join(format!("node-{i}.log"))),
                ),
                endpoint: port.address().to_string(),
                data_dir,
                admin_port,
                etcd_port,
                binary: binary.clone(),
                mutant: self.mutant.clone(),
                arguments,
                port,
            });
        }
        let links = if self.proxied { Some(Links::start(targets).await?) } else { None };
        let tls = certs.as_ref().map(|certs| certs.tls_of("admin")).transpose()?;
        let observer = observer_of(nodes.iter().map(|node| node.endpoint.as_str()), tls.clone());
        Ok(Cluster { nodes, links, observer, certs, tls, directory: Some(directory), zookeeper: None })
    }

    fn own_arguments(&self, connect_string: &str, data_dir: &Path) -> Vec<String> {
        vec![
            format!("--zookeeper={connect_string}"),
            format!("--cluster-size={}", self.nodes),
            if self.memory {
                "--storage=memory".to_owned()
            } else {
                format!("--data-dir={}", data_dir.display())
            },
        ]
    }

    /// The test's arguments for node `i`, and those of `defaults` whose flags it does not set.
    fn with_settings(&self, i: usize, defaults: impl Iterator<Item = String>) -> Vec<String> {
        let mut arguments = self.arguments.clone();
        arguments.extend(self.arguments_of.get(&i).into_iter().flatten().cloned());
        let flag = |argument: &str| argument.split('=').next().unwrap_or_default().to_owned();
        let set: Vec<String> = arguments.iter().map(|argument| flag(argument)).collect();
        arguments.extend(defaults.filter(|default| !set.contains(&flag(default))));
        arguments
    }
}
