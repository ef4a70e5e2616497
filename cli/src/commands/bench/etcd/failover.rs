//! Counts failed transactions and measures pauses while another program kills nodes.
//!
//! That program writes the address of its next victim to stdin, and waits until the address is printed back. This
//! happens once every client has had a further success, so that no failure is attributed to the wrong kill.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::select_all;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::RangeRequest;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{Bench, revision_after, update, wrong_answer};
use crate::commands::bench::figures::{Figures, figure, median_and_max};
use crate::exit::{Code, Failure};
use crate::options::usage;
use crate::output::Output;

/// The pause after a failed request or connection attempt, and between two checks of the clients.
const PAUSE: Duration = Duration::from_millis(10);

/// The maximum time until all clients succeed again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// What the clients have seen.
struct Tally {
    /// The number of announced kills of each node.
    kills: Vec<u64>,
    /// When each client last succeeded.
    succeeded: Vec<Instant>,
    /// When any client did.
    latest: Instant,
    /// For each kill, the longest time without a success.
    pauses: Vec<Duration>,
    successes: u64,
    /// Failed requests at nodes that stayed up, and at those that were killed.
    failed_at_survivors: u64,
    failed_at_victims: u64,
}

impl Tally {
    fn succeed(&mut self, client: usize) {
        let now = Instant::now();
        if let Some(longest) = self.pauses.last_mut() {
            *longest = (*longest).max(now - self.latest);
        }
        (self.succeeded[client], self.latest) = (now, now);
        self.successes += 1;
    }
}

impl Bench<'_> {
    pub(super) async fn failovers(&self, output: &mut Output) -> Result<Figures, Failure> {
        let tally = RefCell::new(Tally {
            kills: vec![0; self.arguments.etcd.len()],
            succeeded: vec![Instant::now(); self.connections.len()],
            latest: Instant::now(),
            pauses: Vec::new(),
            successes: 0,
            failed_at_survivors: 0,
            failed_at_victims: 0,
        });
        let clients = (0..self.connections.len()).map(|client| Box::pin(self.update_forever(client, &tally)));
        tokio::select! {
            (Err(failure), ..) = select_all(clients) => return Err(failure),
            ended = self.follow_kills(&tally, output) => ended?,
        }
        let tally = tally.into_inner();
        let mut figures = vec![
            ("kills", figure(tally.kills.iter().sum())),
            ("succeeded", figure(tally.successes)),
            ("failed_at_survivors", figure(tally.failed_at_survivors)),
            ("failed_at_victims", figure(tally.failed_at_victims)),
        ];
        figures.extend(median_and_max(["median_pause_ms", "max_pause_ms"], tally.pauses));
        Ok(figures)
    }

    async fn follow_kills(&self, tally: &RefCell<Tally>, output: &mut Output) -> Result<(), Failure> {
        while let Some(line) = next_line().await? {
            let victim = self.arguments.etcd.iter().position(|endpoint| endpoint.as_str() == line);
            let victim = victim.ok_or_else(|| usage(format!("{line:?} is not an address of --etcd")))?;
            await_recovery(tally).await?;
            let mut tally = tally.borrow_mut();
            tally.kills[victim] += 1;
            tally.pauses.push(Duration::ZERO);
            output.line(&line)?;
            output.show_now()?;
        }
        await_recovery(tally).await
    }

    /// One client, which stays with its node and updates a key of its own.
    async fn update_forever(&self, client: usize, tally: &RefCell<Tally>) -> Result<Infallible, Failure> {
        let (node, key) = (client % self.arguments.etcd.len(), self.key(client));
        let (mut connection, mut kills_before) = (self.connection(client).clone(), 0);
        // A failed transaction may take effect later, and so make one later comparison fail.
        let (mut revision, mut in_doubt) = (0, 0_u64);
        loop {
            if let Ok(response) = connection.call(update(&key, revision, self.value())).await {
                if !response.succeeded {
                    let rest = in_doubt.checked_sub(1);
                    in_doubt = rest.ok_or_else(|| wrong_answer("a key has changed without a transaction"))?;
                }
                revision = revision_after(&response);
                tally.borrow_mut().succeed(client);
                continue;
            }
            in_doubt += 1;
            let kills = tally.borrow().kills[node];
            if std::mem::replace(&mut kills_before, kills) < kills {
                tally.borrow_mut().failed_at_victims += 1;
                connection = self.reconnect(node).await;
            } else {
                tally.borrow_mut().failed_at_survivors += 1;
                sleep(PAUSE).await;
            }
        }
    }

    /// Waits until a restarted node serves reads.
    async fn reconnect(&self, node: usize) -> Client {
        loop {
            sleep(PAUSE).await;
            if let Ok(connection) = self.connector.connect(&self.arguments.etcd[node]).await
                && connection.call(RangeRequest::key(self.key(0))).await.is_ok()
            {
                return connection;
            }
        }
    }
}

async fn next_line() -> Result<Option<String>, Failure> {
    let line = spawn_blocking(|| std::io::stdin().lines().next()).await.expect("reading does not panic");
    line.transpose().map_err(|error| Failure::io("read stdin", &error))
}

/// Waits until every client has succeeded once more.
async fn await_recovery(tally: &RefCell<Tally>) -> Result<(), Failure> {
    let begun = Instant::now();
    while tally.borrow().succeeded.iter().any(|at| *at <= begun) {
        if begun.elapsed() > RECOVERY_TIMEOUT {
            return Err(Failure::new(Code::Unreachable, "a node has not served its clients for a minute"));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
