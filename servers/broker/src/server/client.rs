//! A minimal Kafka client, for requests between brokers and from the subcommands.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::core::{Broker, ForwardedRequest};
use crate::server::registry::Registration;
use crate::wire::codec::CodecError;
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};
use crate::wire::{CLIENT_ID, Request, Response, address};

/// The API version of metadata requests.
const METADATA: i16 = 9;

/// Timeouts of an ordinary request, and of a forwarded one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub(crate) async fn call(address: &str, request: &Request, version: i16) -> io::Result<Response> {
    call_within(REQUEST_TIMEOUT, address, request, version).await
}

/// Forwards a request to the first of the leader's addresses that accepts a connection, and returns the
/// response. The request is sent only once, since it is not idempotent.
pub(crate) async fn forward(
    forwarding: ForwardedRequest,
    registered: Option<Registration>,
    version: i16,
) -> Response {
    let ForwardedRequest { leader, request, fallback } = forwarding;
    let advertised = || vec![address(&leader.host, leader.port)];
    let forwarded = async {
        let mut failure = io::ErrorKind::NotConnected.into();
        for address in registered.map_or_else(advertised, |leader| leader.client_addresses()) {
            match timeout(REQUEST_TIMEOUT, quorumkv_connect::connect(&address)).await {
                Ok(Ok(stream)) => {
                    return timeout(FORWARD_TIMEOUT, exchange(stream, &request, version)).await?;
                }
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    };
    forwarded.await.unwrap_or_else(|error| {
        tracing::debug!(leader = leader.id, "cannot forward a request: {error}");
        fallback
    })
}

/// Sends one request over a new connection.
pub(crate) async fn call_within(
    limit: Duration,
    address: &str,
    request: &Request,
    version: i16,
) -> io::Result<Response> {
    timeout(limit, async { exchange(quorumkv_connect::connect(address).await?, request, version).await })
        .await?
}

async fn exchange(mut stream: TcpStream, request: &Request, version: i16) -> io::Result<Response> {
    stream.write_all(&request.encode(version, 1, CLIENT_ID).concat()).await?;
    let length =
        usize::try_from(stream.read_i32().await?).ok().filter(|length| *length <= MAX_RESPONSE_BYTES);
    let mut answer = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    stream.read_exact(&mut answer).await?;
    let malformed = |error: CodecError| io::Error::new(io::ErrorKind::InvalidData, error);
    Response::decode(answer.into(), request.key(), version).map_err(malformed).map(|(_, response)| response)
}

/// Returns the brokers of the cluster and the topic's leader, if any. Creates the topic if it does not exist.
///
/// # Errors
/// The broker did not respond.
pub async fn brokers(address: &str, topic: &str) -> io::Result<(Vec<Broker>, Option<i32>)> {
    let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
    let Response::Metadata(answer) = call(address, &Request::Metadata(request), METADATA).await? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let brokers = answer.brokers.into_iter().map(|broker| Broker {
        id: broker.node_id,
        host: broker.host,
        port: u16::try_from(broker.port).unwrap_or_default(),
        rack: broker.rack,
    });
    let leader = answer.topics.first().and_then(|topic| topic.partitions.first()).map(|it| it.leader_id);
    Ok((brokers.collect(), leader.filter(|leader| *leader >= 0)))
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
            let forwarding = ForwardedRequest { leader, request, fallback: from(-1) };
            assert_eq!(forward(forwarding, Some(registered), METADATA).await, from(1));
            context.await??;
        }
        Ok(())
    }
}
