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
    let etcd = Server::reset(etcd).await.context("empty etcd")?;
    let kvd = Server::reset(kvd).await.context("empty kvd")?;
    let mut run = Run { etcd, kvd, compacted: 0, coverage };
    for step in steps {
        run.step(step).await.with_context(|| step.to_string())?;
    }
    run.finish().await.context("at the end")
}

struct Run<'a> {
    etcd: Server,
    kvd: Server,
    /// The rank of the compaction mark.
    compacted: usize,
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
                let answers = both!(self, |server| server.watch(node, transport, request).await);
                self.check(transport, "watch", answers)
            }
            Action::Cancel(id) if self.etcd.watches.node().is_some() => {
                self.compare_events().await?;
                self.cancel(id).await
            }
            Action::Progress => {
                self.compare_events().await?;
                if !exceptions::answers_progress(&self.etcd.watches) {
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
        let answers = both!(self, |server| server.call(node, transport, method, request).await);
        let [expected, found] = answers.each_ref().map(|answer| number(&answer["header"]["revision"]));
        let is_change = expected > self.etcd.revisions.newest();
        self.etcd.revisions.observe(expected, is_change)?;
        let observed = self.kvd.revisions.observe(found, is_change);
        if method == "kv/compaction" && expected > 0 {
            self.compacted = self.etcd.revisions.rank_of(&request["revision"]);
        }
        self.check(transport, method, answers).and(observed)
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
        let answers = both!(self, |server| {
            let [put, deleted] = [1, 0].map(|ago| server.revisions.change(ago));
            server.watches.collect(put, deleted).await
        });
        self.check(Transport::Grpc, "events", answers).context("the events so far")
    }

    fn check(&mut self, transport: Transport, method: &str, mut answers: [Value; 2]) -> Result<()> {
        for (answer, server) in answers.iter_mut().zip([&self.etcd, &self.kvd]) {
            server.revisions.rank(answer);
            decode_bytes(answer);
            remove_what_is_arbitrary(method, answer);
            exceptions::remove_events_at_compaction(answer, self.compacted);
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
    revisions: Revisions,
    watches: Watches,
}

impl Server {
    /// Connects, and leaves one key, no named lease and no history.
    async fn reset(urls: &[String]) -> Result<Self> {
        let ports = try_join_all(urls.iter().map(|url| Port::connect(url))).await?;
        let mut server = Self { ports, revisions: Revisions::default(), watches: Watches::default() };
        for id in LEASES {
            server.call(0, Transport::Grpc, "lease/revoke", &json!({"ID": id})).await?;
        }
        server.succeed(0, "kv/deleterange", json!({"key": "\0", "range_end": "\0"})).await?;
        let first = server.succeed(0, "kv/put", json!({"key": "a", "value": "first"})).await?;
        server.revisions.observe(first, true)?;
        server.succeed(0, "kv/compaction", json!({"revision": first})).await?;
        Ok(server)
    }

    async fn call(
        &mut self,
        node: usize,
        transport: Transport,
        method: &str,
        request: &Value,
    ) -> Result<Value> {
        if !method.starts_with("kv/") || request.to_string().contains("serializable") {
            self.catch_up(node).await?;
        }
        self.ports[node % self.ports.len()].call(transport, method, self.translate(request)).await
    }

    async fn watch(&mut self, node: usize, transport: Transport, request: &Value) -> Result<Value> {
        let node = self.watches.node().filter(|_| transport == Transport::Grpc).unwrap_or(node);
        self.catch_up(node).await?;
        let (port, sent) = (&self.ports[node % self.ports.len()], self.translate(request));
        self.watches.create(port, node, transport, request, sent).await
    }

    async fn caught_up_watches(&mut self) -> Result<&mut Watches> {
        self.catch_up(self.watches.node().unwrap_or(0)).await?;
        Ok(&mut self.watches)
    }

    /// Waits until a node has applied all writes. A member of etcd would also answer some calls without them.
    async fn catch_up(&mut self, node: usize) -> Result<()> {
        let revision = self.succeed(node, "kv/range", json!({"key": "absent"})).await?;
        self.revisions.observe(revision, false)
    }

    /// Sends a request that is not compared, and returns the revision of the answer.
    async fn succeed(&self, node: usize, method: &str, request: Value) -> Result<i64> {
        let port = &self.ports[node % self.ports.len()];
        let answer = port.call(Transport::Grpc, method, self.translate(&request)).await?;
        ensure!(answer["header"].is_object(), "{method} {request}: {answer}");
        Ok(number(&answer["header"]["revision"]))
    }

    fn translate(&self, request: &Value) -> Value {
        let mut request = request.clone();
        encode_bytes(&mut request);
        self.revisions.resolve(&mut request);
        request
    }
}
