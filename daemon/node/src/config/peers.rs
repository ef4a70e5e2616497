//! The settings of a node that runs its own keeper.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;

use kvd_election::{HostPort, HostPortError};
use quorumkv_protocol::membership::MAX_MEMBERS;
use thiserror::Error;

use super::PROFILE;
use super::flags::Flags;

/// The checked settings of a node that needs no outside ZooKeeper.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeersConfig {
    /// The first members of a new cluster, or members of the cluster to join. They may include this node.
    pub addresses: Vec<HostPort>,
    /// When nodes without data found a cluster.
    pub founding: Founding,
    /// Nodes with different tokens do not share a new cluster.
    pub token: String,
    /// This member's name, if it is not its address.
    pub name: Option<String>,
    /// The URLs that the list of members shows for this node's port; empty for that of its address.
    pub peer_urls: Vec<String>,
    /// The URLs that the list of members shows for etcd's API; empty for that of `--etcd-advertise`.
    pub client_urls: Vec<String>,
    /// A directory that may hold etcd's `member/`, whose data the first start converts.
    pub etcd_dir: Option<PathBuf>,
    /// The directory of etcd's log, if that is not in `member/`.
    pub etcd_wal_dir: Option<PathBuf>,
    /// Whether this node becomes the only member of a new cluster, with the data that it has.
    pub force_new_cluster: bool,
}

/// How many of the listed nodes must run for a new cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Founding {
    /// All of them.
    All,
    /// A majority, as with etcd. The others are members that have not started yet.
    Majority,
    /// The node only joins a cluster that exists.
    Never,
}

/// Why `--peers` is refused.
#[derive(Debug, Error)]
pub enum PeersError {
    /// An outside ZooKeeper is given too.
    #[error(
        "--peers cannot be used with --{0}, since the nodes run their own keepers: leave out one of them"
    )]
    WithZooKeeper(&'static str),
    /// An entry is not an address.
    #[error("--peers: {0}")]
    Address(#[from] HostPortError),
    /// An address is listed twice.
    #[error("--peers lists {0} twice")]
    Duplicate(HostPort),
    /// The list is longer than a cluster can be.
    #[error("--peers lists more than {MAX_MEMBERS} nodes")]
    TooMany,
    /// `--cluster-size` is not the length of the list.
    #[error("--cluster-size {0} contradicts --peers, which lists {1}: leave it out")]
    Size(usize, usize),
    /// No entry is this machine's.
    #[error(
        "none of --peers is an address of this machine: list this node too, or add --host with its address"
    )]
    NotListed,
    /// Several entries could be this node.
    #[error("both {0} and {1} of --peers are on this machine: choose one with --host or --port")]
    Ambiguous(HostPort, HostPort),
}

impl PeersConfig {
    pub(crate) fn sorted_addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        addresses.sort_unstable();
        addresses
    }

    /// `None` without `--peers`.
    pub(super) fn from_flags(flags: &Flags) -> Result<Option<Self>, PeersError> {
        let Some(list) = &flags.peers else { return Ok(None) };
        if flags.zookeeper.is_some() {
            return Err(PeersError::WithZooKeeper("zookeeper"));
        }
        if flags.zookeeper_port.is_some() {
            return Err(PeersError::WithZooKeeper("zookeeper-port"));
        }
        let mut addresses = Vec::new();
        for entry in list.split(',').map(str::trim) {
            let address = match entry.parse::<HostPort>() {
                Err(HostPortError::NoPort(_)) => {
                    format!("{entry}:{}", flags.common.port.unwrap_or(PROFILE.port)).parse()?
                }
                parsed => parsed?,
            };
            if addresses.contains(&address) {
                return Err(PeersError::Duplicate(address));
            }
            if addresses.len() == MAX_MEMBERS {
                return Err(PeersError::TooMany);
            }
            addresses.push(address);
        }
        if let Some(size) = flags.cluster_size.filter(|size| *size != addresses.len()) {
            return Err(PeersError::Size(size, addresses.len()));
        }
        Ok(Some(Self {
            addresses,
            founding: Founding::All,
            token: String::new(),
            name: None,
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            etcd_dir: None,
            etcd_wal_dir: None,
            force_new_cluster: false,
        }))
    }
}

/// Fills in `--advertise`, `--host` and `--port` from this machine's entry of `--peers`, so that one command line
/// serves all machines.
pub(super) fn locate(
    flags: &mut Flags,
    resolve: impl Fn(&HostPort) -> Vec<IpAddr>,
) -> Result<(), PeersError> {
    let is_open = flags.advertise.is_none() && flags.pod_host.is_none();
    let Some(peers) = PeersConfig::from_flags(flags)?.filter(|_| is_open) else { return Ok(()) };
    let host =
        flags.common.host.as_deref().map(|host| host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    let is_own = |ip: &IpAddr| match host.filter(|host| !host.is_unspecified()) {
        Some(host) => host == *ip,
        None => UdpSocket::bind((*ip, 0)).is_ok(),
    };
    let resolved: Vec<_> = peers.addresses.iter().map(|address| (address, resolve(address))).collect();
    let is_one_machine = resolved.iter().all(|(_, ips)| ips.iter().any(IpAddr::is_loopback));
    let mut own: Vec<(&HostPort, IpAddr)> = resolved
        .iter()
        .filter(|(address, _)| flags.common.port.is_none_or(|port| port == address.port()))
        .filter_map(|(address, ips)| {
            let best = ips.iter().copied().filter(is_own).min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6()));
            Some((*address, best?))
        })
        .collect();
    if own.iter().any(|(address, _)| address.port() == PROFILE.port) {
        own.retain(|(address, _)| address.port() == PROFILE.port);
    }
    let (address, ip) = match own[..] {
        [only] => only,
        // A node that joins need not be listed.
        [] if host.is_some() || is_one_machine => return Ok(()),
        [] => return Err(PeersError::NotListed),
        [(first, _), (second, _), ..] => return Err(PeersError::Ambiguous(first.clone(), second.clone())),
    };
    // Debian resolves a machine's own name to 127.0.1.1, which is not where the others connect.
    let ip = match ip {
        ip if is_one_machine || !ip.is_loopback() || address.host().parse::<IpAddr>().is_ok() => ip,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let list: Vec<_> = peers.addresses.iter().map(HostPort::to_string).collect();
    flags.peers = Some(list.join(","));
    flags.advertise = Some(address.to_string());
    flags.common.host.get_or_insert_with(|| ip.to_string());
    flags.common.port = Some(address.port());
    Ok(())
}

/// The addresses of a host; none if its name is unknown, as that of a machine that has not started may be.
pub(super) fn resolve(address: &HostPort) -> Vec<IpAddr> {
    (address.host(), address.port()).to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
}
