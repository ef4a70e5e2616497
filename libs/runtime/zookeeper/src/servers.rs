//! Finds a ZooKeeper server that answers, and gets a session there.
//!
//! Names are resolved again for each attempt, because a container may come back with another address. The
//! servers are tried concurrently, in random order, each a moment after the one before. So a silent one does
//! not delay the others.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use zookeeper_client::SessionInfo;

use crate::config::{Config, backoff};
use crate::error::ConnectError;
use crate::latency::LatencyEstimator;
use crate::local::LocalServer;
use crate::session::Session;

/// How long to try one server alone before the next is tried as well.
const HEAD_START: Duration = Duration::from_millis(100);

/// How long a server may take to accept a connection. The system repeats its request after 1, 3 and 7
/// seconds.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(8);

/// How often a persistent failure is reported.
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// The earlier session has expired.
#[derive(Debug)]
pub struct Expired;

/// Retries until it has a session: the `previous` one if given, otherwise a new one.
pub async fn establish(
    config: &Config,
    latency: &Arc<LatencyEstimator>,
    previous: Option<SessionInfo>,
) -> Result<Session, Expired> {
    if let Some(local) = config.access.local_server() {
        return establish_locally(config, local, latency, previous).await;
    }
    let mut reminder = Reminder::default();
    let mut servers = Servers::new(config);
    loop {
        let probed = servers.next().await;
        let error = match probed.outcome {
            Ok(address) => {
                match Session::connect(config, &probed.server.host, address, previous.clone(), latency).await
                {
                    Ok(session) => {
                        config.access.set_last_error(None);
                        return Ok(session);
                    }
                    Err(ConnectError::Expired) => return Err(Expired),
                    Err(error) => error.to_string(),
                }
            }
            Err(error) => format!("{}: {error}", probed.server.name),
        };
        if reminder.is_due() {
            warn!(
                servers = %config.connect.servers_text(), error,
                "cannot connect to ZooKeeper, will keep trying; check that the servers run, that they have a quorum, that these \
                 addresses can be reached from here, and whether they require --zookeeper-tls"
            );
        } else {
            debug!(error, "cannot connect to ZooKeeper");
        }
        config.access.set_last_error(Some(error));
        servers.probe_again(probed.server);
    }
}

async fn establish_locally(
    config: &Config,
    local: &LocalServer,
    latency: &Arc<LatencyEstimator>,
    previous: Option<SessionInfo>,
) -> Result<Session, Expired> {
    let (mut pauses, nowhere) = (backoff(config.retry_cap()), (Ipv4Addr::LOCALHOST, 0).into());
    loop {
        local.serving().await;
        match Session::connect(config, "localhost", nowhere, previous.clone(), latency).await {
            Ok(session) => return Ok(session),
            Err(ConnectError::Expired) => return Err(Expired),
            Err(error) => debug!(%error, "cannot connect to the keeper in this process"),
        }
        sleep(pauses.pause()).await;
    }
}

/// The attempts to connect, one for each server.
struct Servers(FuturesUnordered<BoxFuture<'static, Probed>>);

struct Server {
    name: String,
    /// The name without the port.
    host: String,
    pauses: quorumkv_net::Backoff,
}

/// The result of an attempt: the address that accepted the connection.
struct Probed {
    server: Server,
    outcome: io::Result<SocketAddr>,
}

impl Servers {
    fn new(config: &Config) -> Self {
        let mut names = config.connect.servers().to_vec();
        // The first server that answers ends the attempts, and the others may be needed when lookups fail.
        names.iter().for_each(|name| quorumkv_net::prefetch(&name.to_string()));
        names.shuffle(&mut rand::rng());
        let servers = (0..).zip(names).map(|(turn, name)| {
            let (host, name) = (name.host().to_owned(), name.to_string());
            let server = Server { name, host, pauses: backoff(config.retry_cap()) };
            probe(server, HEAD_START * turn)
        });
        Self(servers.collect())
    }

    async fn next(&mut self) -> Probed {
        self.0.next().await.expect("a connect string names a server, and each is tried again")
    }

    fn probe_again(&mut self, mut server: Server) {
        let pause = server.pauses.pause();
        self.0.push(probe(server, pause));
    }
}

/// Waits, and then checks whether a server accepts connections.
fn probe(server: Server, pause: Duration) -> BoxFuture<'static, Probed> {
    Box::pin(async move {
        sleep(pause).await;
        let connect = async {
            let (host, port) = quorumkv_net::split(&server.name)?;
            quorumkv_net::connect_to_service(host, port).await
        };
        let connected = timeout(ACCEPT_TIMEOUT, connect).await;
        let silent = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer"));
        let outcome = connected.unwrap_or_else(silent).and_then(|stream| stream.peer_addr());
        Probed { server, outcome }
    })
}

/// Rate-limits the reports of a persistent failure.
#[derive(Debug, Default)]
pub struct Reminder(Option<Instant>);

impl Reminder {
    /// Whether it is time for the next report, which then counts as made.
    pub fn is_due(&mut self) -> bool {
        let due = self.0.is_none_or(|last| last.elapsed() >= REMINDER_INTERVAL);
        if due {
            self.0 = Some(Instant::now());
        }
        due
    }
}
