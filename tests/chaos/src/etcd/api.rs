//! The workload's requests over gRPC.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use quorumkv_checker::transactional::{ReadPoint, Reply, Span, Step, Transaction};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest, ResponseHeader, Rpc,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_workload::{Api, Contender, Deliveries, WatchError};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::lock::EtcdContender;
use super::watch::Watch;
use super::{Ports, translate};

/// After this time without an answer, a client goes to the next node.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The error of a contender whose lease ends while it waits.
const SESSION_EXPIRED: &str = "session is expired";

/// The shortest TTL that the port grants.
const MIN_TTL: Duration = Duration::from_secs(2);

/// A client with one connection, which its clones share.
#[derive(Clone, Debug)]
pub struct EtcdApi {
    ports: Arc<Ports>,
    /// The last node that it has tried, and the connection to that.
    connection: Arc<Mutex<(usize, Option<Client>)>>,
}

impl EtcdApi {
    /// A client that begins with the port after this one.
    #[must_use]
    pub fn new(ports: &Arc<Ports>, node: usize) -> Self {
        Self { ports: Arc::clone(ports), connection: Arc::new(Mutex::new((node, None))) }
    }

    /// A connection to a node that has applied everything that this client has seen, so that a serializable
    /// read must not go back.
    async fn connection(&self) -> Result<(usize, Client), Status> {
        let (node, connection) = &mut *self.connection.lock().await;
        if let Some(client) = connection {
            return Ok((*node, client.clone()));
        }
        *node += 1;
        let client = connect(&self.ports, *node).await?;
        client.call(RangeRequest::key("absent")).await?;
        Ok((*node, connection.insert(client).clone()))
    }

    /// Runs an exchange with a node. The error tells whether it may have taken effect.
    async fn exchange<T, F>(&self, lease: Option<u64>, run: impl FnOnce(Client) -> F) -> Result<T, Reply>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let (node, client) = self.connection().await.map_err(|_| Reply::Failed)?;
        let status = match timeout(TIMEOUT, run(client)).await.unwrap_or(Err(Status::TIMED_OUT)) {
            Ok(response) => return Ok(response),
            Err(status) => status,
        };
        match (status.code, lease) {
            (Code::Unavailable | Code::DeadlineExceeded, _) => {
                // A clone may have connected to the next node meanwhile.
                let (current, connection) = &mut *self.connection.lock().await;
                connection.take_if(|_| *current == node);
                Err(Reply::Unknown)
            }
            // The lock service keeps the text of an error, but not its code.
            (_, Some(lease)) if status.message == Status::LEASE_NOT_FOUND.message => {
                Err(Reply::LeaseNotFound { lease })
            }
            _ if status == Status::COMPACTED || status.message.ends_with(SESSION_EXPIRED) => {
                Err(Reply::Failed)
            }
            _ if self.ports.refusals.contains(&status) => Err(Reply::Failed),
            _ => {
                self.ports.unexplained.lock().insert(format!("no fault explains {status:?}"));
                Err(Reply::Unknown)
            }
        }
    }

    pub(super) async fn call<R: Rpc>(&self, request: R, lease: Option<u64>) -> Result<R::Response, Reply> {
        self.exchange(lease, |client| async move { client.call(request).await }).await
    }

    async fn pages(&self, prefix: &str, at: ReadPoint, page_size: u32) -> Result<Reply, Reply> {
        let (key, range_end) = translate::bounds(&Span::Prefix(prefix.to_owned()));
        let mut request = RangeRequest { key, range_end, limit: page_size.into(), ..read_options(at)? };
        let mut items = Vec::new();
        loop {
            let page = self.call(request.clone(), None).await?;
            if request.revision == 0 {
                request.revision = translate::version(page.header.as_ref()).cast_signed();
            }
            items.extend(page.kvs.iter().map(translate::item));
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                let version = request.revision.cast_unsigned();
                return Ok(Reply::Done { version, held: true, reads: Some(vec![items]) });
            };
            request.key = [&last.key[..], b"\0"].concat().into();
        }
    }

    async fn query(&self, transaction: &Transaction, at: ReadPoint) -> Result<Reply, Reply> {
        let old = if let ReadPoint::At(version) = at { Some(version) } else { None };
        if old.is_some() && !transaction.tests.is_empty() {
            // etcd compares with the present only.
            return Err(Reply::Failed);
        }
        let response = self.call(translate::transaction(transaction, &read_options(at)?), None).await?;
        Ok(translate::reply(&response, old))
    }
}

impl Api for EtcdApi {
    fn write<'a>(&'a self, transaction: &'a Transaction) -> BoxFuture<'a, Reply> {
        let lease = transaction.then.iter().find_map(|step| match step {
            Step::Put { lease, .. } => *lease,
            _ => None,
        });
        replying(async move {
            let response =
                self.call(translate::transaction(transaction, &RangeRequest::default()), lease).await?;
            self.ports.writes.fetch_add(1, Ordering::Relaxed);
            Ok(translate::reply(&response, None))
        })
    }

    fn read<'a>(&'a self, transaction: &'a Transaction, at: ReadPoint) -> BoxFuture<'a, Reply> {
        replying(self.query(transaction, at))
    }

    fn range<'a>(&'a self, prefix: &'a str, at: ReadPoint, page_size: u32) -> BoxFuture<'a, Reply> {
        replying(self.pages(prefix, at, page_size))
    }

    fn granted_ttl(&self, ttl: Duration) -> Duration {
        ttl.max(MIN_TTL)
    }

    fn grant(&self, lease: u64, ttl: Duration) -> BoxFuture<'_, Reply> {
        let request = LeaseGrantRequest { id: lease.cast_signed(), ttl: ttl.as_secs().cast_signed() };
        replying(async move { Ok(committed(self.call(request, None).await?.header.as_ref())) })
    }

    fn renew(&self, lease: u64) -> BoxFuture<'_, Reply> {
        replying(self.exchange(None, move |client| async move {
            let (mut sender, mut receiver) = client.stream().await?;
            sender.send(LeaseKeepAliveRequest { id: lease.cast_signed() }).await?;
            let response = receiver.next().await?.ok_or(Status::STOPPED)?;
            Ok(if response.ttl > 0 { Reply::Renewed } else { Reply::LeaseNotFound { lease } })
        }))
    }

    fn revoke(&self, lease: u64) -> BoxFuture<'_, Reply> {
        let request = LeaseRevokeRequest { id: lease.cast_signed() };
        replying(async move { Ok(committed(self.call(request, Some(lease)).await?.header.as_ref())) })
    }

    fn contender(&self, ttl: Duration) -> BoxFuture<'_, Option<Box<dyn Contender>>> {
        Box::pin(async move { Some(Box::new(EtcdContender::start(self, ttl).await?) as _) })
    }

    fn watch<'a>(
        &'a self,
        span: &'a Span,
        previous: bool,
        after: Option<u64>,
    ) -> BoxFuture<'a, Result<(u64, Box<dyn Deliveries>), WatchError>> {
        Box::pin(async move {
            let (after, watch) = Watch::start(&self.ports, span, previous, after).await?;
            Ok((after, Box::new(watch) as _))
        })
    }
}

pub(super) async fn connect(ports: &Ports, node: usize) -> Result<Client, Status> {
    match timeout(TIMEOUT, Client::connect(&ports.urls[node % ports.urls.len()])).await {
        Ok(Ok(client)) => Ok(client.with_timeout(TIMEOUT)),
        _ => Err(Status::STOPPED),
    }
}

fn read_options(at: ReadPoint) -> Result<RangeRequest, Reply> {
    match at {
        ReadPoint::Linearizable => Ok(RangeRequest::default()),
        ReadPoint::Since(_) => Ok(RangeRequest { serializable: true, ..RangeRequest::default() }),
        // Revision 0 means the present.
        ReadPoint::At(0) => Err(Reply::Failed),
        ReadPoint::At(version) => {
            Ok(RangeRequest { revision: version.cast_signed(), ..RangeRequest::default() })
        }
    }
}

fn committed(header: Option<&ResponseHeader>) -> Reply {
    Reply::Done { version: translate::version(header), held: true, reads: None }
}

fn replying<'a>(outcome: impl Future<Output = Result<Reply, Reply>> + Send + 'a) -> BoxFuture<'a, Reply> {
    Box::pin(async { outcome.await.unwrap_or_else(|reply| reply) })
}
