//! The steps of a database transaction, and their results.

use std::sync::Arc;

use super::changes::Changes;
use super::{Progress, Reply};
use crate::core::request::Request;

/// The deduplication window, in positions: within it, a request with the same name gets the first one's
/// result.
pub const DEDUPLICATION_WINDOW: u64 = 100_000;

/// The result of a request that a client has named.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Named {
    /// The name.
    pub name: String,
    /// The position of the request.
    pub position: u64,
    /// Its result.
    pub reply: Reply,
}

/// The time and random seed of a request, which are the same in every database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// The position of its batch.
    pub position: u64,
    /// Microseconds since 1970. It never decreases.
    pub time: i64,
    /// The seed of random values.
    pub seed: u64,
}

/// A step of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Begin a transaction.
    Begin {
        /// Whether the commit has to be synced before it is reported.
        durable: bool,
        /// Whether sequences may have advanced without a commit, and have to be restored first.
        restore: bool,
        /// The expected position of the database, if a session may still be in its turn. That session is evicted
        /// first, and may turn out to have committed.
        evicts: Option<u64>,
        /// Whether it executes writes, whose changes are collected.
        executes: bool,
        /// Whether a failed request can be rolled back on its own. Savepoints have a cost.
        savepoints: bool,
    },
    /// Count the numbers that a session has drawn without a commit among the changes.
    KeepDraws,
    /// Look up the result of a request that a client has named.
    Recall {
        /// The name.
        name: String,
        /// A result from before this position has expired, whether the database has deleted it yet or not.
        since: u64,
    },
    /// Execute a request. If it fails, the transaction waits for [`Step::Undo`] or [`Step::Rollback`].
    Execute {
        /// The request.
        request: Arc<Request>,
        /// Its time and random seed.
        moment: Moment,
        /// Whether a client needs its rows.
        wanted: bool,
    },
    /// Roll back the failed request, and continue.
    Undo,
    /// Collect what the transaction has changed.
    Collect {
        /// Results of requests that clients have named, which the other servers store too.
        named: Vec<Named>,
        /// Whether a server of 0.3.0 has to apply the changes.
        for_older_servers: bool,
    },
    /// Store the position and the values of all sequences. This fails if the database is not at the expected
    /// position, or if a deferred constraint is violated: the outcomes are final after this step.
    Finish {
        /// The expected position of the database.
        previous: u64,
        /// The new progress, with the senders that have changed.
        progress: Progress,
        /// Results of requests that clients have named.
        named: Vec<Named>,
    },
    /// Commit.
    Commit,
    /// Roll back the transaction.
    Rollback,
}

/// The result of running a list of steps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The number of completed steps.
    pub steps: usize,
    /// The results of steps that have one, which are `Recall`, `Execute` and `Collect`, in their order.
    pub results: Vec<Done>,
    /// Why the remaining steps did not complete.
    pub failure: Option<Failure>,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    /// A request was executed. The reply has each statement's `CommandComplete`, even if its rows are not
    /// needed.
    Executed(Reply),
    /// The stored result of a named request, if any.
    Recalled(Option<Reply>),
    /// The changes of the transaction.
    Collected(Box<Changes>),
}

/// Why a step failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The database returned an error. The remaining steps were not executed.
    Error {
        /// The SQLSTATE.
        code: String,
        /// The error message.
        message: String,
        /// The error as the client receives it.
        reply: Reply,
    },
    /// The database is not at the expected position.
    Misplaced,
    /// The outcomes may depend on the other batches of the transaction, or on earlier ones. It has to be rolled
    /// back, and repeated with a transaction for each batch.
    Repeat,
    /// The connection is lost. A step in flight may have completed.
    Lost(String),
}
