//! The lock service of etcd's port. The fencing version is the `create_revision` of the holder's key.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorumkv_checker::transactional::Reply;
use quorumkv_etcd::messages::compare::{CompareTarget, TargetUnion};
use quorumkv_etcd::messages::{Compare, LockRequest, PutRequest, RangeRequest, TxnRequest, UnlockRequest};
use quorumkv_workload::{Api, Contender};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{EtcdApi, translate};

/// These keys are outside the prefix of the history.
const LOCK: &str = "etcd-lock";
const FENCED: &str = "etcd-fenced";
const REFUSED: &str = "etcd-refused";

pub(super) struct EtcdContender {
    api: EtcdApi,
    lease: u64,
    renewals: AbortOnDropHandle<()>,
    /// The key that it got with the lock.
    key: Bytes,
}

impl EtcdContender {
    pub(super) async fn start(api: &EtcdApi, ttl: Duration) -> Option<Self> {
        let (lease, renewer) = (fastrand::u64(1..), api.clone());
        let Reply::Done { .. } = api.grant(lease, ttl).await else { return None };
        let renewals = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                sleep(ttl / 3).await;
                renewer.renew(lease).await;
            }
        }));
        Some(Self { api: api.clone(), lease, renewals, key: Bytes::new() })
    }
}

impl Contender for EtcdContender {
    fn acquire(&mut self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async {
            let request = LockRequest { name: LOCK.into(), lease: self.lease.cast_signed() };
            self.key = self.api.call(request, Some(self.lease)).await.ok()?.key;
            let held = self.api.call(RangeRequest::key(self.key.clone()), None).await.ok()?;
            Some(held.kvs.first()?.create_revision.cast_unsigned())
        })
    }

    fn write(&self, token: u64) -> BoxFuture<'_, Reply> {
        let fence = Compare {
            target: CompareTarget::Create as i32,
            target_union: Some(TargetUnion::CreateRevision(token.cast_signed())),
            ..Compare::mod_revision(self.key.clone(), 0)
        };
        // A refused write gets a revision of its own, too.
        let put = |key| vec![PutRequest::new(key, token.to_string()).into()];
        let request = TxnRequest { compare: vec![fence], success: put(FENCED), failure: put(REFUSED) };
        Box::pin(async {
            let response = self.api.call(request, None).await;
            response.map_or_else(|reply| reply, |response| translate::reply(&response, None))
        })
    }

    fn abandon(&mut self) {
        self.renewals.abort();
    }

    fn release(&mut self) -> BoxFuture<'_, ()> {
        self.abandon();
        Box::pin(async {
            // After an unlock, the lease is left to expire, so that the successor depends on the unlock.
            if self.key.is_empty()
                || self.api.call(UnlockRequest { key: self.key.clone() }, None).await.is_err()
            {
                self.api.revoke(self.lease).await;
            }
        })
    }
}
