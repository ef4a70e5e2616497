//! The command lines of `kvd recover` and `kvd restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

/// The directories to recover, and the new one.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example, of three nodes of which two are gone for good:\n  \
    kvd recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000 --dry-run\n  \
    kvd recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000\n  \
    kvd --data-dir /var/lib/kvd-new --host 10.0.0.7 --secure /etc/kvd/certs \\\n    \
    --peers 10.0.0.7:5000   # or --zookeeper 10.0.0.1:2181/kv-2\n\n\
    Name the directories of all nodes that are left, stopped: the best of them is taken. Nodes of the old cluster that turn up later \
    are no part of the new one: do not start them.")]
pub struct RecoverFlags {
    /// Data directories of the surviving nodes; they are not changed
    #[arg(required = true, value_name = "DIR")]
    pub directories: Vec<PathBuf>,
    /// Directory for the first node of the new cluster; absent or empty, also a mount point
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Address at which that node will be reached: its --advertise, or --host and --port
    #[arg(long, value_name = "HOST:PORT")]
    pub address: String,
    /// Number of versions to skip, so that none is used twice [default: 10^9, plus a million for each second
    /// since the log was last written]
    #[arg(long, value_name = "N")]
    pub bump: Option<u64>,
    /// Only report what would be kept, and what lost
    #[arg(long)]
    pub dry_run: bool,
    /// Create a new cluster even if the surviving nodes are a quorum of the old one, or if keys of a damaged state are lost
    #[arg(long)]
    pub force: bool,
    /// Write the report as JSON
    #[arg(long)]
    pub json: bool,
}

/// The backup or the etcd to restore, and the new directory.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example, from a backup:\n  \
    kvd restore monday.jsonl.gz --to /var/lib/kvd-new\n  \
    kvd --data-dir /var/lib/kvd-new --host 10.0.0.7 --secure /etc/kvd/certs \\\n    \
    --peers 10.0.0.7:5000   # or --zookeeper 10.0.0.1:2181/kv-2\n  \
    kvctl -e 10.0.0.7:5000 member add 10.0.0.8:5000\n\n\
    Example, from the etcd of a Kubernetes cluster whose API servers are stopped:\n  \
    kvd restore --from-etcd https://10.0.0.1:2379 --to /var/lib/kvd-new \\\n    \
    --cacert ca.crt --cert client.crt --key client.key\n\n\
    Restore on one node only. The others start with empty directories, and get the data from it.")]
pub struct RestoreFlags {
    /// A backup by kvctl backup, a snapshot by etcdctl snapshot save, or etcd's member/snap/db; - for stdin
    #[arg(required_unless_present = "from_etcd", conflicts_with = "EtcdFlags")]
    pub file: Option<PathBuf>,
    /// Directory for the first node of the new cluster; absent or empty, also a mount point
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Address at which that node will be reached [default: the one with which it starts]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// Number of versions to skip, so that none is used twice [default: 10^9, plus a million for each second
    /// of a backup's age, or since 2026 for a snapshot of etcd]. With 0, a snapshot keeps its history
    #[arg(long, value_name = "N")]
    pub bump: Option<u64>,
    /// Do not restore users and roles. The new cluster is then open, unless its nodes' flags require a login
    #[arg(long)]
    pub without_users: bool,
    /// Write the report as JSON
    #[arg(long)]
    pub json: bool,
    /// The source, if there is no file.
    #[command(flatten)]
    pub etcd: EtcdFlags,
}

/// A running etcd to copy. Its names for certificates and users are those of etcdctl.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Moving from etcd")]
pub struct EtcdFlags {
    /// Copy a running etcd instead of a backup, with its revisions, leases and roles; client URLs of one cluster,
    /// separated by commas
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub from_etcd: Vec<String>,
    /// Keep up with etcd's writers until `finish` is typed, or SIGUSR1 arrives. Without this, stop them first
    #[arg(long)]
    pub follow: bool,
    /// Only report what would not be copied, or would not work afterwards. The writers may keep running
    #[arg(long, conflicts_with = "follow")]
    pub dry_run: bool,
    /// How long nothing must write to etcd before the copy is complete [default: 3s, or 12s while an API server of
    /// Kubernetes is registered]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub quiet_period: Option<Duration>,
    /// PEM file of the CA that signed etcd's certificate [env: ETCDCTL_CACERT]
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// PEM file of a client certificate [env: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// PEM file of that certificate's key [env: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// User with the role root, or who may at least read all keys. The password is taken from ETCDCTL_PASSWORD, or asked for [env: ETCDCTL_USER]
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    pub user: Option<String>,
}
