//! The responses of nodes to clients.

use serde::{Deserialize, Serialize};

use crate::block::BlockResult;
use crate::client::{
    CountStep, Failure, Got, KeyPage, Members, NodeStatus, PageItems, Scanned, SnapshotPage, Written,
};
use crate::command::CommandResult;
use crate::export::ExportPage;
use crate::history::{CommitTime, HistoryPage, HistoryStatus};
use crate::lease::LeaseAnswer;
use crate::membership::Refusal;
use crate::range::RangePage;
use crate::rejection::Rejection;
use crate::tags::tags;
use crate::transaction::TransactionResult;
use crate::users::report::{AccessRows, SecurityStatus, Whoami};

/// The response to a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResponseEnvelope {
    /// The correlation id of the request.
    pub correlation: u64,
    /// The response.
    pub body: Response,
}

/// The response of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Response {
    /// The write is committed, or its condition did not hold.
    Written(Written),
    /// The key's state.
    Got(Got),
    /// One page of a scan.
    Scanned(Scanned),
    /// The node's status.
    Status(Box<NodeStatus>),
    /// The daemon is stopping.
    Stopping,
    /// The request failed.
    Failed(Failure),
    /// The members, as seen by the leader.
    Members(Box<Members>),
    /// The membership change was refused; nothing was logged.
    Refused(Refusal),
    /// The change would be accepted.
    Permitted,
    /// The node has started to drain or undrain; its status shows when it is no longer the leader.
    Draining,
    /// One page of a snapshot.
    SnapshotScanned(SnapshotPage),
    /// The node no longer holds the requested snapshot.
    SnapshotGone,
    /// One page of keys.
    Keys(KeyPage),
    /// One step of a count.
    Counted(CountStep),
    /// The request was rejected, and changed nothing. A retry gets the same answer.
    Rejected {
        /// The machine-readable reason.
        reason: Rejection,
        /// The human-readable reason, with advice.
        message: String,
    },
    /// The command is committed.
    Executed(CommandResult),
    /// The result of a transaction that only reads.
    Queried(TransactionResult),
    /// One page of a range.
    Range(RangePage),
    /// The answer to a query about leases.
    Lease(LeaseAnswer),
    /// One page of a key's changes.
    History(HistoryPage),
    /// The settings and the size of the history.
    HistoryStatus(HistoryStatus),
    /// One page of a backup.
    Exported(ExportPage),
    /// All further frames are those of a [watch stream](crate::watch).
    WatchStreamOpened,
    /// All users and roles.
    Access(AccessRows),
    /// The caller's name and rights.
    Whoami(Whoami),
    /// The node's security status.
    Security(SecurityStatus),
    /// All requests of a block are committed or have failed.
    Block(BlockResult),
    /// The time of each requested version, in order.
    CommitTimes(Vec<CommitTime>),
}

tags!(Response {
    0 => Written(response);
    1 => Got(response);
    2 => Scanned(response);
    3 => Status(response);
    4 => Stopping;
    5 => Failed(response);
    6 => Members(response);
    7 => Refused(response);
    8 => Permitted;
    9 => Draining;
    10 => SnapshotScanned(response);
    11 => SnapshotGone;
    127, 0 => Keys(response);
    127, 1 => Counted(response);
    127, 2 => Rejected { reason, message };
    127, 3 => Executed(response);
    127, 4 => Queried(response);
    127, 5 => Range(response);
    127, 6 => Lease(response);
    127, 7 => History(response);
    127, 8 => HistoryStatus(response);
    127, 9 => Exported(response);
    127, 10 => WatchStreamOpened;
    127, 11 => Access(response);
    127, 12 => Whoami(response);
    127, 13 => Security(response);
    127, 14 => Block(response);
    127, 15 => CommitTimes(response as PageItems);
});

impl From<Rejection> for Response {
    fn from(reason: Rejection) -> Self {
        Self::Rejected { reason, message: reason.to_string() }
    }
}
