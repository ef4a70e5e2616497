//! The task of one client connection: it reads packets for the owner, and writes its outbox.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorumkv_links::budget::Pool;
use quorumkv_secure::{Mode, PLAIN_REFUSED, Security};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::Limits;
use super::four_letter::{Whitelist, Word};
use super::frames::{Batch, Frames};
use super::login::{Authenticator, LoginEnd};
use super::outbox::{CapacityNotifier, Outbox, OutboxBudget};
use super::owner::ServerEvent;
use crate::core::acl::Subject;
use crate::core::{ConnectionId, SaslToken, User};

/// How long to wait for the client to close after the last byte was sent. Closing earlier, with unread
/// requests, would make the kernel discard replies.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a four-letter word from a stranger.
const WORD_NEEDS_LOGIN: &str =
    "this server requires a login: send four-letter words over loopback, or with a client certificate";

/// Why a connection ended.
#[derive(Debug, Error)]
pub(super) enum ConnectionError {
    /// The client closed it.
    #[error("the client closed it")]
    Closed,
    /// The network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The length prefix is invalid.
    #[error("a packet announces {} bytes", i32::from_be_bytes(*.0))]
    Length([u8; 4]),
    /// The client has not sent its first request in time.
    #[error("timed out waiting for the connect request")]
    Silent,
    /// The client does not complete a packet, or does not read what it is sent.
    #[error("the connection stalled")]
    Stalled,
    /// The client does not read, and its outbox has overflowed.
    #[error("the client is too slow to read its replies")]
    Overflow,
    /// The client does not use TLS, which is required.
    #[error("{PLAIN_REFUSED}")]
    Plain,
    /// The client has no valid login.
    #[error(transparent)]
    Login(LoginEnd),
}

/// The state that all connections share.
#[derive(Clone, Debug)]
pub(super) struct Context {
    pub(super) events: mpsc::Sender<ServerEvent>,
    pub(super) whitelist: Whitelist,
    pub(super) limits: Limits,
    pub(super) budget: Pool,
    pub(super) outboxes: Arc<OutboxBudget>,
    pub(super) security: Security,
}

/// The owner's handle to a connection.
#[derive(Debug)]
pub(super) struct ConnectionHandle {
    pub(super) outbox: Outbox,
    /// Gets a permit when the owner has handled the previous batch of packets.
    pub(super) gate: Semaphore,
    /// Takes SASL tokens, if logins are enabled. A connection has at most one undecided token, so it is never
    /// full.
    pub(super) tokens: Option<mpsc::Sender<SaslToken>>,
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) connection: ConnectionId,
    pub(super) address: SocketAddr,
    /// The subject of its certificate, if it presented one.
    pub(super) certificate: Option<Subject>,
    /// The login that this certificate gives.
    pub(super) user: Option<User>,
    pub(super) is_tls: bool,
}

/// Serves a connection until it ends.
pub(super) async fn serve<R, W>(
    context: Context,
    peer: Peer,
    read: R,
    mut write: W,
) -> Result<(), ConnectionError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut frames = Frames::new(read, context.budget.clone(), context.limits.progress_timeout)
        .with_max_packet(context.limits.max_packet);
    let security = &context.security;
    let needs_login = security.login() == Mode::Require && peer.user.is_none();
    let needs_tls = security.tls() == Mode::Require && !peer.is_tls;
    let is_admitted = Arc::new(AtomicBool::new(!needs_login && !needs_tls));
    if needs_login || needs_tls {
        frames = frames.restricted_until(Arc::clone(&is_admitted));
    }
    let first = timeout(context.limits.connect_timeout, frames.batch()).await;
    let batch = match first.unwrap_or(Err(ConnectionError::Silent)) {
        Ok(_) if needs_tls => return Err(ConnectionError::Plain),
        Ok(batch) => batch,
        Err(ConnectionError::Length(header)) => {
            let Some(word) = Word::parse(header) else { return Err(ConnectionError::Length(header)) };
            let text = match word_refusal(word, peer.address, needs_tls, needs_login) {
                Some(refusal) => format!("{refusal}\n"),
                None => answer(&context, word, peer.address).await?,
            };
            let respond = async {
                write.write_all(text.as_bytes()).await?;
                write.shutdown().await
            };
            timeout(context.limits.connect_timeout, respond)
                .await
                .map_err(|_| ConnectionError::Stalled)??;
            let _ = timeout(LINGER_TIMEOUT, frames.discard()).await;
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let connection = peer.connection;
    let outbox = Outbox::new(context.limits.outbox_bytes, Arc::clone(&context.outboxes));
    let (tokens, mut undecided) = (security.login() != Mode::Off).then(|| mpsc::channel(1)).unzip();
    let handle = Arc::new(ConnectionHandle { outbox, gate: Semaphore::new(0), tokens });
    let mut authenticator =
        Authenticator::new(security, peer.address, peer.is_tls, peer.user.as_ref(), is_admitted);
    let entropy = rand::random();
    send(&context, ServerEvent::Opened { peer, entropy, handle: Arc::clone(&handle) }).await?;
    let stall = context.limits.progress_timeout;
    let owner = CapacityNotifier { connection, events: &context.events };
    let login = async {
        let Some(undecided) = &mut undecided else { return std::future::pending().await };
        // The state of a login is allocated only where logins are enabled.
        Box::pin(authenticator.run(undecided, stall, connection, &context.events)).await
    };
    let ended = tokio::select! {
        ended = login => Err(ConnectionError::Login(ended)),
        ended = read_loop(&context, connection, &handle, &mut frames, batch) => Err(ended),
        ended = handle.outbox.drain(&mut write, stall, &owner) => ended,
    };
    // If the owner has stopped, it needs no event.
    let _ = send(&context, ServerEvent::Closed(connection)).await;
    if ended.is_ok() {
        let _ = timeout(LINGER_TIMEOUT, frames.discard()).await;
    }
    ended
}

/// Hands packets to the owner, and reads more once it has handled them. So at most one batch, and its share
/// of the memory budget, waits for the owner.
async fn read_loop<R: AsyncRead + Unpin>(
    context: &Context,
    connection: ConnectionId,
    handle: &ConnectionHandle,
    frames: &mut Frames<R>,
    mut batch: Batch,
) -> ConnectionError {
    loop {
        if send(context, ServerEvent::Packets { connection, batch }).await.is_err() {
            // The owner has stopped, but the outbox still has to be sent.
            std::future::pending::<()>().await;
        }
        handle.gate.acquire().await.expect("the gate is never closed").forget();
        batch = match frames.batch().await {
            Ok(batch) => batch,
            Err(error) => return error,
        };
    }
}

async fn send(context: &Context, event: ServerEvent) -> Result<(), ConnectionError> {
    context.events.send(event).await.map_err(|_| ConnectionError::Closed)
}

/// Why a four-letter word is not answered, if the connection lacks TLS or a login that is required.
///
/// Probes on the same machine need neither. Nor do `ruok` and `isro`, which reveal as little as the health
/// checks do; the Java client sends `isro` in plain text.
fn word_refusal(word: Word, from: SocketAddr, needs_tls: bool, needs_login: bool) -> Option<&'static str> {
    if from.ip().to_canonical().is_loopback() || matches!(word, Word::Ruok | Word::Isro) {
        return None;
    }
    needs_tls.then_some(PLAIN_REFUSED).or(needs_login.then_some(WORD_NEEDS_LOGIN))
}

/// The response to a four-letter word from this address.
async fn answer(context: &Context, word: Word, from: SocketAddr) -> Result<String, ConnectionError> {
    if let Some(refusal) = context.whitelist.refusal(word) {
        return Ok(refusal);
    }
    let (reply, answer) = oneshot::channel();
    send(context, ServerEvent::Word { word, from, reply }).await?;
    answer.await.map_err(|_| ConnectionError::Closed)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, duplex, split};

    use super::*;
    use crate::server::Limits;
    use crate::server::frames::packet_budget;

    const PACKET: [u8; 8] = [0, 0, 0, 4, 1, 2, 3, 4];

    #[test]
    fn strangers_on_other_machines_get_only_health_checks() {
        let refusal = |word: &[u8; 4], from: &str, needs_tls, needs_login| {
            word_refusal(
                Word::parse(*word).expect("a word"),
                from.parse().expect("an address"),
                needs_tls,
                needs_login,
            )
        };
        assert_eq!(refusal(b"dump", "10.0.0.1:1", true, true), Some(PLAIN_REFUSED));
        assert_eq!(refusal(b"srvr", "10.0.0.1:1", false, true), Some(WORD_NEEDS_LOGIN));
        assert_eq!(refusal(b"dump", "10.0.0.1:1", false, false), None);
        assert_eq!(refusal(b"ruok", "10.0.0.1:1", true, true), None);
        assert_eq!(refusal(b"mntr", "[::ffff:127.0.0.1]:1", true, true), None);
    }

    #[tokio::test]
    async fn queued_replies_are_sent_after_the_owner_has_stopped() {
        let (events, mut owner) = mpsc::channel(10);
        let limits = Limits::default();
        let context = Context {
            events,
            whitelist: Whitelist::default(),
            budget: packet_budget(limits.packet_bytes),
            outboxes: Arc::new(OutboxBudget::new(limits.all_outbox_bytes)),
            limits,
            security: Security::default(),
        };
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let peer =
            Peer { connection: ConnectionId(1), address, certificate: None, user: None, is_tls: false };
        let (mut client, server) = duplex(100);
        let (read, write) = split(server);
        let serving = tokio::spawn(serve(context, peer, read, write));
        client.write_all(&PACKET).await.expect("written");
        let Some(ServerEvent::Opened { handle, .. }) = owner.recv().await else {
            panic!("there is a connection")
        };
        assert!(matches!(owner.recv().await, Some(ServerEvent::Packets { .. })));
        handle.gate.add_permits(1);
        assert!(handle.outbox.push(Bytes::from(vec![7; 10_000])));
        handle.outbox.close();
        drop(owner);
        // Further requests, which are never read, must not cut off the replies in flight.
        client.write_all(&PACKET).await.expect("written");
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.expect("read");
        assert_eq!(received.len(), 10_000);
        drop(client);
        serving.await.expect("ended").expect("a clean close");
    }
}
