//! A client's watch stream, and the writes that it reports.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorumkv_etcd::client::{Client, Receiver, Sender};
use quorumkv_etcd::messages::{
    Event, PutRequest, RequestOp, ResponseHeader, TxnRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use tokio::time::timeout;

pub(super) struct Stream {
    sender: Option<Sender<WatchRequest>>,
    receiver: Receiver<WatchResponse>,
}

impl Stream {
    pub(super) async fn open(client: &Client) -> Result<Self> {
        let (sender, receiver) = client.stream::<WatchRequest>().await?;
        Ok(Self { sender: Some(sender), receiver })
    }

    /// A stream with one watch, whose id is 0.
    pub(super) async fn with(client: &Client, request: WatchCreateRequest) -> Result<Self> {
        let mut stream = Self::open(client).await?;
        let created = stream.ask(request).await?;
        ensure!(created.created && !created.canceled && created.watch_id == 0, "{created:?}");
        Ok(stream)
    }

    pub(super) async fn send(&mut self, request: impl Into<WatchRequest>) -> Result<()> {
        Ok(self.sender.as_mut().context("it is half-closed")?.send(request.into()).await?)
    }

    pub(super) fn half_close(&mut self) {
        self.sender = None;
    }

    pub(super) async fn next(&mut self) -> Result<WatchResponse> {
        timeout(WAIT_TIMEOUT, self.receiver.next())
            .await
            .context("no answer")??
            .context("the stream has ended")
    }

    pub(super) async fn ask(&mut self, request: impl Into<WatchRequest>) -> Result<WatchResponse> {
        self.send(request).await?;
        self.next().await
    }

    /// The revision of requested progress, which must be the next answer.
    pub(super) async fn progress(&mut self) -> Result<i64> {
        let answer = self.ask(WatchProgressRequest {}).await?;
        ensure!(
            answer == WatchResponse { header: answer.header.clone(), watch_id: -1, ..Default::default() },
            "{answer:?}"
        );
        Ok(revision(&answer.header))
    }

    /// Reads the next events, which must have exactly these revisions. No header may run ahead of them.
    pub(super) async fn expect(&mut self, revisions: &[i64]) -> Result<Vec<Event>> {
        let mut events = Vec::new();
        while events.len() < revisions.len() {
            let answer = self.next().await?;
            ensure!(!answer.events.is_empty(), "{answer:?}");
            events.extend(answer.events);
            ensure!(revisions.get(events.len()).is_none_or(|&next| revision(&answer.header) < next));
        }
        assert_eq!(revisions_of(&events), revisions);
        Ok(events)
    }

    /// The error with which the stream ends.
    pub(super) async fn end(&mut self) -> Result<Status> {
        loop {
            match timeout(WAIT_TIMEOUT, self.receiver.next()).await.context("it does not end")? {
                Ok(answer) => ensure!(answer.is_some(), "it has ended without an error"),
                Err(status) => return Ok(status),
            }
        }
    }
}

/// A watch of the keys that [`put_all`] writes.
pub(super) fn from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..WatchCreateRequest::prefix("key/") }
}

pub(super) fn revision(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().expect("a header").revision
}

pub(super) fn revisions_of(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.kv.as_ref().expect("a key").mod_revision).collect()
}

pub(super) async fn put(client: &Client, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64> {
    Ok(revision(&client.call(PutRequest::new(key, value)).await?.header))
}

/// Puts `key/0` and the following keys, one after the other. Returns their revisions.
pub(super) async fn put_all(client: &Client, count: usize, bytes: usize) -> Result<Vec<i64>> {
    let mut revisions = Vec::new();
    for number in 0..count {
        revisions.push(put(client, format!("key/{number}"), vec![0; bytes]).await?);
    }
    Ok(revisions)
}

pub(super) async fn write(client: &Client, success: Vec<RequestOp>) -> Result<i64> {
    Ok(revision(&client.call(TxnRequest { success, ..TxnRequest::default() }).await?.header))
}

pub(super) async fn until_metric(
    cluster: &Cluster,
    name: &str,
    is_reached: impl Fn(f64) -> bool,
) -> Result<()> {
    let check = async || -> Result<()> {
        let value = cluster.metric(0, name).await?;
        ensure!(is_reached(value), "it is {value}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, name, check).await?)
}
