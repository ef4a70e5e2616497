//! The command line of `kvd`: the flags of a node, or one of the other commands with its own flags.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use kvd_node::config::flags::Flags;
use kvd_recover::{RecoverFlags, RestoreFlags};

use crate::dev::{DemoFlags, DevFlags};

const EXAMPLE: &str = "Examples: a cluster to try out; one for etcd's clients; a node of a cluster of three on one machine;\n\
    a node on each of three machines, without ZooKeeper\n  \
    kvd dev\n  \
    kvd dev --etcd\n  \
    kvd --port 5000 --zookeeper 127.0.0.1:2181 --cluster-size 3 --data-dir /var/lib/kvd-5000\n  \
    kvd --peers kv1,kv2,kv3 --data-dir /var/lib/kvd --secure /etc/kvd/certs";

const ADMIN_PORT_HELP: &str =
    "TCP port for /metrics, /health/live and /health/ready; 0 for none [default: 1000 above --port]";

/// A node of a replicated key-value store: ZooKeeper names the leader, a quorum decides, any node answers.
///
/// Every flag has a variable (KVD_PORT for --port) and a key in the file of --config (port = 5000). Flags win
/// over variables, and variables over the file. For a whole cluster on this machine: kvd dev
#[derive(Parser, Debug)]
#[command(
    after_help = EXAMPLE,
    args_conflicts_with_subcommands = true,
    disable_help_subcommand = true,
    mut_arg("port", |arg| arg.help("TCP port for clients and other nodes")),
    mut_arg("admin_port", |arg| arg.help(ADMIN_PORT_HELP))
)]
pub struct CommandLine {
    /// A command other than running one node.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The settings of a node.
    #[command(flatten)]
    pub node: Flags,
}

/// The commands of `kvd` besides running a node.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Run a whole cluster on this machine, to try out and develop with. It has its own keeper in place of
    /// ZooKeeper
    ///
    /// Starts a keeper in this process, and each node as a separate process. Prints their endpoints and
    /// events. Nodes can be killed and restarted, manually or with --restart. Ctrl-C stops everything.
    Dev(DevFlags),
    /// Show step by step what a cluster does, and check every answer
    ///
    /// Starts three nodes and a keeper, then shows an election, a put with its votes, quorum reads with their
    /// evidence, a failover, a stale local read, and a node that catches up. On a terminal the cluster then
    /// stays up, as with kvd dev. Otherwise it exits: with status 0 if every answer was right.
    Demo(DemoFlags),
    /// Create a new cluster from the surviving data of one that has permanently lost its quorum
    ///
    /// Selects the best surviving data directory, as a new leader would, and creates from it the directory of
    /// a new cluster's first node. Further nodes can then join. Prints which versions are kept, and which may
    /// be lost.
    Recover(RecoverFlags),
    /// Create a new cluster from a backup, etcd's snapshot or a running etcd, with the versions and leases that it had
    ///
    /// Verifies the data, and creates from it the directory of a new cluster's first node. Further nodes can
    /// then join. New versions begin far above those of the old cluster, so none is used twice.
    Restore(RestoreFlags),
    /// Let etcd start on its data directory again, without the writes since the move to kvd
    ///
    /// Before its first write, kvd sets etcd's database aside, so that nothing takes it for current. This puts it
    /// back, and leaves kvd's data as it is. To keep the writes, restore a snapshot of kvd with etcdutl instead.
    #[command(after_help = "Example, on each member, after kvd has stopped on all:\n  \
        kvd back-to-etcd /var/lib/etcd\n  \
        etcd --data-dir /var/lib/etcd")]
    BackToEtcd {
        /// etcd's --data-dir
        #[arg(value_name = "DIR")]
        data_dir: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_well_formed() {
        kvd_node::config::PROFILE.command::<super::CommandLine>().debug_assert();
    }
}
