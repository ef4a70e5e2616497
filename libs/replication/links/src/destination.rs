//! The several ways to one member, and the race between them (docs/design/peers.md#peer-urls).

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorumkv_protocol::NodeId;
use quorumkv_server::listener::unix;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::frames::{ConnectionError, Opened};

/// How long an attempt runs alone before the next one starts beside it.
const HEAD_START: Duration = Duration::from_millis(250);

/// What an address of the configuration stands for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Destination {
    /// The node that should answer, if that is known.
    pub node: Option<NodeId>,
    /// Where it is listed, in the order of the attempts.
    pub listed: Vec<Target>,
    /// Where else it may be. Only an answer of that node counts there.
    pub detours: Vec<Target>,
}

/// One way to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// Whether the connection must have TLS.
    pub is_tls: bool,
    /// `host:port`. The node's certificate has to name the host.
    pub address: String,
    /// The Unix socket that is dialled in place of the address.
    pub socket: Option<PathBuf>,
}

impl Target {
    pub(crate) async fn dial(&self) -> io::Result<TcpStream> {
        match &self.socket {
            Some(path) => unix::connect(path).await,
            None => quorumkv_net::connect(&self.address).await,
        }
    }
}

impl Destination {
    /// The first connection on which the node answers. Without one, the outcome is that of a listed target:
    /// another node's answer, or else an error. That is a refused connection only if all refuse, since it
    /// means a dead process.
    pub(crate) async fn race<F>(&self, attempt: impl Fn(Target) -> F) -> Result<Opened, ConnectionError>
    where
        F: Future<Output = Result<Opened, ConnectionError>>,
    {
        let mut waiting = [&self.listed[..], &self.detours[..]].concat().into_iter().enumerate();
        let (mut attempts, mut outcome) = (FuturesUnordered::new(), None);
        loop {
            if let Some((index, target)) = waiting.next() {
                let attempt = attempt(target);
                attempts.push(async move { (index, attempt.await) });
            }
            let finished = if waiting.len() == 0 {
                attempts.next().await
            } else {
                let Ok(finished) = timeout(HEAD_START, attempts.next()).await else { continue };
                finished
            };
            let Some((index, result)) = finished else {
                return outcome.unwrap_or(Err(ConnectionError::Closed));
            };
            if result.as_ref().is_ok_and(|(_, _, welcome)| self.node.is_none_or(|node| node == welcome.node))
            {
                return result;
            }
            if index < self.listed.len() && outcome.as_ref().map(rank) < Some(rank(&result)) {
                outcome = Some(result);
            }
        }
    }
}

fn rank(result: &Result<Opened, ConnectionError>) -> u8 {
    match result {
        Err(error) if error.is_connection_refused() => 0,
        Err(_) => 1,
        Ok(_) => 2,
    }
}
