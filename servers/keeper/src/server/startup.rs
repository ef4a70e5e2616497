//! The client port during startup.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorumkv_server::listener::Listener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::four_letter::{self, Whitelist, Word};

/// How long clients wait for a server that has just started.
const STARTUP_WAIT: Duration = Duration::from_secs(2);

/// The timeout for a probe to send its word and read the response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of concurrent probes. Further connections are closed.
const MAX_PROBES: usize = 64;

/// Closes client connections while the server waits for peers or recovers, so that clients fail over. With a
/// whitelist it answers four-letter words, because the next server may be started only when this one is
/// alive.
pub(super) async fn refuse_clients(listener: &mut Listener, whitelist: Option<&Whitelist>) -> Infallible {
    sleep(STARTUP_WAIT).await;
    let mut probes = FuturesUnordered::new();
    loop {
        tokio::select! {
            (connection, _) = listener.accept() => {
                if let Some(whitelist) = whitelist.filter(|_| probes.len() < MAX_PROBES) {
                    probes.push(timeout(PROBE_TIMEOUT, answer(connection.stream, whitelist)));
                }
            }
            Some(_) = probes.next() => {}
        }
    }
}

async fn answer(mut stream: TcpStream, whitelist: &Whitelist) -> io::Result<()> {
    let mut bytes = [0; 4];
    stream.read_exact(&mut bytes).await?;
    let Some(word) = Word::parse(bytes) else { return Ok(()) };
    let text = whitelist.refusal(word).unwrap_or_else(|| four_letter::respond_at_startup(word).to_owned());
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with an unread newline would reset the connection, and discard the response.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
