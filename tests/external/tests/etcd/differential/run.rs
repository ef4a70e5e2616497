//! Runs a sequence on both servers in lockstep.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::coverage::Coverage;
use super::exceptions;
use super::generate::{LEASES, TTL_STEP};
use super::port::{Port, decode_bytes, encode_bytes};
use super::revisions::Revisions;
use super::step::{Action, Step, Transport, for_each_field, number};
use super::watches::Watches;

/// How long a server may take for one step.
const PATIENCE: Duration = Duration::from_secs(30);

/// Empties both servers, and fails at the first step that they answer differently.
pub(super) async fn compare(
    etcd: &[String],
    kvd: &[String],
    steps: &[Step],
    coverage: &mut Coverage,
) -> Result<()> {
    let [etcd, kvd] = [Server::connect(etcd).await?, Server::connect(kvd).await?];
    let first = etcd.reset().await.context("empty etcd")?;
    let found = kvd.reset().await.context("empty kvd")?;
    ensure!(found == first, "the sequence starts at revision {first} on etcd, and at {found} on kvd");
    let mut run = Run { etcd, kvd, revisions: Revisions::starting_at(first), coverage };
    for step in steps {
        run.step(step).await.with_context(|| step.to_string())?;
    }
    run.finish().await.context("at the end")
}

/// Brings both servers to the same state and revision, which a difference may have parted.
pub(super) async fn align(etcd: &[String], kvd: &[String]) -> Result<()> {
    let [etcd, kvd] = [Server::connect(etcd).await?, Server::connect(kvd).await?];
    let revisions = [etcd.reset().await?, kvd.reset().await?];
    let behind = if revisions[0] < revisions[1] { etcd } else { kvd };
    for _ in 0..revisions[0].abs_diff(revisions[1]) {
        behind.succeed(0, "kv/put", json!({"key": "a"})).await?;
    }
    Ok(())
}

struct Run<'a> {
    etcd: Server,
    kvd: Server,
    revisions: Revisions,
    coverage: &'a mut Coverage,
}

/// Asks both servers, and returns their answers.
macro_rules! both {
    ($run:expr, |$server:ident| $ask:expr) => {{
        let (etcd, kvd) = tokio::join!(
            timeout(PATIENCE, async {
                let $server = &mut $run.etcd;
                $ask
            }),
            timeout(PATIENCE, async {
                let $server = &mut $run.kvd;
                $ask
            })
        );
        [etcd.context("etcd is silent")?.context("etcd")?, kvd.context("kvd is silent")?.context("kvd")?]
    }};
}

impl Run<'_> {
    async fn step(&mut self, step: &Step) -> Result<()> {
        let Step { node, transport, ref action } = *step;
        match *action {
            Action::Call("kv/txn", ref request) if exceptions::has_overlooked_duplicate(request) => Ok(()),
            Action::Call(method, ref request) => {
                if method == "kv/compaction" {
                    // A watch that lags would be ended by it, or lose its previous values.
                    self.compare_events().await?;
                }
                self.call(node, transport, method, request).await
            }
            Action::Watch(ref request) => {
                let resolved = self.revisions.resolve(request);
                let answers = both!(self, |server| server.watch(node, transport, request, &resolved).await);
                self.check(transport, "watch", answers)
            }
            Action::Cancel(id) if self.etcd.watches.node().is_some() => {
                self.compare_events().await?;
                self.cancel(id).await
            }
            Action::Progress => {
                self.compare_events().await?;
                if !self.etcd.watches.can_report_progress() {
                    return Ok(());
                }
                let answers = both!(self, |server| server.caught_up_watches().await?.progress().await);
                self.check(Transport::Grpc, "progress", answers)
            }
            Action::Cancel(_) => Ok(()),
        }
    }

    /// Compares the last events, and the final state.
    async fn finish(&mut self) -> Result<()> {
        self.call(0, Transport::Grpc, "kv/range", &json!({"key": "\0", "range_end": "\0"})).await?;
        self.compare_events().await?;
        for id in self.etcd.watches.ids() {
            self.cancel(id).await?;
        }
        self.check(Transport::Grpc, "strays", [self.etcd.watches.strays(), self.kvd.watches.strays()])
    }

    async fn call(&mut self, node: usize, transport: Transport, method: &str, request: &Value) -> Result<()> {
        let request = self.revisions.resolve(request);
        let answers = both!(self, |server| server.call(node, transport, method, &request).await);
        // An error has no header.
        let revision = number(&answers[0]["header"]["revision"]);
        self.revisions.newest = self.revisions.newest.max(revision);
        if method == "kv/compaction" && revision > 0 {
            self.revisions.compacted = request["revision"].as_i64().unwrap_or(0);
        }
        self.check(transport, method, answers)
    }

    async fn cancel(&mut self, id: i64) -> Result<()> {
        let answers = both!(self, |server| server.caught_up_watches().await?.cancel(id).await);
        self.check(Transport::Grpc, "cancel", answers)
    }

    /// Puts and deletes a key of each watch, and compares all events up to those.
    async fn compare_events(&mut self) -> Result<()> {
        let first_key = |request: &Value| {
            request["key"].as_str().filter(|key| !key.is_empty()).unwrap_or("\0").to_owned()
        };
        let keys: BTreeSet<String> = self.etcd.watches.requests().map(first_key).collect();
        if keys.is_empty() {
            return Ok(());
        }
        for operation in ["request_put", "request_delete_range"] {
            let operations: Vec<Value> = keys.iter().map(|key| json!({operation: {"key": key}})).collect();
            self.call(0, Transport::Grpc, "kv/txn", &json!({"success": operations})).await?;
        }
        let deleted = self.revisions.newest;
        let answers = both!(self, |server| server.watches.collect(deleted - 1, deleted).await);
        self.check(Transport::Grpc, "events", answers).context("the events so far")
    }

    fn check(&mut self, transport: Transport, method: &str, mut answers: [Value; 2]) -> Result<()> {
        for answer in &mut answers {
            decode_bytes(answer);
            remove_what_is_arbitrary(method, answer);
            exceptions::remove_older_error_field(answer);
        }
        let [mut expected, mut found] = answers;
        if let (Some(etcd), Some(kvd)) = (expected.as_array(), found.as_array())
            && let Some((etcd, kvd)) = etcd.iter().zip(kvd).find(|(etcd, kvd)| etcd != kvd)
        {
            (expected, found) = (etcd.clone(), kvd.clone());
        }
        ensure!(expected == found, "\netcd {expected}\nkvd  {found}");
        self.coverage.add(transport, method, expected);
        Ok(())
    }
}

/// Removes what two runs of etcd would not agree on either: identities, clocks, and the order of hash maps.
fn remove_what_is_arbitrary(method: &str, answer: &mut Value) {
    let is_named = |id: &Value| LEASES.contains(&number(id));
    for_each_field(answer, &mut |name, field| match (name, field) {
        ("cluster_id" | "member_id" | "raft_term", field) => *field = "any".into(),
        ("ID", field) if method == "lease/grant" && !is_named(field) => *field = "any".into(),
        ("TTL", field) if method == "lease/timetolive" && number(field) > 0 => {
            *field = format!("up to {}", (number(field) + TTL_STEP - 1) / TTL_STEP * TTL_STEP).into();
        }
        ("keys" | "leases", Value::Array(items)) => {
            items.retain(|item| name == "keys" || is_named(&item["ID"]));
            items.sort_by_key(Value::to_string);
        }
        _ => {}
    });
    if let Some(fields) = answer.as_object_mut() {
        fields.retain(|name, field| name != "leases" || *field != json!([]));
    }
}

struct Server {
    ports: Vec<Port>,
    watches: Watches,
}

impl Server {
    async fn connect(urls: &[String]) -> Result<Self> {
        let ports = try_join_all(urls.iter().map(|url| Port::connect(url))).await?;
        Ok(Self { ports, watches: Watches::default() })
    }

    /// Leaves one key, no named lease and no history. Returns the revision.
    async fn reset(&self) -> Result<i64> {
        for id in LEASES {
            self.call(0, Transport::Grpc, "lease/revoke", &json!({"ID": id})).await?;
        }
        self.succeed(0, "kv/deleterange", json!({"key": "\0", "range_end": "\0"})).await?;
        let first = self.succeed(0, "kv/put", json!({"key": "a", "value": "first"})).await?;
        self.succeed(0, "kv/compaction", json!({"revision": first})).await?;
        Ok(first)
    }

    async fn call(&self, node: usize, transport: Transport, method: &str, request: &Value) -> Result<Value> {
        if !method.starts_with("kv/") || request.to_string().contains("serializable") {
            self.catch_up(node).await?;
        }
        self.ports[node % self.ports.len()].call(transport, method, encoded(request)).await
    }

    async fn watch(
        &mut self,
        node: usize,
        transport: Transport,
        request: &Value,
        resolved: &Value,
    ) -> Result<Value> {
        let node = self.watches.node().filter(|_| transport == Transport::Grpc).unwrap_or(node);
        self.catch_up(node).await?;
        let (port, sent) = (&self.ports[node % self.ports.len()], encoded(resolved));
        self.watches.create(port, node, transport, request, sent).await
    }

    async fn caught_up_watches(&mut self) -> Result<&mut Watches> {
        self.catch_up(self.watches.node().unwrap_or(0)).await?;
        Ok(&mut self.watches)
    }

    /// Waits until a node has applied all writes. A member of etcd would also answer some calls without them.
    async fn catch_up(&self, node: usize) -> Result<()> {
        self.succeed(node, "kv/range", json!({"key": "absent"})).await.map(drop)
    }

    /// Sends a request that is not compared, and returns the revision of the answer.
    async fn succeed(&self, node: usize, method: &str, request: Value) -> Result<i64> {
        let port = &self.ports[node % self.ports.len()];
        let answer = port.call(Transport::Grpc, method, encoded(&request)).await?;
        ensure!(answer["header"].is_object(), "{method} {request}: {answer}");
        Ok(number(&answer["header"]["revision"]))
    }
}

fn encoded(request: &Value) -> Value {
    let mut request = request.clone();
    encode_bytes(&mut request);
    request
}
