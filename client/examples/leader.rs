//! A leader with fencing: once it is replaced, its writes are refused, even if it has not noticed.
//!
//! With `kvd dev` running: `cargo run -p quorumkv-client --example leader [HOST:PORT,…]`

use std::error::Error;
use std::time::Duration;

use quorumkv_client::{Client, Election, Leadership, Op, RequestError, Txn};

const TTL: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5000".to_owned());
    let client = Client::builder(endpoints.split(',')).connect()?;
    let election = Election::new(&client, "example/scheduler");
    let (first_session, second_session) = (client.session(TTL).await?, client.session(TTL).await?);

    let first = election.campaign(&first_session, "first").await?;
    write_plan(&client, &first, "first").await?;

    // The first leader loses its lease, as it would in a pause that is longer than the TTL.
    client.revoke(first_session.lease()).await?;
    let second = election.campaign(&second_session, "second").await?;
    write_plan(&client, &second, "second").await?;

    // The first one continues where it was paused.
    write_plan(&client, &first, "first").await?;
    println!("first has lost the leadership: {}", first.lost().await);

    second.resign().await?;
    second_session.close().await?;
    Ok(())
}

/// The test and the put are one transaction, so no pause can come between them.
async fn write_plan(client: &Client, leader: &Leadership, name: &'static str) -> Result<(), RequestError> {
    let fenced = Txn::new().when([leader.test()]).then([Op::put("example/plan", name)]);
    let outcome = if client.txn(fenced).await?.succeeded { "wrote the plan" } else { "was fenced off" };
    println!("{name} {outcome} (fencing version {})", leader.fencing_version());
    Ok(())
}
