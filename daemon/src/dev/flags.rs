//! The settings of `kvd dev`, and their meaning.

use std::path::PathBuf;

use clap::Args;
use quorumkv_protocol::membership::MAX_MEMBERS;
use quorumkv_zookeeper::{ConnectString, DEFAULT_PORT};

use super::DevError;

/// The distance between a node's port and its port for health and metrics, which is also the default of a
/// node.
const ADMIN_OFFSET: u16 = 1000;

/// The first port of etcd's API, unless another is chosen. etcd's clients use it by default.
const ETCD_PORT: u16 = 2379;

/// The host of everything that `kvd dev` starts. The cluster is only for this machine.
pub(super) const HOST: &str = "127.0.0.1";

/// The flags of `kvd dev`.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = EXAMPLES)]
pub struct DevFlags {
    /// Number of nodes [default: 3, or as many as --data-dir has]
    #[arg(long, value_name = "N")]
    pub nodes: Option<usize>,
    /// Port of the first node; the others have the next ones, and the ports for health and metrics are 1000
    /// above [default: 5000, or as --data-dir has it]
    #[arg(long, value_name = "PORT")]
    pub base_port: Option<u16>,
    /// Directory that keeps the data, and with it the number and ports of the nodes, for the next start
    /// [default: a temporary one, deleted at the end, or by the next start if this one is killed]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Use a running ZooKeeper, and start no keeper
    #[arg(long, value_name = "HOST[:PORT][,…][/ROOT]", conflicts_with = "keeper_port")]
    pub zookeeper: Option<String>,
    /// Port of the keeper [default: 2181, or as --data-dir has it]
    #[arg(long, value_name = "PORT")]
    pub keeper_port: Option<u16>,
    /// Number of keepers in the ensemble: 1, 3, 5, 7 or 9. Their client ports start at --keeper-port, and
    /// their peer ports are 100 higher [default: 1, or as many as --data-dir has]
    #[arg(long, value_name = "N", conflicts_with = "zookeeper")]
    pub keepers: Option<usize>,
    /// Serve etcd's API too, from port 2379 on, and print lines for etcdctl and curl
    #[arg(long)]
    pub etcd: bool,
    /// Port of the first node for etcd's API; the others have the next ones. Implies --etcd; 0 for none
    /// [default: as --data-dir has it]
    #[arg(long, value_name = "PORT")]
    pub etcd_port: Option<u16>,
    /// Require TLS and a login, with certificates that are made in the directory [default: as --data-dir has it]
    #[arg(long)]
    pub secure: bool,
    /// Restart nodes that exit, for any reason
    #[arg(long)]
    pub restart: bool,
    /// Whether the cluster gets a znode of its own below the root that `zookeeper` names, too.
    #[arg(skip)]
    pub is_below_root: bool,
}

const EXAMPLES: &str = "Examples:\n  \
    kvd dev                                # 127.0.0.1:5000, 5001, 5002; all is deleted at the end\n  \
    kvd dev --data-dir dev-data --restart  # keeps the data; nodes that end come back\n  \
    kvd dev --etcd                         # etcd's API too, on 127.0.0.1:2379, 2380, 2381\n  \
    kvd dev --secure                       # TLS and logins; prints the line that makes kvctl the administrator\n  \
    kvd dev --nodes 5 --base-port 7000 --keeper-port 7100\n  \
    kvd dev --keepers 3                    # an ensemble of keepers, as in production\n  \
    kvd dev --zookeeper 127.0.0.1:2181     # with a real ZooKeeper";

/// The keepers of a cluster, which run in the process of `kvd dev`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Keepers {
    pub(super) count: usize,
    /// The port of the first.
    pub(super) port: u16,
}

impl Keepers {
    /// The distance between a keeper's port for clients and its port for other keepers.
    const PEER_OFFSET: u16 = 100;

    /// The ports for clients.
    pub(super) fn ports(self) -> impl Iterator<Item = u16> {
        (0..self.count).map(move |i| self.port + u16::try_from(i).expect("there are few"))
    }

    /// The ports for other keepers, if there are any.
    pub(super) fn peer_ports(self) -> impl Iterator<Item = u16> {
        self.ports().filter(move |_| self.count > 1).map(|port| port + Self::PEER_OFFSET)
    }

    fn check(self, shape: Shape) -> Result<Self, DevError> {
        if self.count > 9 || self.count.is_multiple_of(2) {
            return Err(DevError::Usage(format!("--keepers must be 1, 3, 5, 7 or 9, not {}", self.count)));
        }
        let Self { port, .. } = self;
        let is_possible = port > 0 && port <= u16::MAX - 2 * Self::PEER_OFFSET;
        if !is_possible
            || shape.ports().any(|taken| self.ports().chain(self.peer_ports()).any(|own| own == taken))
        {
            let reason = format!("--keeper-port {port}: choose a port that no node has, and not 0");
            return Err(DevError::Usage(reason));
        }
        Ok(self)
    }
}

/// The number of nodes and their ports. They are the same at every start with one directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Shape {
    pub(super) nodes: usize,
    pub(super) base_port: u16,
}

impl Shape {
    pub(super) const DEFAULT: Self = Self { nodes: 3, base_port: 5000 };

    /// The port of node `i`.
    pub(super) fn port(self, i: usize) -> u16 {
        self.base_port + u16::try_from(i).expect("a cluster is smaller than a u16")
    }

    /// The port for health and metrics of node `i`.
    pub(super) fn admin_port(self, i: usize) -> u16 {
        self.port(i) + ADMIN_OFFSET
    }

    /// The address of node `i` for clients.
    pub(super) fn endpoint(self, i: usize) -> String {
        format!("{HOST}:{}", self.port(i))
    }

    /// The flags for this shape, such as `--nodes 3 --base-port 5000`.
    pub(super) fn flags(self) -> String {
        format!("--nodes {} --base-port {}", self.nodes, self.base_port)
    }

    /// All ports that the nodes listen on.
    pub(super) fn ports(self) -> impl Iterator<Item = u16> {
        (0..self.nodes).flat_map(move |i| [self.port(i), self.admin_port(i)])
    }

    /// Checks that such a cluster is possible.
    pub(super) fn check(self) -> Result<Self, DevError> {
        if !(1..=MAX_MEMBERS).contains(&self.nodes) {
            return Err(DevError::Usage(format!("--nodes must be 1 to {MAX_MEMBERS}")));
        }
        let highest = usize::from(self.base_port) + usize::from(ADMIN_OFFSET) + self.nodes - 1;
        if self.base_port == 0 || highest > usize::from(u16::MAX) {
            let most = usize::from(u16::MAX) - usize::from(ADMIN_OFFSET) - self.nodes + 1;
            return Err(DevError::Usage(format!("--base-port must be 1 to {most} for this many nodes")));
        }
        Ok(self)
    }
}

/// The ports at which the nodes serve etcd's API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EtcdPorts {
    pub(super) first: u16,
    nodes: usize,
}

impl EtcdPorts {
    /// Checks that a cluster of this shape can have the ports from `first` on.
    fn new(first: u16, shape: Shape) -> Result<Self, DevError> {
        let most = usize::from(u16::MAX) - shape.nodes + 1;
        if usize::from(first) > most {
            return Err(DevError::Usage(format!("--etcd-port must be at most {most} for this many nodes")));
        }
        let ports = Self { first, nodes: shape.nodes };
        ports.check_apart_from(shape.ports()).map(|()| ports)
    }

    /// Checks that none of these ports is one of the cluster's others.
    pub(super) fn check_apart_from(self, mut others: impl Iterator<Item = u16>) -> Result<(), DevError> {
        match others.find(|&other| self.all().any(|own| own == other)) {
            Some(port) => Err(DevError::Usage(format!(
                "etcd's API would need port {port}, which a node or a keeper has: choose another --etcd-port"
            ))),
            None => Ok(()),
        }
    }

    /// The port of node `i`.
    fn port(self, i: usize) -> u16 {
        self.first + u16::try_from(i).expect("a cluster is smaller than a u16")
    }

    /// The address of node `i`.
    pub(super) fn endpoint(self, i: usize) -> String {
        format!("{HOST}:{}", self.port(i))
    }

    /// The ports of all nodes.
    pub(super) fn all(self) -> impl Iterator<Item = u16> {
        (0..self.nodes).map(move |i| self.port(i))
    }
}

/// The wanted coordination service.
#[derive(Clone, Debug)]
pub(super) enum Coordination {
    /// Keepers in this process.
    Keepers(Keepers),
    /// A running ZooKeeper. `has_root` says whether the user named a root, and `is_ours` whether the cluster
    /// gets a znode of its own.
    ZooKeeper { connect: ConnectString, has_root: bool, is_ours: bool },
}

impl DevFlags {
    /// The coordination service for a cluster of this shape. `keeper_port` is the chosen port of the first
    /// keeper, and `keepers` how many the directory has.
    pub(super) fn coordination(
        &self,
        shape: Shape,
        keeper_port: Option<u16>,
        keepers: Option<usize>,
    ) -> Result<Coordination, DevError> {
        let Some(text) = &self.zookeeper else {
            let count = self.keepers.or(keepers).unwrap_or(1);
            if let Some(known) = keepers.filter(|&known| known != count) {
                return Err(DevError::Usage(format!(
                    "--keepers {count}: this directory has {known}, which stays so"
                )));
            }
            let keepers = Keepers { count, port: keeper_port.unwrap_or(DEFAULT_PORT) };
            return Ok(Coordination::Keepers(keepers.check(shape)?));
        };
        match text.parse() {
            Ok(connect) => {
                let has_root = text.contains('/');
                Ok(Coordination::ZooKeeper { connect, has_root, is_ours: self.is_below_root || !has_root })
            }
            Err(error) => Err(DevError::Usage(format!("--zookeeper: {error}"))),
        }
    }

    /// The ports of etcd's API, if it is served: from the flags, or else from the directory.
    pub(super) fn etcd_ports(
        &self,
        shape: Shape,
        remembered: Option<u16>,
    ) -> Result<Option<EtcdPorts>, DevError> {
        let first = self.etcd_port.or(remembered).or(self.etcd.then_some(ETCD_PORT));
        first.filter(|&first| first != 0).map(|first| EtcdPorts::new(first, shape)).transpose()
    }

    /// The shape of the cluster: from the flags, or else from the directory.
    pub(super) fn shape(&self, remembered: Option<Shape>) -> Result<Shape, DevError> {
        let other = remembered.unwrap_or(Shape::DEFAULT);
        let wanted = Shape {
            nodes: self.nodes.unwrap_or(other.nodes),
            base_port: self.base_port.unwrap_or(other.base_port),
        };
        match remembered {
            Some(remembered) if remembered != wanted => {
                Err(DevError::OtherShape { remembered: remembered.flags() })
            }
            _ => wanted.check(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_remembers_its_cluster() {
        let old = Shape { nodes: 5, base_port: 7000 };
        assert_eq!(DevFlags::default().shape(None).expect("a shape"), Shape::DEFAULT);
        assert_eq!(DevFlags::default().shape(Some(old)).expect("a shape"), old);
        let same = DevFlags { nodes: Some(5), ..DevFlags::default() };
        assert_eq!(same.shape(Some(old)).expect("a shape"), old);
        let other = DevFlags { nodes: Some(3), ..DevFlags::default() };
        let error = other.shape(Some(old)).expect_err("another number of nodes").to_string();
        assert!(error.contains("--nodes 5 --base-port 7000"), "{error}");
    }

    #[test]
    fn the_flags_choose_the_ports_of_etcd_before_the_directory_does() {
        for (etcd, etcd_port, remembered, expected) in [
            (false, None, None, vec![]),
            (true, None, None, vec![2379, 2380, 2381]),
            (false, None, Some(7000), vec![7000, 7001, 7002]),
            (true, None, Some(7000), vec![7000, 7001, 7002]),
            (false, Some(65_533), Some(7000), vec![65_533, 65_534, 65_535]),
            (false, Some(0), Some(7000), vec![]),
        ] {
            let flags = DevFlags { etcd, etcd_port, ..DevFlags::default() };
            let ports = flags.etcd_ports(Shape::DEFAULT, remembered).expect("possible ports");
            assert_eq!(ports.into_iter().flat_map(EtcdPorts::all).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn invalid_input_is_refused_with_a_remedy() {
        let shape = |nodes, base_port| DevFlags {
            nodes: Some(nodes),
            base_port: Some(base_port),
            ..DevFlags::default()
        };
        for (flags, words) in [
            (shape(0, 5000), "--nodes must be 1 to 64"),
            (shape(65, 5000), "--nodes must be 1 to 64"),
            (shape(3, 0), "1 to 64533"),
            (shape(3, 64_534), "1 to 64533"),
        ] {
            let error = flags.shape(None).expect_err(words).to_string();
            assert!(error.contains(words), "{error}");
        }
        assert!(shape(3, 64_533).shape(None).is_ok());
        for port in [0, 5002, 6000] {
            let coordination = DevFlags::default().coordination(Shape::DEFAULT, Some(port), None);
            let error = coordination.expect_err("a port of a node").to_string();
            assert!(error.contains("--keeper-port"), "{error}");
        }
        for (flag, known, words) in
            [(2, None, "1, 3, 5"), (0, None, "1, 3, 5"), (3, Some(1), "has 1"), (11, None, "1, 3, 5")]
        {
            let flags = DevFlags { keepers: Some(flag), ..DevFlags::default() };
            let error = flags.coordination(Shape::DEFAULT, None, known).expect_err(words).to_string();
            assert!(error.contains(words), "{error}");
        }
        let flags = DevFlags { zookeeper: Some("a:b".to_owned()), ..DevFlags::default() };
        assert!(
            flags
                .coordination(Shape::DEFAULT, None, None)
                .expect_err("no address")
                .to_string()
                .contains("--zookeeper")
        );
    }
}
