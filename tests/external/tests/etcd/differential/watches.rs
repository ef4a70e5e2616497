//! The watches of one sequence on one server.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::{Receiver, Sender};
use quorumkv_etcd::messages::{Json, WatchRequest, WatchResponse};
use serde_json::{Value, json};

use super::port::{Body, Port, to_value};
use super::step::{Transport, number};

#[derive(Default)]
pub(super) struct Watches {
    /// The gRPC stream, and its node.
    stream: Option<(Sender<WatchRequest>, Responses, usize)>,
    open: Vec<Open>,
}

/// A watch that was created, and has not been cancelled.
struct Open {
    id: i64,
    /// As the step has it.
    request: Value,
    /// The responses of a watch through the gateway.
    own: Option<Responses>,
}

struct Responses {
    source: Source,
    /// Those that came while another one was awaited.
    backlog: Vec<Value>,
}

enum Source {
    Grpc(Receiver<WatchResponse>),
    Json(Body),
}

impl Watches {
    /// The node of the gRPC stream.
    pub(super) fn node(&self) -> Option<usize> {
        self.stream.as_ref().map(|(_, _, node)| *node)
    }

    /// The ids of the watches on the gRPC stream.
    pub(super) fn ids(&self) -> Vec<i64> {
        self.open.iter().filter(|open| open.own.is_none()).map(|open| open.id).collect()
    }

    /// The requests of all watches.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Value> {
        self.open.iter().map(|open| &open.request)
    }

    /// Whether a request for progress gets an answer. Without a watch, or with one that starts in the future,
    /// it gets none.
    pub(super) fn can_report_progress(&self) -> bool {
        let mut shared = self.open.iter().filter(|open| open.own.is_none()).peekable();
        shared.peek().is_some() && shared.all(|open| open.request["start_revision"] != "@future")
    }

    /// Creates a watch, and returns the answer. `sent` is `request` in the form of the API.
    pub(super) async fn create(
        &mut self,
        port: &Port,
        node: usize,
        transport: Transport,
        request: &Value,
        sent: Value,
    ) -> Result<Value> {
        let sent = json!({"create_request": sent});
        let mut own = None;
        let responses = if transport == Transport::Json {
            own.insert(Responses::new(Source::Json(port.post("watch", &sent).await?)))
        } else {
            if self.stream.is_none() {
                let (sender, receiver) = port.client.stream().await?;
                self.stream = Some((sender, Responses::new(Source::Grpc(receiver)), node));
            }
            self.send(sent).await?
        };
        let created = responses.take(|response| response["created"] == true).await?;
        if created["canceled"] != true {
            let id = number(&created["watch_id"]);
            ensure!(!responses.backlog.iter().any(has_id(id)), "events came before {created}");
            self.open.push(Open { id, request: request.clone(), own });
        }
        Ok(created)
    }

    /// Cancels a watch of the gRPC stream. Returns the answer, which an unknown id does not get.
    pub(super) async fn cancel(&mut self, id: i64) -> Result<Value> {
        let position = self.open.iter().position(|open| open.own.is_none() && open.id == id);
        let responses = self.send(json!({"cancel_request": {"watch_id": id}})).await?;
        let Some(position) = position else { return Ok(Value::Null) };
        let answer = responses.take(has_id(id)).await?;
        self.open.remove(position);
        Ok(answer)
    }

    pub(super) async fn progress(&mut self) -> Result<Value> {
        self.send(json!({"progress_request": {}})).await?.take(has_id(-1)).await
    }

    /// For each watch, its events since the last call. Each key in [`Self::requests`] was just put at revision
    /// `put` and deleted at `deleted`, so the last event of each watch is known.
    ///
    /// A server may send several revisions in one response, so they are joined; but it may not split one.
    pub(super) async fn collect(&mut self, put: i64, deleted: i64) -> Result<Value> {
        let (mut all, mut index) = (Vec::new(), 0);
        while let Some(open) = self.open.get_mut(index) {
            let (id, last) = (open.id, last_event(&open.request, put, deleted));
            let shared = self.stream.as_mut().map(|(_, responses, _)| responses);
            let responses = open.own.as_mut().or(shared).context("a watch has a stream")?;
            let (mut events, mut reached, mut end) = (Vec::new(), 0, None);
            while reached < last && end.is_none() {
                let response = responses.take(has_id(id)).await?;
                let Some(batch) = response["events"].as_array().filter(|batch| !batch.is_empty()) else {
                    end = Some(response);
                    continue;
                };
                let revision = |event: &Value| number(&event["kv"]["mod_revision"]);
                ensure!(revision(&batch[0]) > reached, "revision {reached} goes on in {response}");
                reached = revision(&batch[batch.len() - 1]);
                ensure!(number(&response["header"]["revision"]) >= reached, "an old header in {response}");
                events.extend_from_slice(batch);
            }
            all.push(json!({"watch": open.request.to_string(), "events": events, "end": end}));
            match (&end, &open.own) {
                (None, _) => index += 1,
                (Some(_), Some(_)) => drop(self.open.remove(index)),
                // Like clientv3, it cancels a watch that the server has ended.
                (Some(_), None) => all.push(self.cancel(id).await?),
            }
        }
        Ok(all.into())
    }

    /// The responses on the gRPC stream that nobody has waited for.
    pub(super) fn strays(&self) -> Value {
        self.stream.iter().flat_map(|(_, responses, _)| responses.backlog.clone()).collect()
    }

    async fn send(&mut self, request: Value) -> Result<&mut Responses> {
        let (sender, responses, _) = self.stream.as_mut().context("no stream is open")?;
        sender.send(Json::from_value(request)?).await?;
        Ok(responses)
    }
}

/// The revision of the last event that a watch reports, or 0 if it reports none.
fn last_event(request: &Value, put: i64, deleted: i64) -> i64 {
    let hides = |filter: &str| request["filters"].as_array().is_some_and(|all| all.contains(&filter.into()));
    match (hides("NOPUT"), hides("NODELETE")) {
        _ if request["start_revision"] == "@future" => 0,
        (true, true) => 0,
        (false, true) => put,
        (_, false) => deleted,
    }
}

fn has_id(id: i64) -> impl Fn(&Value) -> bool {
    move |response| number(&response["watch_id"]) == id
}

impl Responses {
    const fn new(source: Source) -> Self {
        Self { source, backlog: Vec::new() }
    }

    /// The first response that is wanted.
    async fn take(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        loop {
            if let Some(position) = self.backlog.iter().position(&is_wanted) {
                return Ok(self.backlog.remove(position));
            }
            self.backlog.push(match &mut self.source {
                Source::Grpc(receiver) => to_value(&receiver.next().await?.context("the stream has ended")?)?,
                Source::Json(body) => body.next().await?,
            });
        }
    }
}
