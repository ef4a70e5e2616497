//! A small producer, for the demo: it sends one record at a time, to whichever broker leads.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::core::{Broker, Forwarding};
use crate::server::registry::Registered;
use crate::wire::codec::Malformed;
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};
use crate::wire::{CLIENT_ID, Request, Response, address};

/// Versions of the requests.
const METADATA: i16 = 9;

/// How long a broker may take to answer, and how long a record may be tried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);

/// The longest answer.
const MAX_ANSWER: usize = 16 << 20;

pub(crate) async fn ask(address: &str, request: &Request, version: i16) -> io::Result<Response> {
    ask_within(REQUEST_TIMEOUT, address, request, version).await
}

/// The leader's answer to a request that a follower has received, from the first of its addresses that accepts a
/// connection. The request is sent only once, since it is not idempotent.
pub(crate) async fn forward(
    forwarding: Forwarding,
    registered: Option<Registered>,
    version: i16,
) -> Response {
    let Forwarding { leader, request, fallback } = forwarding;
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

/// Sends one request over a connection of its own.
pub(crate) async fn ask_within(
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
    let length = usize::try_from(stream.read_i32().await?).ok().filter(|length| *length <= MAX_ANSWER);
    let mut answer = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    stream.read_exact(&mut answer).await?;
    let malformed = |error: Malformed| io::Error::new(io::ErrorKind::InvalidData, error);
    Response::decode(answer.into(), request.key(), version).map_err(malformed).map(|(_, response)| response)
}

/// The brokers of a cluster, and which of them leads a topic, if any does. The topic is made if it is not
/// there.
///
/// # Errors
/// The broker does not answer.
pub async fn brokers(address: &str, topic: &str) -> io::Result<(Vec<Broker>, Option<i32>)> {
    let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![named]), ..Default::default() };
    let Response::Metadata(answer) = ask(address, &Request::Metadata(request), METADATA).await? else {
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
            let registered = Registered::new(&leader, NodeId::new(1), format!("{peer}:1"), None);
            let from =
                |controller_id| Response::Metadata(MetadataResponse { controller_id, ..Default::default() });
            let serving = tokio::spawn(async move {
                let mut stream = listener.accept().await.0.stream;
                let mut frame = vec![0; stream.read_u32().await? as usize];
                stream.read_exact(&mut frame).await?;
                let (header, _) = Request::decode(frame.into()).map_err(io::Error::other)?;
                stream.write_all(&from(1).encode(&header).concat()).await
            });
            let request = Request::Metadata(MetadataRequest::default());
            let forwarding = Forwarding { leader, request, fallback: from(-1) };
            assert_eq!(forward(forwarding, Some(registered), METADATA).await, from(1));
            serving.await??;
        }
        Ok(())
    }
}
