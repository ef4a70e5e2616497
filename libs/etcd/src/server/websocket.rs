//! The gateway's streams over a WebSocket (RFC 6455): each request and each response is one message.

use std::io::Cursor;
use std::pin::pin;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, SinkExt, StreamExt, stream};
use http::header::{
    CONNECTION, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Version};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::chunk::Chunk;
use super::exchange::Reply;
use super::inbox::Body;
use super::limits::{FREE_BYTES, SOCKET_MESSAGE_BYTES};
use super::transport::Transport;
use crate::login::token::Presented;

/// What the key of a handshake is hashed with.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// A browser can set no other header, so it offers this and its token as subprotocols.
const BEARER: &str = "Bearer";

/// A call that begins when its connection has switched protocols.
pub(super) struct Upgrade {
    /// Those of the response to the handshake.
    pub(super) headers: HeaderMap,
    reply: BoxFuture<'static, Reply>,
    /// While it is full, the socket is not read.
    requests: mpsc::Sender<Bytes>,
    /// Whether the first message is the call's only request.
    is_single: bool,
}

/// Whether a request asks for a WebSocket.
pub(super) fn is_requested(head: &Parts) -> bool {
    let lists = |name, wanted| items(head, name, ',').any(|item| item.eq_ignore_ascii_case(wanted));
    (&head.method, head.version) == (&Method::GET, Version::HTTP_11)
        && lists(CONNECTION, "upgrade")
        && lists(UPGRADE, "websocket")
}

/// The token in the cookie, or else in the subprotocols, of a handshake.
pub(super) fn token(head: &Parts) -> Option<Presented> {
    let cookie = items(head, COOKIE, ';').find_map(|cookie| cookie.strip_prefix("token="));
    let offered = || items(head, SEC_WEBSOCKET_PROTOCOL, ',').skip_while(|item| *item != BEARER).nth(1);
    Presented::in_header(cookie.map(|value| value.trim_matches('"')).or_else(offered)?.as_bytes())
}

impl Upgrade {
    /// Accepts a handshake, unless it is malformed. `start` gets the messages as the body of its request.
    pub(super) fn accept(
        head: &Parts,
        is_single: bool,
        start: impl FnOnce(Body) -> BoxFuture<'static, Reply>,
    ) -> Option<Self> {
        items(head, SEC_WEBSOCKET_VERSION, ',').find(|version| *version == "13")?;
        let key = head.headers.get(SEC_WEBSOCKET_KEY)?;
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX].concat());
        let mut headers = HeaderMap::new();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, BASE64_STANDARD.encode(hash).try_into().ok()?);
        if items(head, SEC_WEBSOCKET_PROTOCOL, ',').any(|item| item == BEARER) {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
        }
        let (requests, body) = mpsc::channel(1);
        Some(Self { headers, reply: start(Body::Socket(body)), requests, is_single })
    }

    /// Runs the call until it ends, or the client closes the socket. `unread` has arrived after the handshake.
    pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        transport: &Transport<S>,
        unread: Bytes,
    ) -> Result<(), Error> {
        let config = WebSocketConfig::default()
            .read_buffer_size(FREE_BYTES)
            .max_message_size(Some(SOCKET_MESSAGE_BYTES))
            .max_frame_size(Some(SOCKET_MESSAGE_BYTES))
            // It holds only pongs. Further ones are dropped, if a client pings and does not read.
            .write_buffer_size(0)
            .max_write_buffer_size(FREE_BYTES);
        let mut socket =
            WebSocketStream::from_partially_read(transport, unread.into(), Role::Server, Some(config)).await;
        let (mut requests, mut responses) =
            (Some(self.requests), pin!(self.reply.map(chunks).flatten_stream()));
        let code = loop {
            let is_open = tokio::select! {
                next = responses.next() => {
                    let Some(chunk) = next else { break CloseCode::Normal };
                    socket.flush().await?;
                    write_message(transport, chunk).await?;
                    continue;
                }
                received = receive(&mut socket, &mut requests, self.is_single) => received,
            };
            match is_open {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(Error::Capacity(_)) => break CloseCode::Size,
                Err(Error::Utf8(_)) => break CloseCode::Invalid,
                Err(Error::Protocol(_)) => break CloseCode::Protocol,
                Err(error) => return Err(error),
            }
        };
        socket.close(Some(CloseFrame { code, reason: "".into() })).await
    }
}

/// Passes the next message to the call, or drops it if that takes no more. Returns whether the socket is still open.
/// Cancel safe.
async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<S>,
    requests: &mut Option<mpsc::Sender<Bytes>>,
    is_single: bool,
) -> Result<bool, Error> {
    let place = match requests.clone() {
        Some(sender) => sender.reserve_owned().await.ok(),
        None => None,
    };
    let Some(message) = socket.next().await.transpose()? else { return Ok(false) };
    if let (Some(place), Message::Text(_) | Message::Binary(_)) = (place, &message) {
        place.send(message.into_data());
        requests.take_if(|_| is_single);
    }
    Ok(true)
}

fn chunks(reply: Reply) -> BoxStream<'static, Chunk> {
    match reply {
        Reply::Http(_, _, chunk) => stream::iter([chunk]).boxed(),
        Reply::Stream(_, mut outflow) => stream::poll_fn(move |cx| outflow.poll_next(cx)).boxed(),
        Reply::Grpc(_) | Reply::Upgrade(_) => unreachable!("the call is one of the gateway"),
    }
}

/// Writes a line of JSON as one frame, since simple clients join no fragments. The library would copy it to a buffer that
/// never shrinks, and that no budget counts.
async fn write_message(mut transport: impl AsyncWrite + Unpin, chunk: Chunk) -> Result<(), Error> {
    let length = chunk.remaining() - usize::from(chunk.chunk().ends_with(b"\n"));
    let mut header = Vec::new();
    FrameHeader { opcode: OpCode::Data(Data::Text), ..FrameHeader::default() }
        .format(length as u64, &mut header)?;
    transport.write_all_buf(&mut Cursor::new(header).chain(chunk.take(length))).await?;
    Ok(transport.flush().await?)
}

/// The items of the lists in all headers of a name.
fn items(head: &Parts, name: HeaderName, separator: char) -> impl Iterator<Item = &str> {
    let lists = head.headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(move |list| list.split(separator)).map(str::trim)
}
