//! Concurrent transfers between two accounts, whose sum never changes.
//!
//! With `kvd dev` running: `cargo run -p quorumkv-client --example transfer [HOST:PORT,…]`

use std::error::Error;

use quorumkv_client::{Client, Compare, Op, ReadPoint, Txn, Version};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ALICE: &str = "example/accounts/alice";
const BOB: &str = "example/accounts/bob";

#[tokio::main]
async fn main() -> Result<()> {
    let endpoints = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5000".to_owned());
    let client = Client::builder(endpoints.split(',')).connect()?;
    client.txn(Txn::new().then([Op::put(ALICE, "100"), Op::put(BOB, "100")])).await?;

    tokio::try_join!(
        transfer(&client, ALICE, BOB, 30),
        transfer(&client, ALICE, BOB, 5),
        transfer(&client, BOB, ALICE, 10)
    )?;

    let [(alice, _), (bob, _)] = balances(&client, [ALICE, BOB]).await?;
    println!("alice has {alice}, bob has {bob}");
    Ok(())
}

/// Reads both accounts, and writes both unless one has changed meanwhile.
async fn transfer(client: &Client, from: &'static str, to: &'static str, amount: u64) -> Result<()> {
    loop {
        let [(source, source_version), (target, target_version)] = balances(client, [from, to]).await?;
        let rest = source.checked_sub(amount).ok_or("insufficient funds")?;
        let txn = Txn::new()
            .when([
                Compare::version(from).equals(source_version),
                Compare::version(to).equals(target_version),
            ])
            .then([Op::put(from, rest.to_string()), Op::put(to, (target + amount).to_string())]);
        // An error ends the loop: after an unknown outcome, another round could transfer the amount twice.
        if client.txn(txn).await?.succeeded {
            println!("transferred {amount} from {from} to {to}");
            return Ok(());
        }
    }
}

/// The balances and versions of two accounts at one moment.
async fn balances(client: &Client, accounts: [&'static str; 2]) -> Result<[(u64, Version); 2]> {
    let items = client.get_many(accounts, ReadPoint::Quorum).await?.items;
    let balance = |index: usize| -> Result<_> {
        let item = items[index].as_ref().ok_or("no such account")?;
        Ok((str::from_utf8(&item.value)?.parse()?, item.version))
    };
    Ok([balance(0)?, balance(1)?])
}
