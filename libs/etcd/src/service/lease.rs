//! The Lease service. Only the leader knows the time of leases, so renewals and lists go there.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::lease::{self, LeaseQuery};
use quorumkv_protocol::range::{KeyValue, Projection};
use quorumkv_protocol::{LeaseId, Limit, Version};

use super::Service;
use super::kv::convert::{lease_id, optional_lease};
use super::kv::reads::Cost;
use super::kv::{after_commit, keys, step_deadline};
use crate::call::{Call, Requests, Responses};
use crate::messages::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use crate::status::Status;
use crate::store::View;

/// The most keep-alives of one stream that are renewed together.
const MAX_RENEWALS: usize = 1024;

/// An entry that deletes fewer keys of a lease has deleted all of them, however long they are.
const MIN_KEYS_OF_FULL_ENTRY: u64 = Limit::TransactionBytes.value() / Limit::TrackedKeyBytes.value();

/// How often the keys of an ended lease are looked for, if they take several entries.
const DELETION_POLL: Duration = Duration::from_millis(10);

impl Service {
    pub(crate) async fn lease_grant(
        &self,
        call: &Call,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        let id = if request.id == 0 { self.lease_ids.next() } else { request.id };
        let ttl = request.ttl.max(self.cluster.settings().min_lease_ttl);
        let command =
            Command::Grant { lease: lease_id(id), ttl_ms: ttl.cast_unsigned().saturating_mul(1000) };
        command.validate()?;
        let version = self.execute(call, command).await?.version;
        Ok(LeaseGrantResponse {
            header: Some(self.header(version)),
            id,
            ttl,
            ..LeaseGrantResponse::default()
        })
    }

    pub(crate) async fn lease_revoke(
        &self,
        call: &Call,
        request: LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, Status> {
        let lease = optional_lease(request.id).ok_or(Status::LEASE_NOT_FOUND)?;
        let result = self.execute(call, Command::Revoke { lease }).await?;
        let version = if u64::from(result.deleted) < MIN_KEYS_OF_FULL_ENTRY {
            result.version
        } else {
            self.await_deletion(&[lease], result.version, call.deadline).await.map_err(after_commit)?
        };
        Ok(LeaseRevokeResponse { header: Some(self.header(version)) })
    }

    /// Answers in the order of the requests. Those that arrive during one renewal share the next.
    pub(crate) async fn lease_keep_alive(
        &self,
        call: &Call,
        requests: &mut Requests<LeaseKeepAliveRequest>,
        responses: &mut Responses<LeaseKeepAliveResponse>,
    ) -> Result<(), Status> {
        loop {
            let first = tokio::select! {
                biased;
                first = requests.next() => first?,
                status = self.events.outage(true), if call.requires_leader => return Err(status),
            };
            let Some(first) = first else { return Ok(()) };
            let mut leases = vec![lease_id(first.id)];
            let mut received = Ok(());
            while leases.len() < MAX_RENEWALS && received.is_ok() {
                match requests.next().now_or_never() {
                    Some(Ok(Some(request))) => leases.push(lease_id(request.id)),
                    Some(Err(status)) => received = Err(status),
                    Some(Ok(None)) | None => break,
                }
            }
            // The version is from before the renewal, so that no lease is seen alive after its revocation.
            let version = self.store.position().version;
            let ttls = tokio::select! {
                biased;
                ttls = self.renew(call, &leases, version) => match ttls {
                    Err(status) if status == Status::TIMED_OUT && self.is_leaderless() => return Err(Status::NO_LEADER),
                    ttls => ttls?,
                },
                // The client may still reach the leader through another node before the lease ends.
                status = self.events.outage(true), if call.requires_leader => return Err(status),
            };
            let header = Some(self.header(version));
            for (lease, ttl) in leases.into_iter().zip(ttls) {
                responses
                    .send(LeaseKeepAliveResponse {
                        header: header.clone(),
                        id: lease.get().cast_signed(),
                        ttl,
                    })
                    .await?;
            }
            received?;
        }
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        call: &Call,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        let (id, lease) = (request.id, lease_id(request.id));
        // The keys come first: a lease that is live afterwards had not begun to lose them.
        let keys = if request.keys { self.attached_keys(call, lease).await? } else { Vec::new() };
        let header = Some(self.present_header());
        // As in etcd, any login may ask for the time of a lease.
        let answer =
            self.store.leases(LeaseQuery::List { from: lease, limit: 1 }, Actor::Node, call.deadline).await?;
        Ok(match answer.leases.first().filter(|status| status.id == lease) {
            Some(status) => {
                let (ttl, granted_ttl) = (seconds(status.remaining_ms), seconds(status.ttl_ms));
                LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }
            }
            None => LeaseTimeToLiveResponse { header, id, ttl: -1, ..LeaseTimeToLiveResponse::default() },
        })
    }

    /// As in etcd, the lease that expires first is first.
    pub(crate) async fn lease_leases(
        &self,
        call: &Call,
        _: LeaseLeasesRequest,
    ) -> Result<LeaseLeasesResponse, Status> {
        let (mut all, mut next, mut charge) = (Vec::<lease::LeaseStatus>::new(), Some(1), call.charge());
        while let Some(from) = next {
            let query = LeaseQuery::List { from: LeaseId::new(from), limit: u32::MAX };
            let page = self.query_leases(call, query, call.deadline).await?;
            next = page.leases.last().filter(|_| page.more).and_then(|last| last.id.get().checked_add(1));
            all.extend(page.leases);
            if next.is_some() && !charge.try_raise(size_of_val(all.as_slice())) {
                return Err(Status::TOO_MANY_REQUESTS);
            }
        }
        call.hold(charge);
        all.sort_by_key(|status| status.remaining_ms);
        let leases = all.iter().map(|status| LeaseStatus { id: status.id.get().cast_signed() }).collect();
        Ok(LeaseLeasesResponse { header: Some(self.present_header()), leases })
    }

    /// The new TTL of each lease. It is zero for one that has ended, whose keys are then gone at this node.
    async fn renew(&self, call: &Call, leases: &[LeaseId], before: Version) -> Result<Vec<i64>, Status> {
        let deadline = step_deadline(call);
        let answer = self.query_leases(call, LeaseQuery::Renew { leases: leases.to_vec() }, deadline).await?;
        let (mut renewed, mut ended) = (answer.leases.iter().peekable(), Vec::new());
        let mut ttls = Vec::with_capacity(leases.len());
        for &lease in leases {
            let status = renewed.next_if(|status| status.id == lease);
            ended.extend(status.is_none().then_some(lease));
            ttls.push(status.map_or(0, |status| seconds(status.ttl_ms)));
        }
        if !ended.is_empty() {
            self.store.barrier(deadline).await?;
            self.await_deletion(&ended, before, deadline).await?;
        }
        Ok(ttls)
    }

    /// Waits until leases that have ended have no keys at this node, and returns a version that shows it. A key
    /// that is newer than `written_by` belongs to a new lease with the same id.
    async fn await_deletion(
        &self,
        leases: &[LeaseId],
        written_by: Version,
        deadline: Instant,
    ) -> Result<Version, Status> {
        let (call, is_old) = (Call::new(deadline), move |item: &KeyValue| item.version <= written_by);
        loop {
            let (view, leases) = (self.store.view(deadline)?, leases.to_vec());
            let version = view.version();
            // The search passes all keys that were just deleted, so only the key that it finds is polled.
            let search = self.read(&call, view, Cost::RANGE, move |view, _| {
                for &lease in &leases {
                    if let Some(item) = first_key(view, lease)?.filter(is_old) {
                        return Ok(Some(item.key));
                    }
                }
                Ok(None)
            });
            let Some(key) = search.await? else { return Ok(version) };
            while self.store.item(&key, Projection::Keys)?.0.as_ref().is_some_and(is_old) {
                if Instant::now() >= deadline {
                    return Err(Status::TIMED_OUT);
                }
                tokio::time::sleep(DELETION_POLL).await;
            }
        }
    }

    async fn attached_keys(&self, call: &Call, lease: LeaseId) -> Result<Vec<Bytes>, Status> {
        self.store.barrier(call.deadline).await?;
        let read = self.read(call, self.store.view(call.deadline)?, Cost::RANGE, move |view, memory| {
            let (mut keys, mut taken) = (Vec::new(), Ok(()));
            view.attached(lease, &mut |key| {
                taken = memory.take(size_of::<Bytes>() + key.len());
                keys.push(key);
                if taken.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            taken.map(|()| keys)
        });
        let keys = read.await?;
        if self.has_logins() {
            let requirements = keys.iter().map(|key| Requirement::Key(Right::Read, key));
            self.audited(call, self.permit(call, requirements))?;
        }
        Ok(keys)
    }

    pub(super) fn present_header(&self) -> ResponseHeader {
        self.header(self.store.position().version)
    }
}

fn first_key(view: &dyn View, lease: LeaseId) -> Result<Option<KeyValue>, Status> {
    let mut first = None;
    view.attached(lease, &mut |key| {
        first = Some(key);
        ControlFlow::Break(())
    })?;
    first.map_or(Ok(None), |key| keys::item(view, &key, Projection::Keys))
}

/// Rounds down, so that no client counts on more time than a lease has.
const fn seconds(milliseconds: u64) -> i64 {
    (milliseconds / 1000).cast_signed()
}
