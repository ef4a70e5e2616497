//! A configuration that reloads: a read, and a watch from the version of that read.
//!
//! With `kvd dev` running: `cargo run -p quorumkv-client --example configuration [HOST:PORT,…]`

use std::collections::BTreeMap;
use std::error::Error;

use quorumkv_client::{Client, EventKind, Op, Span, Txn};

const PREFIX: &str = "example/config/";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5000".to_owned());
    let client = Client::builder(endpoints.split(',')).connect()?;
    let key = |name: &str| format!("{PREFIX}{name}");
    client.txn(Txn::new().then([Op::put(key("workers"), "4"), Op::put(key("debug"), "on")])).await?;

    // The application loads its settings. The watch continues where the read ends, so no change is missed.
    let loaded = client.range(Span::prefix(PREFIX)).fetch().await?;
    let mut watch = client.watch(Span::prefix(PREFIX)).after(loaded.at).start().await?;
    let mut settings: BTreeMap<_, _> = loaded.items.into_iter().map(|item| (item.key, item.value)).collect();
    println!("loaded {settings:?}");

    // An operator changes two settings at once.
    let changed =
        client.txn(Txn::new().then([Op::put(key("workers"), "8"), Op::delete(key("debug"))])).await?;

    // A watch delivers whole transactions, so the application never sees half of that change. A real one would
    // loop forever, and load again if the watch fails because it has fallen behind the history.
    while watch.upto() < changed.version {
        for event in watch.next().await?.events() {
            match event.kind {
                EventKind::Put => settings.insert(event.item.key.clone(), event.item.value.clone()),
                EventKind::Delete => settings.remove(&event.item.key),
            };
        }
    }
    println!("reloaded {settings:?}");
    Ok(())
}
