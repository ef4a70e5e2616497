//! Blocks: small transactions that a node forwards in one message (docs/design/writes.md#blocks).
//!
//! A block is not atomic. The leader handles each request as if it had come alone, and logs an entry for each.

use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::client::Failure;
use crate::command::{Command, CommandRequest};
use crate::range::Span;
use crate::transaction::{Step, Transaction};
use crate::users::table::Identity;

/// The maximum number of requests in a block.
pub const MAX_BLOCK_REQUESTS: usize = 256;

/// The maximum number of steps, and of tests, of a transaction in a block.
const MAX_ELEMENTS: usize = 16;

/// The maximum bytes of the keys and values of a transaction in a block.
const MAX_TRANSACTION_BYTES: usize = 32 << 10;

/// Requests of one user. Their sender learns the results from the entries that it applies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Block {
    /// The user whose rights the leader checks, if there is one.
    pub user: Option<Identity>,
    /// Transactions that a block [admits](Self::admits), at least one.
    #[serde(deserialize_with = "bounded::<_, _, MAX_BLOCK_REQUESTS>")]
    pub requests: Vec<CommandRequest>,
}

/// The response to a block. Each request that it does not name is committed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BlockResult {
    /// The failed requests, by their index in the block.
    #[serde(deserialize_with = "bounded::<_, _, MAX_BLOCK_REQUESTS>")]
    pub failures: Vec<(u16, Failure)>,
}

impl Block {
    /// Whether a transaction may travel in a block: it is valid and small, and tests and writes only single keys. So
    /// it cannot hold up the others for long.
    #[must_use]
    pub fn admits(transaction: &Transaction) -> bool {
        let is_key = |span: &Span| matches!(span, Span::Key(_));
        let is_simple = |step: &Step| match step {
            Step::Put { .. } | Step::Update { value: Some(_), .. } => true,
            Step::Delete { span } => is_key(span),
            Step::If { tests, .. } => tests.iter().all(|test| is_key(&test.span)),
            Step::Update { value: None, .. } | Step::Get { .. } | Step::RequireVersion { .. } => false,
        };
        transaction.steps.len().max(transaction.tests().count()) <= MAX_ELEMENTS
            && transaction.steps.iter().all(is_simple)
            && transaction.bytes() <= MAX_TRANSACTION_BYTES
            && transaction.validate().is_ok()
    }

    /// Whether a correct node could have sent these requests as a block.
    #[must_use]
    pub fn is_valid(requests: &[CommandRequest]) -> bool {
        let is_admitted = |request: &CommandRequest| matches!(&request.command, Command::Transaction(transaction) if Self::admits(transaction));
        !requests.is_empty() && requests.iter().all(is_admitted)
    }
}
