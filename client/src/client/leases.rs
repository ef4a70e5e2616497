//! Grants, renews, inspects and revokes leases. A [`Session`](crate::Session) renews one in the background.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::client::KeyItem;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::lease::{LeaseAnswer, LeaseKeysRequest, LeaseQuery, LeaseStatus};
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{LeaseId, Limit, Request, Response, Version};

use crate::client::Client;
use crate::client::request::RequestError;
use crate::txn::{Op, Txn};

/// The maximum number of leases that one request renews.
#[expect(clippy::cast_possible_truncation, reason = "the limit is a small constant")]
pub(crate) const MAX_RENEWALS: usize = Limit::LeasesPerRequest.value() as usize;

/// A lease that was revoked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Revoked {
    /// The cluster's version after it has ended.
    pub version: Version,
    /// The number of keys that were deleted at that version. Keys beyond the limit of one transaction are
    /// deleted right afterwards.
    pub deleted: u32,
}

impl Client {
    /// Creates a lease. Unless it is renewed, it ends after `ttl`, which is at least one second, and its keys are
    /// deleted.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn grant(&self, ttl: Duration) -> Result<LeaseId, RequestError> {
        let lease = random_id();
        self.grant_with_id(lease, ttl).await?;
        Ok(lease)
    }

    /// As [`grant`](Self::grant), with a chosen id. Returns the cluster's version.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if the id is in use.
    pub async fn grant_with_id(&self, lease: LeaseId, ttl: Duration) -> Result<Version, RequestError> {
        // Rounded up, so that the lease never lasts less than requested.
        let ttl_ms = u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Ok(self.command(Command::Grant { lease, ttl_ms }).await?.version)
    }

    /// Ends a lease now, and deletes its keys.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if the lease has already ended.
    pub async fn revoke(&self, lease: LeaseId) -> Result<Revoked, RequestError> {
        let result = self.command(Command::Revoke { lease }).await?;
        Ok(Revoked { version: result.version, deleted: result.deleted })
    }

    /// Renews leases once. Each lease that is returned lasts at least its TTL from the moment of this call. The
    /// others have ended.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn renew(&self, leases: &[LeaseId]) -> Result<Vec<LeaseStatus>, RequestError> {
        let mut renewed = Vec::with_capacity(leases.len());
        for batch in leases.chunks(MAX_RENEWALS) {
            renewed.extend(self.query_leases(LeaseQuery::Renew { leases: batch.to_vec() }).await?.leases);
        }
        Ok(renewed)
    }

    /// The TTL of a lease and its remaining time; `None` if it has ended.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn time_to_live(&self, lease: LeaseId) -> Result<Option<LeaseStatus>, RequestError> {
        let answer = self.query_leases(LeaseQuery::List { from: lease, limit: 1 }).await?;
        Ok(answer.leases.into_iter().find(|status| status.id == lease))
    }

    /// All leases of the cluster, in the order of their ids.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn leases(&self) -> Result<Vec<LeaseStatus>, RequestError> {
        let (mut leases, mut next) = (Vec::new(), Some(LeaseId::new(0)));
        while let Some(from) = next {
            let page = self.query_leases(LeaseQuery::List { from, limit: u32::MAX }).await?;
            let last = page.leases.last().filter(|_| page.more);
            next = last.and_then(|last| last.id.get().checked_add(1)).map(LeaseId::new);
            leases.extend(page.leases);
        }
        Ok(leases)
    }

    /// The keys that are attached to a lease, in order. Each page of them is a separate snapshot.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn lease_keys(&self, lease: LeaseId) -> Result<Vec<KeyItem>, RequestError> {
        let mut keys: Vec<KeyItem> = Vec::new();
        loop {
            let after = keys.last().map(|item| item.key.clone());
            let request = LeaseKeysRequest { lease, after, limit: u32::MAX };
            let page = match self.request(Request::LeaseKeys(request)).await? {
                (_, Response::Keys(page)) if !page.more || !page.items.is_empty() => page,
                (endpoint, _) => return Err(RequestError::unexpected_answer(endpoint)),
            };
            keys.extend(page.items);
            if !page.more {
                return Ok(keys);
            }
        }
    }

    /// Sets a key that is deleted when the lease ends, and returns its version. A later put without the lease
    /// detaches the key.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if the lease has ended.
    pub async fn put_with_lease(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: LeaseId,
    ) -> Result<Version, RequestError> {
        Ok(self.txn(Txn::new().then([Op::put_with_lease(key, value, lease)])).await?.version)
    }

    /// Sets a key that is deleted after `ttl`, with a lease of its own. Returns its version and the lease.
    ///
    /// # Errors
    /// See [`RequestError`]. If the put fails, the lease is left to expire.
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<(Version, LeaseId), RequestError> {
        let lease = random_id();
        let put = Transaction::from(Txn::new().then([Op::put_with_lease(key, value, lease)]));
        put.validate()?;
        self.grant_with_id(lease, ttl).await?;
        Ok((self.txn(put).await?.version, lease))
    }

    async fn query_leases(&self, query: LeaseQuery) -> Result<LeaseAnswer, RequestError> {
        match self.request(Request::Lease(query)).await? {
            (_, Response::Lease(answer)) => Ok(answer),
            (endpoint, _) => Err(RequestError::unexpected_answer(endpoint)),
        }
    }
}

/// An id that is also valid in etcd's API, where it is a positive signed number.
fn random_id() -> LeaseId {
    LeaseId::new((rand::random::<u64>() >> 1).max(1))
}
