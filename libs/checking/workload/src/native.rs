//! The workload's requests over the native protocol.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorumkv_checker::transactional::{Event, ReadPoint, Reply, Span, Transaction};
use quorumkv_client::{
    Client, LeaseId, Lock, Op, Rejection, RequestError, Session, Test, Txn, Version, Watch,
};

use crate::api::{Api, Contender, Deliveries, WatchError};
use crate::keyspace::{Keyspace, committed, read_point, refused};

#[derive(Clone)]
pub(crate) struct NativeApi {
    pub(crate) client: Client,
    pub(crate) keyspace: Keyspace,
}

impl Api for NativeApi {
    fn write<'a>(&'a self, transaction: &'a Transaction) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let response = self.client.txn(self.keyspace.transaction(transaction)).await;
            response.map_or_else(refused, |response| self.keyspace.reply(&response))
        })
    }

    fn read<'a>(&'a self, transaction: &'a Transaction, at: ReadPoint) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let response = self.client.query(self.keyspace.transaction(transaction), read_point(at)).await;
            response.map_or_else(refused, |response| self.keyspace.reply(&response))
        })
    }

    fn range<'a>(&'a self, prefix: &'a str, at: ReadPoint, page_size: u32) -> BoxFuture<'a, Reply> {
        Box::pin(async move {
            let range = self.client.range(self.keyspace.span(&Span::Prefix(prefix.to_owned())));
            range.at(read_point(at)).page_size(page_size).fetch().await.map_or_else(refused, |range| {
                let reads = Some(vec![self.keyspace.items(&range.items)]);
                Reply::Done { version: range.at.get(), held: true, reads }
            })
        })
    }

    fn grant(&self, lease: u64, ttl: Duration) -> BoxFuture<'_, Reply> {
        let response = self.client.grant_with_id(LeaseId::new(lease), ttl);
        response.map(|response| response.map_or_else(refused, committed)).boxed()
    }

    fn renew(&self, lease: u64) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            self.client.renew(&[LeaseId::new(lease)]).await.map_or_else(refused, |alive| {
                if alive.is_empty() { Reply::LeaseNotFound { lease } } else { Reply::Renewed }
            })
        })
    }

    fn revoke(&self, lease: u64) -> BoxFuture<'_, Reply> {
        let response = self.client.revoke(LeaseId::new(lease));
        response.map(|response| response.map_or_else(refused, |revoked| committed(revoked.version))).boxed()
    }

    fn contender(&self, ttl: Duration) -> BoxFuture<'_, Option<Box<dyn Contender>>> {
        Box::pin(async move {
            let session = Some(self.client.session(ttl).await.ok()?);
            Some(Box::new(NativeContender { api: self.clone(), session, lock: None, fence: None }) as _)
        })
    }

    fn watch<'a>(
        &'a self,
        span: &'a Span,
        previous: bool,
        after: Option<u64>,
    ) -> BoxFuture<'a, Result<(u64, Box<dyn Deliveries>), WatchError>> {
        Box::pin(async move {
            let mut request = self.client.watch(self.keyspace.span(span)).with_progress();
            if previous {
                request = request.with_previous();
            }
            if let Some(after) = after {
                request = request.after(Version::new(after));
            }
            let watch = request.start().await.map_err(|error| ended(&error))?;
            let after = watch.after().get();
            Ok((after, Box::new(NativeWatch { watch, keyspace: self.keyspace.clone() }) as _))
        })
    }
}

struct NativeWatch {
    watch: Watch,
    keyspace: Keyspace,
}

impl Deliveries for NativeWatch {
    fn next(&mut self) -> BoxFuture<'_, Result<(Vec<Event>, u64), WatchError>> {
        Box::pin(async {
            let changes = self.watch.next().await.map_err(|error| ended(&error))?;
            let events = changes.events().iter().map(|event| self.keyspace.event(event)).collect();
            Ok((events, changes.upto().get()))
        })
    }
}

fn ended(error: &RequestError) -> WatchError {
    match error.rejection() {
        Some(Rejection::Compacted { .. }) => WatchError::Compacted,
        _ => WatchError::Interrupted,
    }
}

struct NativeContender {
    api: NativeApi,
    session: Option<Session>,
    lock: Option<Lock>,
    fence: Option<Test>,
}

impl Contender for NativeContender {
    fn acquire(&mut self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async {
            let lock = Lock::acquire(self.session.as_ref()?, self.api.keyspace.lock.clone()).await.ok()?;
            self.fence = Some(lock.test());
            Some(self.lock.insert(lock).fencing_version().get())
        })
    }

    fn write(&self, token: u64) -> BoxFuture<'_, Reply> {
        let NativeApi { client, keyspace } = &self.api;
        let fence = self.fence.clone().expect("the lock was acquired");
        let txn = Txn::new().when([fence]).then([Op::put(keyspace.fenced.clone(), token.to_string())]);
        Box::pin(async { client.txn(txn).await.map_or_else(refused, |response| keyspace.reply(&response)) })
    }

    fn abandon(&mut self) {
        (self.lock, self.session) = (None, None);
    }

    fn release(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(lock) = self.lock.take() {
                let _ = lock.release().await;
            }
            if let Some(session) = self.session.take() {
                let _ = session.close().await;
            }
        })
    }
}
