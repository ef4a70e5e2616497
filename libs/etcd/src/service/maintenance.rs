//! The Maintenance service: status, alarms, defragmentation, snapshots and the hash of the keys.

use std::ops::ControlFlow;

use futures::StreamExt;
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::{LeaseId, Version};
use tokio::sync::oneshot;

use super::Service;
use super::kv::convert::past_version;
use crate::call::{Call, Responses};
use crate::messages::alarm_request::AlarmAction;
use crate::messages::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, HashKvRequest, HashKvResponse, HashRequest, HashResponse, SnapshotRequest,
    SnapshotResponse, StatusRequest, StatusResponse,
};
use crate::status::{Code, Status};
use crate::store::{Fault, Snapshot, View};

/// etcd's `compact_revision` before the first compaction.
const NEVER_COMPACTED: i64 = -1;

/// Clients take a hash of 0 for none, and that would be the checksum of no keys.
const HASH_SEED: u32 = 1;

const ALARMS_NOT_RAISED: &str = "kvd: alarms cannot be raised: they follow the node's disk and state";

impl Service {
    pub(crate) async fn status(&self, _: &Call, _: StatusRequest) -> Result<StatusResponse, Status> {
        let size = self.cluster.state_bytes().await.cast_signed();
        let (node, header) = (self.cluster.status(), self.present_header());
        let applied = self.store.position().index.get();
        let no_leader = node.leader.is_none().then(|| Status::NO_LEADER.to_string());
        // etcd prints an alarm in protobuf's text format, which ends with a space.
        let alarm = |&fault| format!("memberID:{} alarm:{} ", header.member_id, alarm_name(fault));
        let remarks = (!node.remarks.is_empty()).then(|| format!("kvd: {}", node.remarks));
        Ok(StatusResponse {
            version: self.cluster.version().to_owned(),
            db_size: size,
            // Jobs that defragment etcd look at the difference between the two sizes.
            db_size_in_use: size,
            // The quota refuses no write, so monitors must not see the state come close to it.
            db_size_quota: self.cluster.settings().quota_bytes.max(size.saturating_mul(2)),
            leader: node.leader.unwrap_or(0),
            raft_index: node.committed.get().max(applied),
            raft_applied_index: applied,
            raft_term: header.raft_term,
            errors: no_leader.into_iter().chain(node.faults.iter().map(alarm)).chain(remarks).collect(),
            is_learner: node.is_learner,
            storage_version: self.minor_version(),
            downgrade_info: Some(DowngradeInfo::default()),
            header: Some(header),
        })
    }

    /// Lists this node's alarms. They end with their cause, so there is never one to disarm.
    pub(crate) async fn alarm(&self, _: &Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
        let header = self.present_header();
        let names_none = request.alarm == AlarmType::None as i32;
        let faults = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                let faults = self.cluster.status().faults;
                // `etcdctl endpoint health` takes an empty list for health. In etcd, this call goes through the log.
                if faults.is_empty() {
                    self.require_reliable().await?;
                }
                faults
            }
            Ok(AlarmAction::Activate) if !names_none => {
                return Err(Status::new(Code::Unimplemented, ALARMS_NOT_RAISED));
            }
            Ok(AlarmAction::Activate | AlarmAction::Deactivate) | Err(_) => Vec::new(),
        };
        let alarms = faults
            .into_iter()
            .map(|fault| AlarmMember { member_id: header.member_id, alarm: alarm_type(fault) as i32 })
            .filter(|found| names_none || found.alarm == request.alarm)
            .collect();
        Ok(AlarmResponse { header: Some(header), alarms })
    }

    /// Has no effect, because a node reclaims space by itself. etcd's response has no header either.
    pub(crate) async fn defragment(
        &self,
        _: &Call,
        _: DefragmentRequest,
    ) -> Result<DefragmentResponse, Status> {
        Ok(DefragmentResponse { header: None })
    }

    /// Hashes the keys at a revision. Unlike etcd's hash, it does not depend on what was compacted.
    pub(crate) async fn hash_kv(
        &self,
        call: &Call,
        request: HashKvRequest,
    ) -> Result<HashKvResponse, Status> {
        let wanted = past_version(request.revision);
        // The revision may come from another member, which is ahead of this one.
        if wanted.is_some_and(|wanted| wanted > self.store.position().version) {
            self.store.barrier(call.deadline).await?;
        }
        let newest = self.store.view(call.deadline)?;
        self.recheck(call)?;
        let (header, compacted) = (self.header(newest.version()), newest.compacted());
        let view = match wanted {
            Some(wanted) => newest.at(wanted)?,
            None => newest,
        };
        let hash_revision = if wanted.is_some() { request.revision } else { header.revision };
        let (done, hashed) = oneshot::channel();
        let job = move || drop(done.send(hash(view.as_ref())));
        self.store.spawn_blocking(Box::new(job), call.deadline).await?;
        Ok(HashKvResponse {
            header: Some(header),
            hash: hashed.await.map_err(|_| Status::STOPPED)??,
            compact_revision: if compacted == Version::ZERO {
                NEVER_COMPACTED
            } else {
                compacted.get().cast_signed()
            },
            hash_revision,
        })
    }

    /// Hashes the present keys. etcd hashes its database, but the files of kvd's members differ.
    pub(crate) async fn hash(&self, call: &Call, _: HashRequest) -> Result<HashResponse, Status> {
        let HashKvResponse { header, hash, .. } = self.hash_kv(call, HashKvRequest::default()).await?;
        Ok(HashResponse { header, hash })
    }

    /// Streams this node's state as a database of etcd.
    pub(crate) async fn snapshot(
        &self,
        call: &Call,
        _: SnapshotRequest,
        responses: &mut Responses<SnapshotResponse>,
    ) -> Result<(), Status> {
        // A backup should have all acknowledged writes, but is needed most when there is no quorum.
        let _ = self.catch_up(call).await;
        let Snapshot { bytes: mut remaining_bytes, mut parts } = self.cluster.snapshot().await?;
        self.recheck(call)?;
        while let Some(blob) = parts.next().await.transpose()? {
            remaining_bytes = remaining_bytes.saturating_sub(blob.len() as u64);
            let version = self.minor_version();
            responses.send(SnapshotResponse { header: None, remaining_bytes, blob, version }).await?;
        }
        Ok(())
    }

    /// The reported version without its patch level, as etcd has it for the cluster and the storage.
    pub(super) fn minor_version(&self) -> String {
        let numbers: Vec<&str> = self.cluster.version().split('.').take(2).collect();
        format!("{}.0", numbers.join("."))
    }
}

/// etcd's name of the alarm for a fault.
pub(super) const fn alarm_name(fault: Fault) -> &'static str {
    match fault {
        Fault::DiskFull => "NOSPACE",
        Fault::Damaged => "CORRUPT",
    }
}

const fn alarm_type(fault: Fault) -> AlarmType {
    match fault {
        Fault::DiskFull => AlarmType::Nospace,
        Fault::Damaged => AlarmType::Corrupt,
    }
}

/// The CRC-32C of all keys, with their values and metadata.
fn hash(view: &dyn View) -> Result<u32, Status> {
    let mut crc = HASH_SEED;
    view.scan(&Span::ALL, Order::Ascending, Projection::Values, &mut |item| {
        let (key, value, lease) =
            (item.key.len() as u64, item.value.len() as u64, item.lease.map_or(0, LeaseId::get));
        let numbers =
            [key, value, item.version.get(), item.created.get(), item.count, lease].map(u64::to_be_bytes);
        for part in [numbers.as_flattened(), &item.key, &item.value] {
            crc = crc32c::crc32c_append(crc, part);
        }
        ControlFlow::Continue(())
    })?;
    Ok(crc)
}
