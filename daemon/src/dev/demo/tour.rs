//! The steps of the demo. Each sends real requests with the client library, checks the responses, and prints
//! them.

use std::fmt::Display;
use std::time::Duration;

use quorumkv_client::{Client, ConnectError, Consistency, GetOptions, Watch};
use quorumkv_protocol::client::{Got, NodeRole, NodeStatus, Versioned, Witness};
use quorumkv_protocol::{Epoch, NodeId};
use quorumkv_server::dev::Process;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::checks::{self, describe};
use crate::dev::DevError;
use crate::dev::flags::Shape;
use crate::dev::process::wait_for_exit;
use crate::dev::text::say;

const KEY: &str = "greeting";

/// The maximum time for one request or one wait. A step takes milliseconds, but the machine may be busy.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a long wait says what it waits for.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

/// The pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts the nodes and runs the tour. If it succeeds, all nodes run. `coordination` names the service that
/// elects the leader.
pub(in crate::dev) async fn run(
    processes: &mut [Process],
    shape: Shape,
    coordination: &str,
) -> Result<(), DevError> {
    for process in &mut *processes {
        process.start().map_err(DevError::Spawn)?;
    }
    let mut tour = Tour { processes, shape, ids: Vec::new(), puts: Vec::new() };
    tour.steps(coordination).await.map_err(DevError::Demo)
}

/// The node that leads, and its epoch.
#[derive(Clone, Copy)]
struct Leader {
    node: usize,
    epoch: Epoch,
}

struct Tour<'a> {
    processes: &'a mut [Process],
    shape: Shape,
    /// The identity of each node.
    ids: Vec<NodeId>,
    /// The acknowledged puts of [`KEY`], in order.
    puts: Vec<Versioned>,
}

impl Tour<'_> {
    async fn steps(&mut self, coordination: &str) -> Result<(), String> {
        heading(&format!("1. Three nodes start, and {coordination} elects a leader"));
        let first = self.election().await?;

        heading("2. A put through a follower commits when a majority has it on disk");
        let follower = (first.node + 1) % self.shape.nodes;
        self.put(follower, "hello").await?;
        self.show_votes(follower).await?;

        heading(
            "3. Any node serves a quorum read: it samples a majority, and returns what the answers prove",
        );
        for node in 0..self.shape.nodes {
            self.quorum_read(node).await?;
        }

        heading("4. The leader is killed: writes continue, and so does a watch that it served");
        let mut watch = self.watch_at(first.node).await?;
        self.put(follower, "hello, watcher").await?;
        self.show_event(&mut watch).await?;
        let second = self.failover(first, follower).await?;
        self.show_event(&mut watch).await?;
        line("the watch has lost no event, and repeated none");
        drop(watch);

        heading("5. The killed node returns: a local read there may be stale, a quorum read is right");
        self.stale_read(first.node, second.node).await?;

        heading("6. The leader's heartbeats restore it");
        self.catch_up(first.node, second.node).await?;

        say("\nEvery answer was right.\n");
        Ok(())
    }

    async fn election(&mut self) -> Result<Leader, String> {
        let all: Vec<usize> = (0..self.shape.nodes).collect();
        let (leader, statuses) = self.agreed_leader(&all).await?;
        for (node, status) in statuses.iter().enumerate() {
            let (address, role, epoch) = (&status.address, status.role.name(), status.epoch.counter());
            line(&format!("node {node}  {address}  {role:<8}  epoch {epoch}"));
        }
        self.ids = statuses.iter().map(|status| status.node).collect();
        Ok(leader)
    }

    async fn put(&mut self, node: usize, value: &'static str) -> Result<(), String> {
        let written = self.client(node)?.put(KEY, value).await.map_err(failed("put", node))?;
        checks::applied(&written, self.puts.last())?;
        line(&format!("put {KEY} = {value:?} at node {node}: committed as version {}", written.version));
        self.puts.push(Versioned { version: written.version, value: value.into() });
        Ok(())
    }

    /// Shows the votes that the leader has received for the latest put.
    async fn show_votes(&self, node: usize) -> Result<(), String> {
        let members = self.client(node)?.members().await.map_err(failed("list of members", node))?;
        let mut voters: Vec<String> =
            checks::votes(&members, self.latest().version)?.into_iter().map(|id| self.name(id)).collect();
        voters.sort();
        let all = self.shape.nodes;
        line(&format!(
            "votes: {} ({} of {all}; {} are needed)",
            voters.join(", "),
            voters.len(),
            all / 2 + 1
        ));
        Ok(())
    }

    async fn quorum_read(&self, node: usize) -> Result<(), String> {
        let got = self.get(node, Consistency::Quorum).await?;
        let evidence = checks::quorum_read(&got, self.latest(), self.shape.nodes)?;
        line(&format!("quorum read at node {node}: {}", describe(got.value.as_ref())));
        for Witness { node, last, committed, decided, .. } in &evidence.witnesses {
            let (name, epoch, version) = (self.name(*node), last.epoch.counter(), last.index);
            let mark = if *decided { "  <- decides" } else { "" };
            line(&format!(
                "  {name}: log ends at {version} in epoch {epoch}, committed up to {committed}{mark}"
            ));
        }
        Ok(())
    }

    /// Starts a watch that this node serves. A client chooses any of its nodes, so this may take several clients.
    async fn watch_at(&self, node: usize) -> Result<Watch, String> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while Instant::now() < deadline {
            let client = self.client_of(0..self.shape.nodes).map_err(failed("connection", node))?;
            let watch = client.watch(KEY).start().await.map_err(failed("watch", node))?;
            if self.server_of(&watch) == Some(node) {
                line(&format!("watch {KEY} at node {node}, after version {}", watch.after()));
                return Ok(watch);
            }
        }
        Err(format!("node {node} did not serve a watch within {STEP_TIMEOUT:?}"))
    }

    /// The next answer of the watch must be the latest put, and nothing else.
    async fn show_event(&self, watch: &mut Watch) -> Result<(), String> {
        let changes = timeout(STEP_TIMEOUT, watch.next()).await;
        let changes = changes.map_err(|_| format!("the watch reported no event within {STEP_TIMEOUT:?}"))?;
        checks::events(
            changes.map_err(|error| format!("the watch failed: {error}"))?.events(),
            self.latest(),
        )?;
        let server = self.server_of(watch).map(|node| format!(" from node {node}")).unwrap_or_default();
        line(&format!("watch event{server}: {}", describe(self.puts.last())));
        Ok(())
    }

    fn server_of(&self, watch: &Watch) -> Option<usize> {
        let endpoint = watch.endpoint()?;
        (0..self.shape.nodes).find(|&node| self.shape.endpoint(node) == endpoint.as_str())
    }

    async fn failover(&mut self, old: Leader, follower: usize) -> Result<Leader, String> {
        let killed = Instant::now();
        self.processes[old.node].signal(Signal::KILL);
        let (ended, cause) = wait_for_exit(self.processes).await;
        if ended != old.node {
            return Err(format!("node {ended} {}", cause.describe()));
        }
        line(&format!("kill -9 node {}", old.node));
        self.put(follower, "hello again").await?;
        let pause = killed.elapsed().as_millis();
        let (new, _) = self.agreed_leader(&self.others(old.node)).await?;
        if new.epoch <= old.epoch {
            return Err(format!(
                "node {} leads in epoch {}, which is not after {}",
                new.node, new.epoch, old.epoch
            ));
        }
        line(&format!("node {} leads in epoch {}; the put took {pause} ms", new.node, new.epoch.counter()));
        self.show_votes(follower).await?;
        Ok(new)
    }

    /// The first heartbeat would restore the node before anybody could look, so the others are paused while
    /// it starts. The leader is still paused afterwards.
    async fn stale_read(&mut self, returning: usize, leader: usize) -> Result<(), String> {
        let others = self.others(returning);
        others.iter().for_each(|&node| self.processes[node].signal(Signal::STOP));
        self.processes[returning].start().map_err(|error| error.to_string())?;
        line(&format!(
            "node {returning} starts while the others are paused, so that no heartbeat reaches it"
        ));
        let got = self.get(returning, Consistency::Local).await?;
        let verdict = if checks::local_read(&got, &self.puts)? { "stale" } else { "current" };
        line(&format!(
            "local read at node {returning}: {}, which is {verdict}",
            describe(got.value.as_ref())
        ));
        if got.value.is_none() {
            line("  (it applies the entries of its log when it learns that they are committed)");
        }
        for node in others.into_iter().filter(|&node| node != leader) {
            self.processes[node].signal(Signal::CONT);
            line(&format!("node {node} resumes"));
        }
        self.quorum_read(returning).await
    }

    async fn catch_up(&mut self, returned: usize, paused: usize) -> Result<(), String> {
        self.processes[paused].signal(Signal::CONT);
        line(&format!("node {paused} resumes"));
        let deadline = Instant::now() + STEP_TIMEOUT;
        while checks::local_read(&self.get(returned, Consistency::Local).await?, &self.puts)? {
            if Instant::now() > deadline {
                return Err(format!("node {returned} did not catch up within {STEP_TIMEOUT:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
        line(&format!("local read at node {returned}: {}, which is current", describe(self.puts.last())));
        let all: Vec<usize> = (0..self.shape.nodes).collect();
        let (leader, _) = self.agreed_leader(&all).await?;
        line(&format!("all nodes are ready; node {} leads in epoch {}", leader.node, leader.epoch.counter()));
        Ok(())
    }

    /// Waits until these nodes are ready and follow one of them. Returns that one, and the status of each.
    async fn agreed_leader(&mut self, nodes: &[usize]) -> Result<(Leader, Vec<NodeStatus>), String> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let client = self.client(nodes[0])?;
        let shape = self.shape;
        let mut reminder = Instant::now() + REMINDER_INTERVAL;
        loop {
            let reason = tokio::select! {
                (node, cause) = wait_for_exit(self.processes) => return Err(format!("node {node} {}", cause.describe())),
                agreed = poll_leader(&client, shape, nodes) => match agreed {
                    Ok(agreed) => return Ok(agreed),
                    Err(reason) => reason,
                },
            };
            if Instant::now() > deadline {
                return Err(format!("no leader was elected within {STEP_TIMEOUT:?}: {reason}"));
            }
            if Instant::now() > reminder {
                line(&format!("({reason})"));
                reminder += REMINDER_INTERVAL;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn get(&self, node: usize, consistency: Consistency) -> Result<Got, String> {
        let options = GetOptions { consistency, evidence: consistency == Consistency::Quorum };
        self.client(node)?.get_with(KEY, options).await.map_err(failed("read", node))
    }

    /// A new client that knows only this node, so that its first request goes there.
    fn client(&self, node: usize) -> Result<Client, String> {
        self.client_of([node]).map_err(failed("connection", node))
    }

    fn client_of(&self, nodes: impl IntoIterator<Item = usize>) -> Result<Client, ConnectError> {
        let endpoints = nodes.into_iter().map(|node| self.shape.endpoint(node));
        Client::builder(endpoints).name("kvd demo").timeout(STEP_TIMEOUT).connect()
    }

    fn latest(&self) -> &Versioned {
        self.puts.last().expect("the tour begins with a put")
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.shape.nodes).filter(|&other| other != node).collect()
    }

    fn name(&self, id: NodeId) -> String {
        let node = self.ids.iter().position(|&known| known == id);
        node.map_or_else(|| id.to_string(), |node| format!("node {node}"))
    }
}

/// Asks each node once. The error says why they do not agree on a leader yet.
async fn poll_leader(
    client: &Client,
    shape: Shape,
    nodes: &[usize],
) -> Result<(Leader, Vec<NodeStatus>), String> {
    let mut statuses = Vec::new();
    for &node in nodes {
        let status = client.status(&shape.endpoint(node)).await.map_err(failed("status", node))?;
        if !status.ready {
            return Err(format!("node {node} is not ready: {}", status.remarks));
        }
        statuses.push(status);
    }
    let leads = statuses.iter().position(|status| status.role == NodeRole::Leader).ok_or("no node leads")?;
    let NodeStatus { node: id, epoch, .. } = statuses[leads];
    if statuses.iter().any(|status| status.epoch != epoch || status.leader != Some(id)) {
        return Err("the nodes follow different leaders".to_owned());
    }
    Ok((Leader { node: nodes[leads], epoch }, statuses))
}

fn failed<E: Display>(request: &'static str, node: usize) -> impl Fn(E) -> String {
    move |error| format!("the {request} at node {node} failed: {error}")
}

fn heading(text: &str) {
    say(&format!("\n{text}\n"));
}

fn line(text: &str) {
    say(&format!("   {text}\n"));
}
