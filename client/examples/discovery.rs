//! Service discovery: each instance registers under a lease, and a watch reports which come and go.
//!
//! With `kvd dev` running: `cargo run -p quorumkv-client --example discovery [HOST:PORT,…]`

use std::error::Error;
use std::time::Duration;

use quorumkv_client::{Client, EventKind, RequestError, Session, Span};

const PREFIX: &str = "example/services/web/";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5000".to_owned());
    let client = Client::builder(endpoints.split(',')).connect()?;
    let mut watch = client.watch(Span::prefix(PREFIX)).start().await?;

    let first = register(&client, "10.0.0.1:80").await?;
    let second = register(&client, "10.0.0.2:80").await?;
    println!("{} instances are registered", client.range(Span::prefix(PREFIX)).count().await?.keys);

    // One instance shuts down, and is gone at once. The other crashes, and is gone after its TTL.
    first.close().await?;
    drop(second);

    let mut gone = 0;
    while gone < 2 {
        for event in watch.next().await?.events() {
            let address = String::from_utf8_lossy(&event.item.key[PREFIX.len()..]);
            println!("{address} is {}", if event.kind == EventKind::Put { "up" } else { "down" });
            gone += usize::from(event.kind == EventKind::Delete);
        }
    }
    Ok(())
}

/// Registers an instance for as long as the session lives. After `Session::lost`, a real one registers again.
async fn register(client: &Client, address: &str) -> Result<Session, RequestError> {
    let session = client.session(Duration::from_secs(3)).await?;
    client.put_with_lease(format!("{PREFIX}{address}"), "", session.lease()).await?;
    Ok(session)
}
