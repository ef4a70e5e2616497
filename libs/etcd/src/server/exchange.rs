//! One call, from its request to its reply.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;

use super::chunk::{Chunk, Encoding, settle};
use super::connection::{Connection, Slot};
use super::gateway;
use super::inbox::{Body, Inbox};
use super::limits::{DEFAULT_TIMEOUT, FOREVER};
use super::outbox::{Outbox, Outflow};
use super::routes::Route;
use super::websocket::Upgrade;
use crate::call::{Call, Responses};
use crate::login::token::Presented;
use crate::login::{Audience, Origin};
use crate::messages::{Message, Rpc};
use crate::service::{Guarded, Service};
use crate::status::{Code, Status};

const DEADLINE_EXCEEDED: Status =
    Status { code: Code::DeadlineExceeded, message: std::borrow::Cow::Borrowed("context deadline exceeded") };

/// The answer to a request.
pub(super) enum Reply {
    /// The response of a unary gRPC call.
    Grpc(Result<Chunk, Status>),
    /// A response of plain HTTP, with its content type.
    Http(StatusCode, &'static str, Chunk),
    /// The responses of a stream.
    Stream(Encoding, Outflow),
    /// The call continues over a WebSocket.
    Upgrade(Box<Upgrade>),
}

/// What the headers of a request say about its call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metadata {
    pub(super) encoding: Encoding,
    pub(super) timeout: Option<Duration>,
    pub(super) requires_leader: bool,
    /// Whether it comes from clientv3 3.4 or 3.5.
    pub(super) is_before_3_6: bool,
}

/// A call before its handler has ended. The macros of `routes` put its parts together.
pub(super) struct Exchange {
    pub(super) context: Context,
    pub(super) inbox: Inbox,
    slot: Slot,
}

/// What a handler is called with. When it is dropped, the call is reported to the observer.
pub(super) struct Context {
    pub(super) call: Call,
    connection: Arc<Connection>,
    metadata: Metadata,
    route: &'static Route,
    started: Instant,
    code: Code,
}

impl Reply {
    pub(super) fn error(encoding: Encoding, status: Status, slot: Slot) -> Self {
        match encoding {
            Encoding::Grpc | Encoding::Gzip => Self::Grpc(Err(status)),
            Encoding::Json => {
                let (code, body) = (gateway::http_status(&status), gateway::error_body(&status));
                Self::http(code, gateway::CONTENT_TYPE, body, slot)
            }
        }
    }

    pub(super) fn http(code: StatusCode, content_type: &'static str, body: Bytes, slot: Slot) -> Self {
        Self::Http(code, content_type, Chunk::of_call(body, slot, None))
    }
}

impl Exchange {
    pub(super) fn new(
        route: &'static Route,
        metadata: Metadata,
        token: Option<Presented>,
        body: Body,
        slot: Slot,
    ) -> Self {
        let (connection, started) = (Arc::clone(&slot.connection), Instant::now());
        let slot = if route.blocks() { Slot::in_pool(&connection, route.pool()) } else { slot };
        let default = if route.blocks() { FOREVER } else { DEFAULT_TIMEOUT };
        let deadline = started + metadata.timeout.map_or(default, |timeout| timeout.min(FOREVER));
        let origin = Origin::new(Arc::clone(&connection.peer), route.path, route.audience, token);
        let call = Call::with_account(
            deadline,
            metadata.requires_leader,
            Some(origin),
            Arc::clone(&connection.responses),
        );
        let inbox = Inbox::new(&connection, body, metadata.encoding);
        if route.blocks() {
            connection.server.traffic.started[route.path].fetch_add(1, Relaxed);
        }
        connection.running.fetch_add(usize::from(!route.blocks()), Relaxed);
        Self {
            context: Context { call, connection, metadata, route, started, code: Code::Canceled },
            inbox,
            slot,
        }
    }

    /// The request of a unary call.
    pub(super) async fn request<T: Rpc + Guarded>(&mut self) -> Result<T, Status> {
        let context = &mut self.context;
        let request = context.receive(&mut self.inbox, self.slot.is_excess).await?;
        if context.metadata.timeout.is_none() {
            // The default is the node's own time for the call, however long the upload has taken.
            context.call.deadline += context.started.elapsed();
        }
        context.check(request).await
    }

    /// Encodes the response of a unary call, and has the call's charge cover it.
    pub(super) async fn encode(&mut self, response: impl Message) -> Result<Bytes, Status> {
        let (Context { call, connection, metadata, .. }, length) =
            (&mut self.context, response.encoded_len());
        settle(call.held(), connection, length)?;
        let data = metadata.encoding.encode(response, length, ["", ""]).await?;
        settle(call.held(), connection, data.len()).map(|()| data)
    }

    /// The reply of a unary call.
    pub(super) fn reply(self, encoded: Result<Bytes, Status>) -> Reply {
        let Self { mut context, inbox, slot } = self;
        let (encoding, charge) = (context.metadata.encoding, context.call.held().take());
        drop(inbox);
        match (context.conclude(encoded), encoding) {
            (Ok(data), Encoding::Grpc | Encoding::Gzip) => {
                Reply::Grpc(Ok(Chunk::of_call(data, slot, charge)))
            }
            (Ok(data), Encoding::Json) => {
                Reply::Http(StatusCode::OK, gateway::CONTENT_TYPE, Chunk::of_call(data, slot, charge))
            }
            (Err(status), _) => Reply::error(encoding, status, slot),
        }
    }

    /// The reply of a stream, which runs as the connection polls it. The handler ends with [`Context::conclude`].
    pub(super) async fn stream<T: Message, F>(
        self,
        handler: impl FnOnce(Context, Inbox, Responses<T>) -> F,
    ) -> Reply
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let Self { mut context, inbox, slot } = self;
        let (encoding, connection) = (context.metadata.encoding, Arc::clone(&slot.connection));
        if slot.is_excess {
            context.code = Code::ResourceExhausted;
            return Reply::error(encoding, Status::TOO_MANY_REQUESTS, slot);
        }
        let outbox = Outbox::new(encoding, slot);
        let handler = Box::pin(handler(context, inbox, Responses::new(outbox.clone())));
        let mut outflow = Outflow::new(outbox, handler);
        if encoding == Encoding::Json {
            // The HTTP status tells of a failure before the first message.
            std::future::poll_fn(|cx| outflow.poll_started(cx)).await;
            if let Some(status) = outflow.error() {
                let (code, body) = (gateway::http_status(status), gateway::stream_refusal(status));
                return Reply::http(code, gateway::CONTENT_TYPE, body, Slot::new(&connection));
            }
        }
        Reply::Stream(encoding, outflow)
    }
}

impl Context {
    pub(super) fn service(&self) -> &Arc<Service> {
        &self.connection.server.service
    }

    /// The request of a call that has just one, if its caller may make it.
    pub(super) async fn request<T: Rpc + Guarded>(&self, inbox: &mut Inbox) -> Result<T, Status> {
        self.check(self.receive(inbox, false).await?).await
    }

    /// Awaits the request of a caller that is admitted. An `excess` call is refused.
    async fn receive<T: Rpc + Guarded>(&self, inbox: &mut Inbox, excess: bool) -> Result<T, Status> {
        if excess {
            return Err(Status::TOO_MANY_REQUESTS);
        }
        if let Err(status) = self.service().admit(&self.call).await {
            if self.metadata.encoding == Encoding::Json {
                Box::pin(inbox.skip::<T>()).await;
            }
            return Err(status);
        }
        if T::AUDIENCE == Audience::Anyone && self.service().has_logins() {
            inbox.limit_to_login();
        }
        inbox.only(self.started.into()).await
    }

    /// clientv3 repeats a call at another member only if the refusal has the code of its own release.
    pub(super) fn check_learner(&self, request: &dyn Any) -> Result<(), Status> {
        self.service().check_learner(self.route.path, request).map_err(|status| {
            if self.metadata.is_before_3_6 { Status { code: Code::Unavailable, ..status } } else { status }
        })
    }

    async fn check<T: Rpc + Guarded>(&self, request: T) -> Result<T, Status> {
        self.check_learner(&request)?;
        self.service().check_leader(&self.call)?;
        self.service().authorize(&self.call, &request).await?;
        if self.is_overdue() { Err(DEADLINE_EXCEEDED) } else { Ok(request) }
    }

    /// Runs a handler that may wait without end, until the client's deadline or until the node stops.
    pub(super) async fn guard<T>(
        &self,
        handler: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let deadline = tokio::time::sleep_until(self.call.deadline.into());
        tokio::select! {
            biased;
            () = self.connection.closing.cancelled() => Err(Status::STOPPED),
            outcome = handler => outcome,
            () = deadline, if self.metadata.timeout.is_some() => Err(DEADLINE_EXCEEDED),
        }
    }

    /// Notes the outcome of the call, and returns it as the client is to see it.
    pub(super) fn conclude<T>(&mut self, outcome: Result<T, Status>) -> Result<T, Status> {
        let outcome = match outcome {
            Err(status) if status.code == Code::Unavailable && self.is_overdue() => Err(DEADLINE_EXCEEDED),
            outcome => outcome,
        };
        self.code = outcome.as_ref().map_or_else(|status| status.code, |_| Code::Ok);
        outcome
    }

    fn is_overdue(&self) -> bool {
        self.metadata.timeout.is_some() && Instant::now() >= self.call.deadline
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        self.connection.running.fetch_sub(usize::from(!self.route.blocks()), Relaxed);
        (self.connection.server.observer)(self.route.path, self.code, self.started.elapsed());
    }
}
