//! Elections: locks whose holder publishes a value.

use std::sync::Arc;

use quorumkv_protocol::Version;
use quorumkv_protocol::queue::proclamation_key;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::EventKind;

use super::queue::{Contender, as_recipe_error, first_of, prefix_of, step, version_of};
use super::recipe_error;
use crate::call::{Call, Responses};
use crate::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::{
    CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, KeyValue, LeaderKey, LeaderRequest,
    LeaderResponse, ProclaimRequest, ProclaimResponse, PutRequest, RangeRequest, RequestOp, ResignRequest,
    ResignResponse, TxnRequest, TxnResponse,
};
use crate::service::Service;
use crate::status::Status;

const NOT_LEADER: Status = recipe_error("election: not leader");
const NO_LEADER: Status = recipe_error("election: no leader");
const LEADER_MISSING: Status = recipe_error(r#""leader" field must be provided"#);

/// A larger value counts against the memory for responses until its observer has read it.
const SMALL_VALUE: usize = 16 << 10;

/// A stream of the leaders of one election.
struct Observer<'a> {
    service: &'a Service,
    call: &'a Call,
    responses: &'a mut Responses<LeaderResponse>,
    /// The `mod_revision` of the key that was sent last.
    sent: i64,
}

impl Service {
    pub(crate) async fn campaign(
        self: &Arc<Self>,
        call: &Call,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, Status> {
        let CampaignRequest { name, lease, value } = request;
        let holder =
            self.acquire(call, Contender { name: name.clone(), lease, value, lost: NOT_LEADER }).await?;
        let KeyValue { key, create_revision: rev, lease, .. } = holder.item;
        Ok(CampaignResponse { header: holder.joined, leader: Some(LeaderKey { name, key, rev, lease }) })
    }

    pub(crate) async fn proclaim(
        &self,
        call: &Call,
        request: ProclaimRequest,
    ) -> Result<ProclaimResponse, Status> {
        let leader = request.leader.ok_or(LEADER_MISSING)?;
        // Without a lease the key would lead for ever, so it keeps the one that it has.
        let put = PutRequest {
            lease: leader.lease,
            ignore_lease: leader.lease == 0,
            ..PutRequest::new(leader.key.clone(), request.value)
        };
        let response = self.as_leader(call, leader, put.into()).await?;
        if response.succeeded { Ok(ProclaimResponse { header: response.header }) } else { Err(NOT_LEADER) }
    }

    pub(crate) async fn resign(&self, call: &Call, request: ResignRequest) -> Result<ResignResponse, Status> {
        let leader = request.leader.ok_or(LEADER_MISSING)?;
        let delete = DeleteRangeRequest::key(leader.key.clone());
        Ok(ResignResponse { header: self.as_leader(call, leader, delete.into()).await?.header })
    }

    pub(crate) async fn leader(&self, call: &Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
        let first = self.read_leader(call, &request.name).await.map_err(as_recipe_error)?;
        if first.kv.is_some() { Ok(first) } else { Err(NO_LEADER) }
    }

    /// The head of a queue, if there is one, with its latest value.
    async fn read_leader(&self, call: &Call, name: &[u8]) -> Result<LeaderResponse, Status> {
        loop {
            let mut first = self.range(call, first_of(name)).await?;
            let (header, mut kv) = (first.header, first.kvs.pop());
            if let Some(leader) = &mut kv {
                let revision = header.as_ref().map_or(0, |header| header.revision);
                let read = RangeRequest {
                    revision,
                    serializable: true,
                    ..RangeRequest::key(proclamation_key(&leader.key))
                };
                match self.range(call, read).await {
                    Err(status) if status == Status::COMPACTED => continue,
                    found => found?.kvs.into_iter().for_each(|proclaimed| adopt(leader, proclaimed)),
                }
            }
            return Ok(LeaderResponse { header, kv });
        }
    }

    pub(crate) async fn observe(
        &self,
        call: &Call,
        request: LeaderRequest,
        responses: &mut Responses<LeaderResponse>,
    ) -> Result<(), Status> {
        let mut observer = Observer { service: self, call, responses, sent: 0 };
        loop {
            // After a compaction, the next read shows the present leader.
            if let Err(status) = observer.follow_leader(&request.name).await
                && status != Status::COMPACTED
            {
                return Err(as_recipe_error(status));
            }
        }
    }

    /// Executes an operation if the leader's key is still the one that it campaigned with.
    async fn as_leader(
        &self,
        call: &Call,
        leader: LeaderKey,
        operation: RequestOp,
    ) -> Result<TxnResponse, Status> {
        let is_unchanged = Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            key: leader.key,
            target_union: Some(TargetUnion::CreateRevision(leader.rev)),
            ..Compare::default()
        };
        let request =
            TxnRequest { compare: vec![is_unchanged], success: vec![operation], failure: Vec::new() };
        self.txn(call, request).await.map_err(as_recipe_error)
    }
}

impl Observer<'_> {
    /// Sends the present leader, or else the next, and each of its values. Returns when its key is deleted.
    async fn follow_leader(&mut self, name: &[u8]) -> Result<(), Status> {
        let first = self.service.read_leader(&step(self.call), name).await?;
        let read_at = version_of(first.header.as_ref());
        let (mut leader, seen_at) = match first.kv {
            Some(leader) => (leader, read_at),
            None => self.next_candidate(name, read_at).await?,
        };
        let mut changes = self.service.subscribe(self.call, Span::prefix(leader.key.clone()), seen_at)?;
        let proclamation = proclamation_key(&leader.key);
        self.send(leader.clone(), seen_at).await?;
        loop {
            for event in changes.next().await? {
                let version = event.item.version;
                match event.kind {
                    EventKind::Put if event.item.key == leader.key => leader = event.item.into(),
                    EventKind::Put if event.item.key == proclamation => adopt(&mut leader, event.item.into()),
                    EventKind::Delete if event.item.key == leader.key => return Ok(()),
                    EventKind::Put | EventKind::Delete => continue,
                }
                self.send(leader.clone(), version).await?;
            }
        }
    }

    /// The first key that is put into a queue which is empty at a version, and the version of that put.
    async fn next_candidate(
        &mut self,
        name: &[u8],
        empty_at: Version,
    ) -> Result<(KeyValue, Version), Status> {
        let mut changes = self.service.subscribe(self.call, Span::prefix(prefix_of(name)), empty_at)?;
        loop {
            if let Some(put) = changes.next().await?.into_iter().find(|event| event.kind == EventKind::Put) {
                let version = put.item.version;
                return Ok((put.item.into(), version));
            }
        }
    }

    /// Sends a leader's key unless it was the last one sent, and waits until the stream can take the next.
    async fn send(&mut self, leader: KeyValue, version: Version) -> Result<(), Status> {
        if std::mem::replace(&mut self.sent, leader.mod_revision) == leader.mod_revision {
            return Ok(());
        }
        self.service.recheck(self.call)?;
        let mut charge = self.call.charge();
        if leader.value.len() > SMALL_VALUE && !charge.try_raise(leader.value.len()) {
            return Err(Status::TOO_MANY_REQUESTS);
        }
        self.responses
            .send(LeaderResponse { header: Some(self.service.header(version)), kv: Some(leader) })
            .await?;
        self.responses.ready().await;
        Ok(())
    }
}

/// Gives a leader the value that it has proclaimed through kvd's own port.
fn adopt(leader: &mut KeyValue, proclaimed: KeyValue) {
    if proclaimed.mod_revision > leader.mod_revision && proclaimed.lease == leader.lease {
        (leader.value, leader.mod_revision) = (proclaimed.value, proclaimed.mod_revision);
    }
}
