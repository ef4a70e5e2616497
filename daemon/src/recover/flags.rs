//! The command lines of `kvd recover` and `kvd restore`.

use std::path::PathBuf;

use clap::Args;

/// The directories to recover, and the new one.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example, of three nodes of which two are gone for good:\n  \
    kvd recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000 --dry-run\n  \
    kvd recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000\n  \
    kvd --data-dir /var/lib/kvd-new --port 5000 --advertise 10.0.0.7:5000 \\\n    \
    --zookeeper 10.0.0.1:2181/kv-2 …\n\n\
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
    /// Create a new cluster even if the surviving nodes are a quorum of the old one, or from a damaged state
    #[arg(long)]
    pub force: bool,
    /// Write the report as JSON
    #[arg(long)]
    pub json: bool,
}

/// The backup to restore, and the new directory.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:\n  \
    kvd restore monday.jsonl.gz --to /var/lib/kvd-new\n  \
    kvd --data-dir /var/lib/kvd-new --port 5000 --advertise 10.0.0.7:5000 \\\n    \
    --zookeeper 10.0.0.1:2181/kv-2 …\n  \
    kvctl -e 10.0.0.7:5000 member add 10.0.0.8:5000\n\n\
    Restore on one node only. The others start with empty directories, and get the data from it.")]
pub struct RestoreFlags {
    /// A backup by kvctl backup; - for stdin
    pub file: PathBuf,
    /// Directory for the first node of the new cluster; absent or empty, also a mount point
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Address at which that node will be reached [default: the one with which it starts]
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    /// Number of versions to skip, so that none is used twice [default: 10^9, plus a million for each second
    /// of the backup's age]
    #[arg(long, value_name = "N")]
    pub bump: Option<u64>,
    /// Write the report as JSON
    #[arg(long)]
    pub json: bool,
}
