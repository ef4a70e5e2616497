//! Opens a connection: the transport, then the handshake with its login.

use bytes::BytesMut;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::frame::{self, FrameDecoder, HELLO_FRAME_LIMIT};
use quorumkv_protocol::hello::{HelloReply, Limits, VERSIONS, Welcome, with_advice};
use quorumkv_secure::{Secret, Stream};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::context::Context;
use crate::endpoint::Endpoint;
use crate::error::{ConnectionFailure, UnprovenNode};
use crate::login::Login;
use crate::transport::broken;

/// A connection after the handshake.
pub(crate) struct OpenConnection {
    pub(crate) stream: Stream,
    /// Bytes that arrived after the Welcome.
    pub(crate) inbox: BytesMut,
    /// The limits that the node announced.
    pub(crate) limits: Limits,
}

/// Connects and performs the handshake, within one timeout for each form of the secret.
pub(crate) async fn open(
    endpoint: &Endpoint,
    context: &Context,
) -> Result<OpenConnection, ConnectionFailure> {
    let Some(login) = &context.login else { return attempt(endpoint, context, None).await };
    let (first, other) = login.forms();
    match (attempt(endpoint, context, Some((login, &first))).await, other) {
        // A node that is cut off calls no password wrong, and says that it is not ready.
        (
            Err(ConnectionFailure::Refused { code: ErrorCode::NotPermitted | ErrorCode::NotReady, .. }),
            Some(other),
        ) => attempt(endpoint, context, Some((login, &other))).await.inspect(|_| login.prefer(&other)),
        (result, _) => result,
    }
}

async fn attempt(
    endpoint: &Endpoint,
    context: &Context,
    login: Option<(&Login, &Secret)>,
) -> Result<OpenConnection, ConnectionFailure> {
    let limit = context.timeouts.hello;
    timeout(limit, connect_and_handshake(endpoint, context, login))
        .await
        .unwrap_or(Err(ConnectionFailure::HelloTimedOut(limit)))
}

async fn connect_and_handshake(
    endpoint: &Endpoint,
    context: &Context,
    login: Option<(&Login, &Secret)>,
) -> Result<OpenConnection, ConnectionFailure> {
    let stream = context.transport.connect(endpoint).await?;
    let mut peer = Peer { stream, inbox: BytesMut::new() };
    let reply = match login {
        None => peer.exchange(&context.hello()).await?,
        Some((login, form)) => Box::pin(log_in(&mut peer, login, form, context)).await?,
    };
    let HelloReply::Welcome(welcome) = reply else { return Err(out_of_order()) };
    accept(&welcome, context)?;
    let Peer { stream, inbox } = peer;
    Ok(OpenConnection { stream, inbox, limits: welcome.limits })
}

/// Sends the Hello with a login. Returns the reply that follows the login.
async fn log_in(
    peer: &mut Peer,
    login: &Login,
    form: &Secret,
    context: &Context,
) -> Result<HelloReply, ConnectionFailure> {
    let (attempt, credentials) = login.begin(form, &peer.stream);
    let challenge = match peer.exchange(&context.hello().with_credentials(&credentials)).await? {
        HelloReply::Challenge(challenge) => challenge,
        // The node asks for no login.
        reply => return Ok(reply),
    };
    let (expected, proof) = attempt.respond(challenge).await?;
    let HelloReply::Signature(signature) = peer.exchange(&proof).await? else {
        return Err(out_of_order());
    };
    expected.check(signature.as_bytes()).map_err(|error| UnprovenNode(error.to_string()))?;
    peer.receive().await
}

fn out_of_order() -> ConnectionFailure {
    UnprovenNode("its replies are out of order".to_owned()).into()
}

/// The node at the other end of a handshake.
struct Peer {
    stream: Stream,
    inbox: BytesMut,
}

impl Peer {
    /// Sends a message, and receives the reply.
    async fn exchange(&mut self, message: &impl Serialize) -> Result<HelloReply, ConnectionFailure> {
        let mut outbox = BytesMut::new();
        frame::encode(message, &mut outbox);
        let sent = async {
            self.stream.write_all(&outbox).await?;
            self.stream.flush().await
        };
        let sent = sent.await.map_err(broken);
        // A node that has rejected our certificate may have closed already. Its reason can still be read.
        match (sent, self.receive().await) {
            (Err(failure), Err(ConnectionFailure::Ended)) => Err(failure),
            (_, received) => received,
        }
    }

    /// The next reply. A refusal, which may take the place of any reply, is an error.
    async fn receive(&mut self) -> Result<HelloReply, ConnectionFailure> {
        let decoder = FrameDecoder::new(HELLO_FRAME_LIMIT);
        loop {
            if let Some(body) = decoder.decode(&mut self.inbox)? {
                return match frame::decode(&body)? {
                    HelloReply::Refused { code, message } => {
                        Err(ConnectionFailure::Refused { code, message: with_advice(code, message) })
                    }
                    reply => Ok(reply),
                };
            }
            if self.stream.read_buf(&mut self.inbox).await.map_err(broken)? == 0 {
                return Err(ConnectionFailure::Ended);
            }
        }
    }
}

/// Validates the node's reply to our Hello.
fn accept(welcome: &Welcome, context: &Context) -> Result<(), ConnectionFailure> {
    if !(VERSIONS.lowest..=VERSIONS.highest).contains(&welcome.version) {
        return Err(ConnectionFailure::Version(welcome.version));
    }
    if let Some(actual) = welcome.cluster {
        context.check_cluster(actual).map_err(|expected| ConnectionFailure::Cluster { expected, actual })?;
    }
    context.observe(welcome.committed);
    Ok(())
}
