//! HTTP/1.1 connections.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use futures::{FutureExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::chunk::Chunk;
use super::connection::{Connection, Scope};
use super::dispatch::dispatch;
use super::exchange::Reply;
use super::gateway;
use super::inbox::Body;
use super::limits::{HEADER_BYTES, IDLE};
use super::transport::Transport;
use super::websocket::Upgrade;
use crate::port::AllowedOrigin;

pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &Arc<Connection>,
    transport: &Transport<S>,
    stop: &CancellationToken,
) -> Result<(), String> {
    let upgrade = Arc::new(Mutex::new(None));
    let (shared, accepted) = (Arc::clone(connection), Arc::clone(&upgrade));
    let service = service_fn(move |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let origin = shared.peer.rules.allowed_origin(&head);
        let accepted = Arc::clone(&accepted);
        dispatch(&shared, &head, Body::Http1(body)).map(move |reply| response(reply, origin, &accepted))
    });
    let mut served = Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE)
        .keep_alive(connection.scope != Scope::Excess)
        .max_buf_size(4 * HEADER_BYTES)
        // Otherwise it copies each chunk, whose charge would be released before it is written.
        .writev(true)
        .serve_connection(TokioIo::new(transport), service);
    let result = match stop.run_until_cancelled(&mut served).await {
        Some(result) => result,
        None => {
            Pin::new(&mut served).graceful_shutdown();
            connection.closing.cancel();
            (&mut served).await
        }
    };
    result.map_err(|error| error.to_string())?;

    // `hyper` leaves the socket open after a response that switches protocols.
    let Some(upgrade) = upgrade.lock().take() else { return Ok(()) };
    let unread = served.into_parts().read_buf;
    let mut socket = Box::pin(upgrade.serve(transport, unread));
    let result = match stop.run_until_cancelled(&mut socket).await {
        Some(result) => result,
        None => {
            connection.closing.cancel();
            socket.await
        }
    };
    result.map_err(|error| error.to_string())
}

fn response(
    reply: Reply,
    origin: Option<AllowedOrigin>,
    accepted: &Mutex<Option<Box<Upgrade>>>,
) -> Result<Response<UnsyncBoxBody<Chunk, Infallible>>, Infallible> {
    let (code, content_type, body) = match reply {
        Reply::Http(code, content_type, chunk) => (code, content_type, Full::new(chunk).boxed_unsync()),
        Reply::Stream(_, mut outflow) => {
            let frames =
                stream::poll_fn(move |cx| outflow.poll_next(cx).map(|next| next.map(Frame::data).map(Ok)));
            (StatusCode::OK, gateway::CONTENT_TYPE, StreamBody::new(frames).boxed_unsync())
        }
        Reply::Upgrade(mut upgrade) => {
            let mut response = Response::new(Empty::new().boxed_unsync());
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            *response.headers_mut() = std::mem::take(&mut upgrade.headers);
            *accepted.lock() = Some(upgrade);
            return Ok(response);
        }
        Reply::Grpc(_) => unreachable!("only HTTP/2 carries gRPC"),
    };
    let mut response = Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if let Some(origin) = origin {
        origin.grant(response.headers_mut());
    }
    Ok(response)
}
