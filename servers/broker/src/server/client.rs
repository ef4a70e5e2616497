//! A minimal Kafka client, for requests between brokers and from the subcommands.

mod flags;

use std::io;
use std::time::Duration;

use quorumkv_secure::scram::{self, Hash};
use quorumkv_secure::{ClientTls, Secret, Security, Stream, TlsFailure, alpn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub use self::flags::ClientFlags;
use crate::core::{Broker, ForwardedRequest};
use crate::server::envelope;
use crate::server::registry::Registration;
use crate::wire::codec::CodecError;
use crate::wire::login::{SaslAuthenticateRequest, SaslHandshakeRequest, Sensitive};
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};
use crate::wire::{CLIENT_ID, ErrorCode, Request, Response, address};

/// The API version of metadata requests, and that of both SASL requests.
const METADATA: i16 = 9;
const SASL: i16 = 1;

/// Timeouts of an ordinary request, and of a forwarded one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Opens connections to the client ports of brokers.
#[derive(Clone, Debug)]
pub enum Connector {
    /// As another broker, with its certificate and by its `--tls`.
    Broker(Security),
    /// As any client. It never falls back to plain.
    Client {
        /// `None` for plain connections.
        tls: Option<ClientTls>,
        /// The name and the password for SCRAM-SHA-256.
        login: Option<(String, Secret)>,
    },
}

impl Connector {
    /// Sends one request over a new connection.
    ///
    /// # Errors
    /// The broker did not respond, or refused the connection ([`is_refusal`]).
    pub async fn call(&self, address: &str, request: &Request, version: i16) -> io::Result<Response> {
        self.call_within(REQUEST_TIMEOUT, address, request, version).await
    }

    pub(crate) async fn call_within(
        &self,
        limit: Duration,
        address: &str,
        request: &Request,
        version: i16,
    ) -> io::Result<Response> {
        let call = async { exchange(&mut self.connect(address).await?, request, version).await };
        timeout(limit, Box::pin(call)).await?.map_err(|error| match (self, error.kind()) {
            (Self::Client { .. }, io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
                if TlsFailure::of(&error).is_none() =>
            {
                let advice =
                    "the broker closed the connection: if it requires TLS or a login, pass --secure DIR";
                io::Error::new(io::ErrorKind::ConnectionAborted, advice)
            }
            _ => error,
        })
    }

    /// Returns the brokers of the cluster and the topic's leader, if any. Creates the topic if it does not
    /// exist.
    ///
    /// # Errors
    /// The broker did not respond, or refused ([`is_refusal`]).
    pub async fn brokers(&self, address: &str, topic: &str) -> io::Result<(Vec<Broker>, Option<i32>)> {
        let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
        let Response::Metadata(answer) = self.call(address, &Request::Metadata(request), METADATA).await?
        else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        if answer.topics.iter().any(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.number()) {
            return Err(refusal(format!(
                "the user may not use or create the topic {topic}: allow it with an ACL"
            )));
        }
        let brokers = answer.brokers.into_iter().map(|broker| Broker {
            id: broker.node_id,
            host: broker.host,
            port: u16::try_from(broker.port).unwrap_or_default(),
            rack: broker.rack,
        });
        let leader = answer.topics.first().and_then(|topic| topic.partitions.first()).map(|it| it.leader_id);
        Ok((brokers.collect(), leader.filter(|leader| *leader >= 0)))
    }

    /// Opens a connection, and logs in.
    ///
    /// # Errors
    /// The broker did not respond, or refused the connection ([`is_refusal`]).
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let dial = || quorumkv_net::connect(address);
        match self {
            Self::Broker(security) => security.connect(host, dial).await,
            Self::Client { tls, login } => {
                let mut stream = match tls {
                    Some(tls) => tls.handshake(dial().await?, host, alpn::NONE).await?,
                    None => dial().await?.into(),
                };
                if let Some((user, secret)) = login {
                    log_in(&mut stream, user, secret).await?;
                }
                Ok(stream)
            }
        }
    }
}

/// Whether a retry cannot help: a certificate, a password or a right is wrong.
#[must_use]
pub fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied || TlsFailure::of(error).is_some()
}

/// Sends a request over an open connection, and reads its response.
///
/// # Errors
/// The connection has ended, or the response is malformed.
pub async fn exchange(stream: &mut Stream, request: &Request, version: i16) -> io::Result<Response> {
    stream.write_all(&request.encode(version, 1, CLIENT_ID).concat()).await?;
    stream.flush().await?;
    let length =
        usize::try_from(stream.read_i32().await?).ok().filter(|length| *length <= MAX_RESPONSE_BYTES);
    let mut answer = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    stream.read_exact(&mut answer).await?;
    let malformed = |error: CodecError| io::Error::new(io::ErrorKind::InvalidData, error);
    Response::decode(answer.into(), request.key(), version).map_err(malformed).map(|(_, response)| response)
}

/// Forwards a request to the first of the leader's addresses that accepts a connection, and returns the
/// response. The request is sent only once, since it is not idempotent.
pub(crate) async fn forward(
    security: &Security,
    forwarding: ForwardedRequest,
    registered: Option<Registration>,
    version: i16,
) -> Response {
    let (leader, connector) = (&forwarding.leader, Connector::Broker(security.clone()));
    let advertised = || vec![address(&leader.host, leader.port)];
    let forwarded = async {
        let mut failure = io::ErrorKind::NotConnected.into();
        for address in registered.map_or_else(advertised, |leader| leader.client_addresses()) {
            match timeout(REQUEST_TIMEOUT, connector.connect(&address)).await {
                Ok(Ok(stream)) => {
                    return timeout(FORWARD_TIMEOUT, relay(stream, &forwarding, version)).await?;
                }
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    };
    match Box::pin(forwarded).await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(leader = leader.id, "cannot forward a request: {error}");
            forwarding.fallback
        }
    }
}

async fn relay(mut stream: Stream, forwarding: &ForwardedRequest, version: i16) -> io::Result<Response> {
    if stream.is_tls() {
        let response = exchange(&mut stream, &envelope::wrap_request(forwarding, version), 0).await?;
        let opened = envelope::open_response(response, forwarding.request.key(), version);
        return opened.ok_or_else(|| refusal("the leader does not take this broker for a node"));
    }
    if forwarding.principal.user().is_some() {
        // The leader would grant the rights of an anonymous client.
        return Err(refusal("a user's request is forwarded only over TLS"));
    }
    exchange(&mut stream, &forwarding.request, version).await
}

async fn log_in(stream: &mut Stream, user: &str, secret: &Secret) -> io::Result<()> {
    let handshake = Request::SaslHandshake(SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".to_owned() });
    if !matches!(exchange(stream, &handshake, SASL).await?, Response::SaslHandshake(it) if it.error_code == 0)
    {
        return Err(refusal("the broker has no logins: omit --user, or start it with --login"));
    }
    let (client, first) = scram::Client::begin(Hash::Sha256, user, secret, None);
    let (proof, last) = client.respond(&authenticate(stream, first).await?.0).map_err(refusal)?;
    proof.check(&authenticate(stream, last).await?.0).map_err(refusal)
}

async fn authenticate(stream: &mut Stream, token: String) -> io::Result<Sensitive> {
    let request = Request::SaslAuthenticate(SaslAuthenticateRequest { auth_bytes: Sensitive(token.into()) });
    match exchange(stream, &request, SASL).await? {
        Response::SaslAuthenticate(response) if response.error_code == 0 => Ok(response.auth_bytes),
        Response::SaslAuthenticate(response) => Err(refusal(response.error_message.unwrap_or_default())),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn refusal(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::NodeId;
    use quorumkv_server::listener::Listener;

    use super::*;
    use crate::wire::meta::MetadataResponse;

    #[tokio::test]
    async fn a_request_is_forwarded_under_whichever_name_reaches_the_leader() -> io::Result<()> {
        // The second name does not resolve: it has a space.
        for (advertised, peer) in [("127.0.0.1", "no host"), ("no host", "127.0.0.1")] {
            let mut listener = Listener::bind([127, 0, 0, 1].into(), 0).map_err(io::Error::other)?;
            let port = listener.address().port();
            let leader = Broker { id: 1, host: advertised.to_owned(), port, rack: None };
            let registered = Registration::new(&leader, NodeId::new(1), format!("{peer}:1"), None);
            let from =
                |controller_id| Response::Metadata(MetadataResponse { controller_id, ..Default::default() });
            let context = tokio::spawn(async move {
                let mut stream = listener.accept().await.0.stream;
                let mut frame = vec![0; stream.read_u32().await? as usize];
                stream.read_exact(&mut frame).await?;
                let (header, _) = Request::decode(frame.into()).map_err(io::Error::other)?;
                stream.write_all(&from(1).encode(&header).concat()).await
            });
            let request = Request::Metadata(MetadataRequest::default());
            let (principal, host) = (crate::core::Principal::Unchecked, [127, 0, 0, 1].into());
            let forwarding = ForwardedRequest { leader, request, principal, host, fallback: from(-1) };
            assert_eq!(forward(&Security::default(), forwarding, Some(registered), METADATA).await, from(1));
            context.await??;
        }
        Ok(())
    }
}
