//! Runs `kvd restore --from-etcd`, and compares its result with etcd.

use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{KeyValue, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, kvd_binary};
use quorumkv_tests::zookeeper::ZooKeeper;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// For tests in which the writers have stopped for sure.
pub(super) const AT_ONCE: &str = "--quiet-period=0s";

/// A cluster of kvd whose first node gets the copy. Two more can join it.
pub(super) struct Destination {
    pub(super) cluster: Cluster,
    _zookeeper: ZooKeeper,
}

impl Destination {
    pub(super) async fn prepare() -> Result<Self> {
        let zookeeper = ZooKeeper::start(1)?;
        let cluster =
            Cluster::builder().nodes(1).spares(2).etcd().prepare(&zookeeper.connect_string()).await?;
        Ok(Self { cluster, _zookeeper: zookeeper })
    }

    pub(super) fn restore(&self, endpoints: &str, flags: &[&str]) -> Result<Restore> {
        let mut command = Command::new(kvd_binary()?);
        command.args(["restore", "--json", "--from-etcd", endpoints, "--to"]).arg(self.cluster.data_dir(0));
        command.args(flags).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.env_clear().kill_on_drop(true).spawn()?;
        let stderr = BufReader::new(process.stderr.take().context("it is piped")?).lines();
        Ok(Restore { process, stderr, said: String::new() })
    }

    /// Checks that a restore fails with this exit code and text, and leaves nothing. Returns its stderr.
    pub(super) async fn refuses(&self, restore: Restore, code: i32, text: &str) -> Result<String> {
        let (found, _, said) = restore.end().await?;
        ensure!(found == Some(code) && said.contains(text), "exit code {found:?}: {said}");
        ensure!(!self.cluster.data_dir(0).exists(), "the directory was left behind: {said}");
        Ok(said)
    }

    /// Starts the first node, and checks that it has the keys that etcd has at the report's revision.
    pub(super) async fn start_equal_to(&self, etcd: &Client, report: &Value) -> Result<Client> {
        self.cluster.start_node(0)?;
        self.cluster.wait_node_ready(0).await?;
        let kvd = Client::connect(&self.cluster.etcd_url(0)).await?;
        let expected = keys_at(etcd, number(&report["etcd"]["revision"])?).await?;
        check_equal(&keys_at(&kvd, 0).await?, &expected)?;
        ensure!(number(&report["etcd"]["keys"])? == i64::try_from(expected.len())?, "{report}");
        Ok(kvd)
    }
}

/// A running `kvd restore`.
pub(super) struct Restore {
    process: Child,
    stderr: Lines<BufReader<ChildStderr>>,
    said: String,
}

impl Restore {
    /// Waits for a further line with this text on stderr.
    pub(super) async fn says(&mut self, text: &str) -> Result<()> {
        while let Ok(line) = timeout(WAIT_TIMEOUT, self.stderr.next_line()).await
            && let Some(line) = line?
        {
            self.said += &format!("{line}\n");
            if line.contains(text) {
                return Ok(());
            }
        }
        bail!("it has not said {text:?}, but:\n{}", self.said)
    }

    pub(super) async fn type_line(&mut self, line: &str) -> Result<()> {
        let stdin = self.process.stdin.as_mut().context("stdin is closed")?;
        Ok(stdin.write_all(format!("{line}\n").as_bytes()).await?)
    }

    pub(super) fn close_stdin(&mut self) {
        self.process.stdin = None;
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(kill_process(pid.context("it has exited")?, signal)?)
    }

    /// Its report and its stderr.
    pub(super) async fn succeeds(self) -> Result<(Value, String)> {
        let (code, report, said) = self.end().await?;
        ensure!(code == Some(0), "exit code {code:?}: {said}");
        Ok((serde_json::from_slice(&report)?, said))
    }

    async fn end(self) -> Result<(Option<i32>, Vec<u8>, String)> {
        let Self { process, stderr, mut said } = self;
        let mut stderr = stderr.into_inner();
        let end = async { tokio::try_join!(process.wait_with_output(), stderr.read_to_string(&mut said)) };
        let (output, _) = timeout(2 * WAIT_TIMEOUT, end).await.context("it has not ended")??;
        Ok((output.status.code(), output.stdout, said))
    }
}

/// A proxy for etcd. Dropping it closes its connections and its port.
pub(super) struct Proxy {
    pub(super) address: String,
    _tasks: JoinSet<Result<()>>,
}

impl Proxy {
    /// `filter` gets each chunk that etcd sends, and may delay or change it.
    pub(super) async fn start<F: Future<Output = Vec<u8>> + Send>(
        etcd: &str,
        filter: impl Fn(Vec<u8>) -> F + Send + Sync + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, etcd, filter) = (listener.local_addr()?.to_string(), etcd.to_owned(), Arc::new(filter));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::<Result<()>>::new();
            loop {
                let (mut requests, mut to_client) = listener.accept().await?.0.into_split();
                let (mut responses, mut to_etcd) = TcpStream::connect(&etcd).await?.into_split();
                let filter = Arc::clone(&filter);
                connections
                    .spawn(async move { Ok(tokio::io::copy(&mut requests, &mut to_etcd).await.map(drop)?) });
                connections.spawn(async move {
                    loop {
                        let mut chunk = Vec::with_capacity(16 << 10);
                        ensure!(responses.read_buf(&mut chunk).await? > 0, "etcd has closed the connection");
                        to_client.write_all(&filter(chunk).await).await?;
                    }
                });
            }
        });
        Ok(Self { address, _tasks: tasks })
    }
}

/// Puts `count` keys that begin with `prefix`, in transactions.
pub(super) async fn fill(etcd: &Client, prefix: &str, count: usize, value: impl Into<Bytes>) -> Result<()> {
    let value = value.into();
    let puts =
        Vec::from_iter((0..count).map(|i| PutRequest::new(format!("{prefix}{i:05}"), value.clone()).into()));
    for puts in puts.chunks(((1 << 20) / (prefix.len() + value.len())).clamp(1, 128)) {
        etcd.call(TxnRequest { success: puts.to_vec(), ..TxnRequest::default() }).await?;
    }
    Ok(())
}

/// Grants a lease, and puts these keys with it.
pub(super) async fn lease(etcd: &Client, id: i64, ttl: i64, keys: &[&str]) -> Result<()> {
    etcd.call(LeaseGrantRequest { id, ttl }).await?;
    for &key in keys {
        etcd.call(PutRequest { lease: id, ..PutRequest::new(key.to_owned(), "leased") }).await?;
    }
    Ok(())
}

pub(super) async fn revision(client: &Client) -> Result<i64> {
    Ok(client.call(RangeRequest::key("none")).await?.header.context("a header")?.revision)
}

pub(super) async fn keys_at(client: &Client, revision: i64) -> Result<Vec<KeyValue>> {
    Ok(client.call(RangeRequest { revision, ..RangeRequest::all() }).await?.kvs)
}

pub(super) fn check_equal(found: &[KeyValue], expected: &[KeyValue]) -> Result<()> {
    let difference = found.iter().zip(expected).find(|(found, expected)| found != expected);
    ensure!(difference.is_none(), "{:.1000}", format!("{difference:?}"));
    ensure!(found.len() == expected.len(), "{} keys instead of {}", found.len(), expected.len());
    Ok(())
}

pub(super) fn number(text: &Value) -> Result<i64> {
    Ok(text.as_str().context("a number in a string")?.parse()?)
}
