//! HTTP/2 connections.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use h2::server::{Builder, SendResponse};
use h2::{Reason, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::coop::unconstrained;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::chunk::{Chunk, Encoding};
use super::connection::Connection;
use super::dispatch::{dispatch, is_gzip};
use super::exchange::Reply;
use super::gateway;
use super::inbox::Body;
use super::limits::{HEADER_BYTES, WINDOW_BYTES};
use super::outbox::Outflow;
use super::transport::Transport;
use crate::grpc;
use crate::port::AllowedOrigin;
use crate::status::Status;

/// More than the budget and [`UNRELEASED_BYTES`](super::inbox::UNRELEASED_BYTES) let all streams withhold together, so
/// that it never holds up one of them.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// No budget counts a response that has only a status. A connection is closed when it has had so many of those while
/// its output was backed up.
const UNREAD_REFUSALS: usize = 1 << 15;

/// The resets of streams that may arrive before those are accepted, or that a client's errors may cause.
const RESETS_AT_ONCE: usize = 10_000;

/// The streams that we have reset and whose late frames are still ignored.
const RESET_STREAMS: usize = 1024;

pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &Arc<Connection>,
    transport: &Transport<S>,
    stop: &CancellationToken,
) -> Result<(), h2::Error> {
    let limits = connection.server.limits;
    #[expect(clippy::cast_possible_truncation, reason = "small constants")]
    let handshake = Builder::new()
        .initial_window_size(WINDOW_BYTES as u32)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADER_BYTES as u32)
        .max_concurrent_streams(limits.connection_calls().min(connection.peer.rules.max_streams))
        // A client may cancel all its calls at once. By default, `h2` takes twenty for an attack.
        .max_pending_accept_reset_streams(RESETS_AT_ONCE)
        .max_local_error_reset_streams(Some(RESETS_AT_ONCE))
        .max_concurrent_reset_streams(RESET_STREAMS)
        .handshake(transport);
    let mut h2: h2::server::Connection<_, Chunk> =
        timeout(limits.preface, handshake).await.map_err(|_| Reason::SETTINGS_TIMEOUT)??;
    transport.cork();

    let (mut calls, mut refusals) = (FuturesUnordered::new(), 0);
    let mut stopped = pin!(stop.cancelled().fuse());
    poll_fn(|cx| {
        if stopped.poll_unpin(cx).is_ready() {
            h2.graceful_shutdown();
            connection.closing.cancel();
        }
        let mut accepted = true;
        while std::mem::take(&mut accepted) {
            while let Poll::Ready(Some(was_refused)) = calls.poll_next_unpin(cx) {
                refusals += usize::from(matches!(was_refused, Ok(true)));
            }
            while let Poll::Ready(next) = h2.poll_accept(cx) {
                let Some(next) = next else { return Poll::Ready(Ok(())) };
                let (request, respond) = next?;
                let (head, body) = request.into_parts();
                let origin = connection.peer.rules.allowed_origin(&head);
                let reply = dispatch(connection, &head, Body::Http2(body));
                // Tokio's budget is for one call a task. With thousands, most would be polled in vain.
                calls.push(unconstrained(answer(reply, respond, origin, is_gzip(&head))));
                accepted = true;
            }
        }
        match transport.poll_drain(cx) {
            Poll::Ready(Ok(())) => refusals = 0,
            Poll::Ready(Err(_)) => return Poll::Ready(Ok(())),
            Poll::Pending if refusals > UNREAD_REFUSALS => {
                return Poll::Ready(Err(Reason::ENHANCE_YOUR_CALM.into()));
            }
            Poll::Pending => {}
        }
        Poll::Pending
    })
    .await
}

/// Queues the reply, unless the client resets the stream first. `h2` may hold all of it: a chunk keeps its charge.
/// Returns whether it has only a status.
async fn answer(
    mut reply: BoxFuture<'static, Reply>,
    mut respond: SendResponse<Chunk>,
    origin: Option<AllowedOrigin>,
    is_gzip: bool,
) -> Result<bool, h2::Error> {
    let reply = poll_fn(move |cx| reply.poll_unpin(cx));
    let reply = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return Ok(false),
        reply = reply => reply,
    };
    let head = |code, content_type| {
        let mut head = head(code, content_type, origin.as_ref());
        if is_gzip {
            head.headers_mut().insert(grpc::ENCODING, grpc::GZIP);
        }
        head
    };
    let is_refusal = matches!(reply, Reply::Grpc(Err(_)));
    let sent = match reply {
        Reply::Grpc(Ok(chunk)) => {
            let mut stream = respond.send_response(head(StatusCode::OK, grpc::CONTENT_TYPE), false)?;
            stream.send_data(chunk, false)?;
            stream.send_trailers(trailers(None))
        }
        Reply::Grpc(Err(status)) => {
            let mut head = head(StatusCode::OK, grpc::CONTENT_TYPE);
            grpc::write_status(head.headers_mut(), Err(&status));
            respond.send_response(head, true).map(drop)
        }
        Reply::Http(code, content_type, chunk) => respond
            .send_response(head(code, HeaderValue::from_static(content_type)), false)?
            .send_data(chunk, true),
        Reply::Stream(encoding, outflow) => {
            let content_type = match encoding {
                Encoding::Grpc | Encoding::Gzip => grpc::CONTENT_TYPE,
                Encoding::Json => HeaderValue::from_static(gateway::CONTENT_TYPE),
            };
            forward(outflow, respond.send_response(head(StatusCode::OK, content_type), false)?, encoding)
                .await
        }
        Reply::Upgrade(_) => unreachable!("only HTTP/1.1 switches protocols"),
    };
    sent.map(|()| is_refusal)
}

async fn forward(
    mut outflow: Outflow,
    mut stream: SendStream<Chunk>,
    encoding: Encoding,
) -> Result<(), h2::Error> {
    poll_fn(|cx| {
        if stream.poll_reset(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        while let Some(chunk) = ready!(outflow.poll_next(cx)) {
            stream.send_data(chunk, false)?;
        }
        Poll::Ready(match encoding {
            Encoding::Grpc | Encoding::Gzip => stream.send_trailers(trailers(outflow.error())),
            Encoding::Json => stream.send_trailers(HeaderMap::new()),
        })
    })
    .await
}

fn head(code: StatusCode, content_type: HeaderValue, origin: Option<&AllowedOrigin>) -> Response<()> {
    let mut head = Response::new(());
    *head.status_mut() = code;
    *head.headers_mut() = HeaderMap::with_capacity(1);
    head.headers_mut().insert(CONTENT_TYPE, content_type);
    if let Some(origin) = origin {
        origin.grant(head.headers_mut());
    }
    head
}

fn trailers(error: Option<&Status>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    grpc::write_status(&mut trailers, error.map_or(Ok(()), Err));
    trailers
}
