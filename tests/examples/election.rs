//! `kvctl bench election` with a ZooKeeper near by and with one far away.
//!
//! ```text
//! scripts/bench election [ROUNDS]      # default 20
//! ```
//!
//! `kvd dev --restart` runs three nodes with default settings. A proxy between them and their ZooKeeper (see
//! `KV_TEST_ZOOKEEPER`) delays all bytes by 0, 50 or 150 ms each way.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::BytesMut;
use quorumkv_tests::dev::{Dev, Ports, kvctl};
use quorumkv_tests::zookeeper::ZooKeeper;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The one-way delays.
const DELAYS_MS: [u64; 3] = [0, 50, 150];

/// Maximum number of delayed reads per direction of a connection.
const MAX_DELAYED_READS: usize = 1024;

/// The size of one read.
const CHUNK: usize = 16 << 10;

#[tokio::main]
async fn main() -> Result<()> {
    let rounds = std::env::args().nth(1).unwrap_or_else(|| "20".to_owned());
    let zookeeper = ZooKeeper::start(1)?;
    for delay in DELAYS_MS.map(Duration::from_millis) {
        println!("ZooKeeper {} ms away each way", delay.as_millis());
        let proxy = far(&zookeeper, delay).await?;
        let ports = Ports::reserve()?;
        let root = format!("--zookeeper={proxy}/far-{}", delay.as_millis());
        let dev = Dev::start(&["--restart".to_owned(), root, format!("--base-port={}", ports.node(0))])?;
        dev.until_begun().await?;
        let mut bench = kvctl(&ports, &["bench", "election", "--rounds", &rounds, "-o", "table"])?;
        let status = bench.stdout(Stdio::inherit()).stderr(Stdio::inherit()).status()?;
        ensure!(status.success(), "kvctl bench election exited with {status}");
        dev.interrupt().await?;
    }
    Ok(())
}

/// A delaying proxy for `zookeeper`. It runs until the process exits.
async fn far(zookeeper: &ZooKeeper, delay: Duration) -> Result<SocketAddr> {
    let target = zookeeper.connect_string();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            if let Ok(far) = TcpStream::connect(&target).await {
                // Nagle's algorithm would add its own delay.
                if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_ok() {
                    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
                    forward_delayed(near_in, far_out, delay);
                    forward_delayed(far_in, near_out, delay);
                }
            }
        }
    });
    Ok(address)
}

/// Forwards each chunk after `delay`.
fn forward_delayed(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (held, mut due) = mpsc::channel(MAX_DELAYED_READS);
    tokio::spawn(async move {
        loop {
            let mut bytes = BytesMut::with_capacity(CHUNK);
            let read = from.read_buf(&mut bytes).await;
            if !matches!(read, Ok(1..)) || held.send((Instant::now() + delay, bytes)).await.is_err() {
                break;
            }
        }
    });
    tokio::spawn(async move {
        while let Some((at, bytes)) = due.recv().await {
            sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    });
}
