//! The inputs and outputs of the core.

use super::changes::Changes;
use super::outcomes::Record;
use super::request::Request;
use super::turn::{Decision, Grant, Holder};
use super::{Answer, Hold, Outcome, Progress, Step, Ticket, ballot};

/// An event for the core.
#[derive(Debug)]
pub enum Input {
    /// A client submits a request. Tickets begin at 1.
    Order(Ticket, Request),
    /// A ZooKeeper session is established.
    LogConnected,
    /// The session is disconnected. Operations in flight may or may not have taken effect.
    LogLost,
    /// A batch was appended as the znode with this number.
    Appended {
        /// The batch's own number.
        batch: u64,
        /// The znode's sequence number.
        number: i32,
    },
    /// ZooKeeper has rejected a batch, and would reject a retry.
    AppendRefused {
        /// The batch's own number.
        batch: u64,
        /// ZooKeeper's reason.
        reason: String,
    },
    /// A read of the znode with this number has completed.
    Found {
        /// The znode's number.
        number: i32,
        /// Its data.
        data: Vec<u8>,
    },
    /// The reason why this number is missing although a later znode exists.
    Explained {
        /// The number.
        number: i32,
        /// Whether a foreign znode has consumed it.
        foreign: bool,
    },
    /// The record of the batch at this position was read.
    Recorded(u64, Record),
    /// A proposal has completed, and its positions have these records: all of the proposed ones, or none of
    /// them.
    Proposed(Vec<(u64, Record)>),
    /// ZooKeeper refuses a proposal, for this reason.
    ProposalRefused(String),
    /// The session that holds a turn hands over its changes.
    Fill {
        /// The turn.
        ticket: Ticket,
        /// The changes.
        changes: Box<Changes>,
        /// Whether the session waits for [`Output::Commit`]. Otherwise it has rolled back.
        is_open: bool,
    },
    /// That session has committed.
    Committed(Ticket),
    /// A client cancels its write, or a session gives up its turn, granted or not. It may still be writing.
    Withdraw(Ticket),
    /// The database has not answered a probe during the turn at this position.
    Stalled(u64),
    /// Whether a server of 0.3.0 is registered.
    OlderServers(bool),
    /// The turn at this position is decided, by whichever server.
    Decided(u64, Decision),
    /// ZooKeeper refuses to store a decision for the turn at this position.
    DecisionRefused(u64),
    /// The state of the server that holds the turn at this position.
    Inquired(u64, Holder),
    /// Whether the tables of this database differ from those of a majority.
    Outvoted(bool),
    /// The database is open.
    Opened(Progress),
    /// The database cannot be opened.
    Unopened(String),
    /// The database has completed some or all of the submitted steps. An idle connection that breaks is
    /// reported in the same way, immediately, since the database may have lost commits.
    Ran(Outcome),
    /// The other servers have the same error, or the reason why that is undecided.
    Consulted(Result<(), String>),
    /// The operator's hold, if any. It is reported before the database is open, and whenever it may have
    /// changed.
    Hold(Option<Hold>),
    /// A timer tick, a few times per second.
    Tick,
}

/// An effect for the caller to perform.
#[derive(Debug)]
pub enum Output {
    /// Create a znode with this data. At most one append is in flight.
    Append {
        /// The batch's number.
        batch: u64,
        /// A position that the log has reached.
        end: u64,
        /// The znode's data.
        data: Vec<u8>,
    },
    /// Get the data of the znode with this number, as soon as it exists.
    Read(i32),
    /// Determine why there is no znode with this number.
    Explain(i32),
    /// Get the record of the batch at this position, as soon as it exists.
    ReadRecord(u64),
    /// Stop waiting for the records and decisions before this position.
    CancelRecordReads(u64),
    /// Store all of these records, unless one of their positions has a record.
    Propose(Vec<(u64, Record)>),
    /// Let the session that has ordered this turn write.
    Grant(Ticket, Grant),
    /// Let that session commit, since its changes are the decision.
    Commit(Ticket),
    /// Get the decision of the turn at this position, as soon as it exists.
    ReadDecision(u64),
    /// Store a decision unless the turn has one, and report the one that it has then.
    Decide {
        /// The position of the turn.
        position: u64,
        /// The proposed decision.
        decision: Decision,
        /// The outcome of a commit, if it has one, which is stored atomically with it.
        record: Option<Record>,
    },
    /// Look up the published state of the server that holds a turn.
    Inquire {
        /// The position of the turn.
        position: u64,
        /// The sender id of that server.
        sender: u64,
    },
    /// Connect to the database, and read its progress.
    Open,
    /// Execute these steps, up to the first that fails.
    Run(Vec<Step>),
    /// Cancel the running step.
    Interrupt,
    /// Hold a ballot on whether this request fails on the other servers too.
    Consult(ballot::BallotSubject),
    /// Answer a client.
    Answer(Ticket, Answer),
    /// Start or stop serving clients.
    Serve(bool),
    /// Stop the server with this fatal error.
    Stop(String),
}
