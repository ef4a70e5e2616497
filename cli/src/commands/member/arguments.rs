//! The arguments of `kvctl member`.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorumkv_client::Endpoint;

use crate::exit::Failure;
use crate::options::{parse_timeout, usage};

/// Membership commands
#[derive(Subcommand, Debug)]
pub(crate) enum MemberCommand {
    /// List the members and their replication progress, as seen by the leader
    #[command(after_help = "Example:\n  kvctl member list")]
    List,
    /// Add a node: it catches up as a learner, and is then promoted to voter
    #[command(
        after_help = "Example:\n  kvd --port 5003 --data-dir /var/lib/kvd-5003 --zookeeper 127.0.0.1:2181 &\n  \
        kvctl member add 127.0.0.1:5003\n\nThe node must run, with an empty data directory and the ZooKeeper of this cluster."
    )]
    Add {
        /// Peer address of the node
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Keep it a learner, which replicates all data but does not vote
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Remove a member; its process exits
    #[command(
        after_help = "Examples:\n  kvctl member remove 127.0.0.1:5003\n  kvctl member remove 3fa2 --dry-run"
    )]
    Remove {
        /// Member address, or id prefix
        node: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Replace a member, which may be dead, with a new node
    #[command(
        after_help = "Example:\n  kvctl member replace 3fa2 127.0.0.1:5003\n\nThe old member is removed when the new one has caught up. \
        A node that lost its disk and restarts at its old address does this automatically."
    )]
    Replace {
        /// Address or id prefix of the old member
        old: String,
        /// Peer address of the new node
        #[arg(value_name = "HOST:PORT")]
        new: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
    /// Change the address of a member
    #[command(
        after_help = "Example:\n  kvctl member move 3fa2 10.0.0.8:5000\n\nA node that restarts at another address with its data \
        directory announces that itself. Use this command if it cannot reach the others."
    )]
    Move {
        /// Old address, or id prefix
        node: String,
        /// New peer address
        #[arg(value_name = "HOST:PORT")]
        to: String,
        /// Only check whether the change would be accepted
        #[arg(long)]
        dry_run: bool,
    },
    /// Promote a learner to voter once it has caught up
    #[command(after_help = "Example:\n  kvctl member promote 127.0.0.1:5003")]
    Promote {
        /// Member address, or id prefix
        node: String,
        #[command(flatten)]
        change: ChangeArguments,
    },
}

/// Options of a membership change
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ChangeArguments {
    /// Only check whether the change would be accepted
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Proceed even if fewer than a quorum of live voters may remain; writes may then block forever
    #[arg(long)]
    pub(crate) force: bool,
    /// How long to wait for a node to catch up
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "1h")]
    pub(crate) wait: Duration,
}

/// A validated membership command.
#[derive(Debug)]
pub(crate) enum MemberTask {
    List,
    Add { address: Endpoint, learner: bool, how: ChangeOptions },
    Remove { node: String, how: ChangeOptions },
    Replace { old: String, new: Endpoint, how: ChangeOptions },
    Promote { node: String, how: ChangeOptions },
    Move { node: String, to: Endpoint, how: ChangeOptions },
}

/// The options of a membership change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeOptions {
    pub(crate) dry_run: bool,
    pub(crate) force: bool,
    /// The timeout for a node to catch up.
    pub(crate) wait: Duration,
    /// The timeout for other changes to finish, and for a new node to find its cluster.
    pub(crate) max_wait: Duration,
}

impl MemberCommand {
    /// Validates the arguments.
    pub(crate) fn check(self, max_wait: Duration) -> Result<MemberTask, Failure> {
        let endpoint = |text: String| text.parse().map_err(|error| usage(format!("{error}")));
        let how = |ChangeArguments { dry_run, force, wait }| ChangeOptions { dry_run, force, wait, max_wait };
        Ok(match self {
            Self::List => MemberTask::List,
            Self::Add { address, learner, change } => {
                MemberTask::Add { address: endpoint(address)?, learner, how: how(change) }
            }
            Self::Remove { node, change } => MemberTask::Remove { node, how: how(change) },
            Self::Replace { old, new, change } => {
                MemberTask::Replace { old, new: endpoint(new)?, how: how(change) }
            }
            Self::Move { node, to, dry_run } => {
                let how = ChangeOptions { dry_run, force: false, wait: Duration::ZERO, max_wait };
                MemberTask::Move { node, to: endpoint(to)?, how }
            }
            Self::Promote { node, change } => MemberTask::Promote { node, how: how(change) },
        })
    }
}
