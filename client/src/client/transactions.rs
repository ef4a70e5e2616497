//! Transactions, and reads of several keys at one version.

use bytes::Bytes;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::range::{KeyValue, RangeResult, ReadPoint};
use quorumkv_protocol::transaction::{Path, Step, Transaction, TransactionResult};
use quorumkv_protocol::{Limit, Rejection, Request, Response, Version};

use crate::client::Client;
use crate::client::request::RequestError;
use crate::txn::{Op, Txn};

/// The result of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TxnResponse {
    /// The version that it made, which is that of every key that it put. For a transaction that has changed no
    /// key, the version that was read.
    pub version: Version,
    /// Whether the outermost condition held.
    pub succeeded: bool,
    /// Which conditions held, in the order in which they were reached.
    pub path: Path,
    /// The number of keys that it deleted.
    pub deleted: u32,
    /// The results of the gets that were executed, in order. They share the size of one response: those that do
    /// not fit have [`more`](RangeResult::more) set.
    pub reads: Vec<RangeResult>,
    /// Whether `reads` is empty because no node could read the state before the transaction any more. The
    /// transaction is committed all the same.
    pub reads_lost: bool,
}

/// Several keys at one version.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Values {
    /// The version that was read.
    pub at: Version,
    /// The keys in the order of the request; `None` for one that is absent.
    pub items: Vec<Option<KeyValue>>,
}

impl Client {
    /// Executes a [`Txn`] atomically and exactly once. One that only reads is not logged, and any node serves it.
    ///
    /// # Errors
    /// See [`RequestError`]. A condition that does not hold is not an error: see [`TxnResponse::succeeded`].
    pub async fn txn(&self, txn: impl Into<Transaction>) -> Result<TxnResponse, RequestError> {
        let transaction = txn.into();
        if transaction.is_read_only() {
            return self.query(transaction, ReadPoint::Quorum).await;
        }
        let is_conditional = is_conditional(&transaction);
        let CommandResult { version, path, deleted, reads, reads_lost, leader: _ } =
            self.command(Command::Transaction(transaction)).await?;
        let succeeded = !is_conditional || path.held(0);
        Ok(TxnResponse { version, succeeded, path, deleted, reads, reads_lost })
    }

    /// Executes a [`Txn`] that only reads, on the given state.
    ///
    /// # Errors
    /// See [`RequestError`]. A transaction that writes is [malformed](Rejection::MalformedTransaction).
    pub async fn query(
        &self,
        txn: impl Into<Transaction>,
        at: ReadPoint,
    ) -> Result<TxnResponse, RequestError> {
        let transaction = txn.into();
        transaction.validate()?;
        if !transaction.is_read_only() {
            let message = "a query cannot put or delete keys".to_owned();
            return Err(RequestError::Rejected { reason: Rejection::MalformedTransaction, message });
        }
        let gets_on = |path| transaction.steps_on(path).len();
        match self.request(Request::Query { transaction: transaction.clone(), at }).await? {
            (_, Response::Queried(TransactionResult { at, path, reads })) if reads.len() == gets_on(path) => {
                let succeeded = !is_conditional(&transaction) || path.held(0);
                Ok(TxnResponse { version: at, succeeded, path, deleted: 0, reads, reads_lost: false })
            }
            (endpoint, _) => Err(RequestError::unexpected_answer(endpoint)),
        }
    }

    /// Reads up to 1,024 keys at one version.
    ///
    /// # Errors
    /// See [`RequestError`]. Values beyond the size of one response (9 MiB) are read by further requests at the
    /// same version, which needs history unless nothing is written meanwhile.
    pub async fn get_many(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
        at: ReadPoint,
    ) -> Result<Values, RequestError> {
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        if let Err(reason) = Limit::Steps.check(keys.len()) {
            let message = format!("at most {} keys can be read at once", Limit::Steps.value());
            return Err(RequestError::Rejected { reason, message });
        }
        let (mut items, mut at) = (Vec::with_capacity(keys.len()), at);
        loop {
            let gets = Txn::new().then(keys[items.len()..].iter().cloned().map(Op::get));
            let TxnResponse { version, reads, .. } = self.query(gets, at).await?;
            // The first key always fits, so every request makes progress.
            let complete =
                reads.into_iter().enumerate().take_while(|(index, read)| *index == 0 || !read.more);
            items.extend(complete.map(|(_, mut read)| read.items.pop()));
            if items.len() == keys.len() {
                return Ok(Values { at: version, items });
            }
            at = ReadPoint::At(version);
        }
    }

    /// Reads a key with its metadata, from the given state.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn get_at(
        &self,
        key: impl Into<Bytes>,
        at: ReadPoint,
    ) -> Result<Option<KeyValue>, RequestError> {
        Ok(self.get_many([key.into()], at).await?.items.pop().flatten())
    }

    /// The highest version that this client or one of its clones has seen in a response. Another process that
    /// reads [since](ReadPoint::Since) it sees everything that this client has written.
    #[must_use]
    pub fn seen_version(&self) -> Version {
        self.shared.context.committed()
    }

    /// A state that includes all writes that this client has been told of. Any node serves it without contacting
    /// another, but it may lack the latest writes of other clients.
    #[must_use]
    pub fn read_your_writes(&self) -> ReadPoint {
        ReadPoint::Since(self.seen_version())
    }
}

fn is_conditional(transaction: &Transaction) -> bool {
    matches!(transaction.steps.first(), Some(Step::If { .. }))
}
