//! The interface between a handler and its call, whether that came by gRPC or as JSON.

use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

pub use crate::budget::Charge;
use crate::budget::{Account, Budget};
use crate::login::Origin;
use crate::status::Status;

/// The context of a call. Its handler is dropped when the client gives up or disconnects.
#[derive(Debug)]
pub struct Call {
    /// When the call should give up: the client's deadline, or a default. For a stream or a call that blocks, it
    /// is far in the future unless the client set one.
    pub deadline: Instant,
    /// Whether the client wants the call to fail while the node has no leader (metadata `hasleader`).
    pub requires_leader: bool,
    /// `None` for a call of the node itself, which nothing restricts.
    pub(crate) origin: Option<Origin>,
    account: Arc<Account>,
    held: Mutex<Option<Charge>>,
}

/// The messages from the client of a stream.
pub struct Requests<T>(BoxStream<'static, Result<T, Status>>);

/// The messages to the client of a stream.
pub struct Responses<T>(Box<dyn Destination<T>>);

/// The queue of a connection, behind [`Responses`].
pub(crate) trait Destination<T>: Send + Sync {
    fn ready(&self) -> BoxFuture<'_, ()>;

    fn send(&self, message: T) -> BoxFuture<'_, Result<(), Status>>;
}

impl Call {
    /// A call that belongs to no connection, and has no bound on its memory.
    #[must_use]
    pub fn new(deadline: Instant) -> Self {
        Self::with_account(deadline, false, None, Account::new(usize::MAX, &Budget::new(usize::MAX)))
    }

    /// A call on behalf of the same caller, with a deadline of its own and no bound on its memory.
    pub(crate) fn detached(&self, deadline: Instant) -> Self {
        Self { origin: self.origin.clone(), ..Self::new(deadline) }
    }

    pub(crate) fn with_account(
        deadline: Instant,
        requires_leader: bool,
        origin: Option<Origin>,
        account: Arc<Account>,
    ) -> Self {
        Self { deadline, requires_leader, origin, account, held: Mutex::new(None) }
    }

    /// An empty charge on the memory for responses, to raise while a large one is built.
    #[must_use]
    pub fn charge(&self) -> Charge {
        self.account.charge()
    }

    /// Waits for a charge on the memory for responses. Drop any other charge first.
    ///
    /// # Errors
    /// The deadline has passed.
    pub async fn reserve(&self, bytes: usize) -> Result<Charge, Status> {
        let mut charge = self.charge();
        if !charge.try_raise(bytes) {
            let raised = tokio::time::timeout_at(self.deadline.into(), charge.raise(bytes)).await;
            raised.map_err(|_| Status::TOO_MANY_REQUESTS)?;
        }
        Ok(charge)
    }

    /// Keeps the charge for the response of a unary call until that is written. It replaces an earlier one.
    pub fn hold(&self, charge: Charge) {
        *self.held.lock() = Some(charge);
    }

    pub(crate) fn held(&mut self) -> &mut Option<Charge> {
        self.held.get_mut()
    }
}

impl<T> Requests<T> {
    /// Takes the messages from a stream.
    pub fn new(messages: impl Stream<Item = Result<T, Status>> + Send + 'static) -> Self {
        Self(messages.fuse().boxed())
    }

    /// The next message, or `None` from when the client has closed its side. It is cancel safe.
    ///
    /// # Errors
    /// The message is malformed or too large. The handler should return the error.
    pub async fn next(&mut self) -> Result<Option<T>, Status> {
        self.0.next().await.transpose()
    }
}

impl<T> Responses<T> {
    pub(crate) fn new(destination: impl Destination<T> + 'static) -> Self {
        Self(Box::new(destination))
    }

    /// Waits until the stream's queue has free space. Call it before building a large message, so that a
    /// client that does not read costs little memory. It is cancel safe.
    pub async fn ready(&mut self) {
        self.0.ready().await;
    }

    /// Waits for free space, and queues a message. If it is cancelled, the message is lost.
    ///
    /// # Errors
    /// The message is too large.
    pub async fn send(&mut self, message: T) -> Result<(), Status> {
        self.0.send(message).await
    }
}
