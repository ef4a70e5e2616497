//! The messages in etcd's log and in its `.snap` files, with the fields that matter here.

use bytes::Bytes;
use prost::Message;
use quorumkv_etcd::messages as api;

use crate::error::{Defect, damaged};

/// The content of an entry.
pub(crate) enum Payload {
    Members(ConfChange),
    V2(V2Request),
    V3(Box<InternalRequest>),
}

/// A record of the log. Its checksum covers the data of all records so far.
#[derive(Message)]
pub(crate) struct Record {
    #[prost(int64, tag = 1)]
    pub(crate) kind: i64,
    #[prost(uint32, tag = 2)]
    pub(crate) checksum: u32,
    #[prost(bytes = "bytes", tag = 3)]
    pub(crate) data: Bytes,
}

/// The owner of a log.
#[derive(Message)]
pub(crate) struct Identity {
    #[prost(uint64, tag = 1)]
    pub(crate) member: u64,
    #[prost(uint64, tag = 2)]
    pub(crate) cluster: u64,
}

/// What Raft has to remember besides the entries.
#[derive(Message)]
pub(crate) struct HardState {
    #[prost(uint64, tag = 3)]
    pub(crate) commit: u64,
}

/// Says that a `.snap` file was written.
#[derive(Message)]
pub(crate) struct SnapshotMark {
    #[prost(uint64, tag = 1)]
    pub(crate) index: u64,
    #[prost(uint64, tag = 2)]
    pub(crate) term: u64,
}

/// A `.snap` file, whose data is a [`Snapshot`].
#[derive(Message)]
pub(crate) struct SnapFile {
    #[prost(uint32, tag = 1)]
    pub(crate) checksum: u32,
    #[prost(bytes = "bytes", tag = 2)]
    pub(crate) data: Bytes,
}

/// Raft's snapshot: the store of the v2 API as JSON, which also has the members.
#[derive(Message)]
pub(crate) struct Snapshot {
    #[prost(bytes = "bytes", tag = 1)]
    pub(crate) store: Bytes,
}

/// An entry of Raft's log.
#[derive(Message)]
pub(crate) struct Entry {
    #[prost(int64, tag = 1)]
    pub(crate) kind: i64,
    #[prost(uint64, tag = 2)]
    pub(crate) term: u64,
    #[prost(uint64, tag = 3)]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = 4)]
    pub(crate) data: Bytes,
}

/// A change of the members. Its context is JSON.
#[derive(Message)]
pub(crate) struct ConfChange {
    #[prost(int64, tag = 2)]
    pub(crate) kind: i64,
    #[prost(uint64, tag = 3)]
    pub(crate) member: u64,
    #[prost(bytes = "bytes", tag = 4)]
    pub(crate) context: Bytes,
}

/// A request to the store of the v2 API.
#[derive(Message)]
pub(crate) struct V2Request {
    #[prost(string, tag = 2)]
    pub(crate) method: String,
    #[prost(bytes = "bytes", tag = 3)]
    pub(crate) path: Bytes,
    #[prost(bytes = "bytes", tag = 4)]
    pub(crate) value: Bytes,
    #[prost(bool, tag = 5)]
    pub(crate) is_directory: bool,
    #[prost(bytes = "bytes", tag = 6)]
    pub(crate) previous_value: Bytes,
    #[prost(uint64, tag = 7)]
    pub(crate) previous_index: u64,
    #[prost(bool, tag = 12)]
    pub(crate) is_recursive: bool,
}

/// A request of the v3 API. Those that change nothing have only a caller here.
#[derive(Message)]
pub(crate) struct InternalRequest {
    #[prost(message, optional, tag = 2)]
    pub(crate) v2: Option<V2Request>,
    #[prost(message, optional, tag = 100)]
    pub(crate) caller: Option<Caller>,
    #[prost(message, optional, tag = 1301)]
    pub(crate) publication: Option<Publication>,
    #[prost(oneof = "Write", tags = "4, 5, 6, 7, 8, 9, 10, 11")]
    pub(crate) write: Option<Write>,
    #[prost(oneof = "AuthChange", tags = "1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204")]
    pub(crate) auth: Option<AuthChange>,
}

/// A change of keys, leases or alarms.
#[derive(prost::Oneof)]
pub(crate) enum Write {
    #[prost(message, tag = 4)]
    Put(api::PutRequest),
    #[prost(message, tag = 5)]
    Delete(api::DeleteRangeRequest),
    #[prost(message, tag = 6)]
    Txn(api::TxnRequest),
    #[prost(message, tag = 7)]
    Compact(api::CompactionRequest),
    #[prost(message, tag = 8)]
    Grant(api::LeaseGrantRequest),
    #[prost(message, tag = 9)]
    Revoke(api::LeaseRevokeRequest),
    #[prost(message, tag = 10)]
    Alarm(api::AlarmRequest),
    #[prost(message, tag = 11)]
    Checkpoint(Checkpoints),
}

/// A change of users or roles.
#[derive(prost::Oneof)]
pub(crate) enum AuthChange {
    #[prost(message, tag = 1000)]
    Enable(api::AuthEnableRequest),
    #[prost(message, tag = 1011)]
    Disable(api::AuthDisableRequest),
    #[prost(message, tag = 1100)]
    UserAdd(api::AuthUserAddRequest),
    #[prost(message, tag = 1101)]
    UserDelete(api::AuthUserDeleteRequest),
    #[prost(message, tag = 1103)]
    UserChangePassword(api::AuthUserChangePasswordRequest),
    #[prost(message, tag = 1104)]
    UserGrantRole(api::AuthUserGrantRoleRequest),
    #[prost(message, tag = 1105)]
    UserRevokeRole(api::AuthUserRevokeRoleRequest),
    #[prost(message, tag = 1200)]
    RoleAdd(api::AuthRoleAddRequest),
    #[prost(message, tag = 1201)]
    RoleDelete(api::AuthRoleDeleteRequest),
    #[prost(message, tag = 1203)]
    RoleGrantPermission(api::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = 1204)]
    RoleRevokePermission(api::AuthRoleRevokePermissionRequest),
}

/// The user of a request.
#[derive(Message)]
pub(crate) struct Caller {
    #[prost(string, tag = 2)]
    pub(crate) name: String,
    #[prost(uint64, tag = 3)]
    pub(crate) auth_revision: u64,
}

/// The remaining times of leases.
#[derive(Message)]
pub(crate) struct Checkpoints {
    #[prost(message, repeated, tag = 1)]
    pub(crate) leases: Vec<Checkpoint>,
}

/// The remaining seconds of a lease.
#[derive(Message)]
pub(crate) struct Checkpoint {
    #[prost(int64, tag = 1)]
    pub(crate) id: i64,
    #[prost(int64, tag = 2)]
    pub(crate) remaining_ttl: i64,
}

/// A member's announcement at its start.
#[derive(Message)]
pub(crate) struct Publication {
    #[prost(uint64, tag = 1)]
    pub(crate) member: u64,
    #[prost(message, optional, tag = 2)]
    pub(crate) attributes: Option<Attributes>,
}

/// What a member says about itself.
#[derive(Message)]
pub(crate) struct Attributes {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
}

impl Entry {
    const NORMAL: i64 = 0;
    pub(crate) const CONF_CHANGE: i64 = 1;

    pub(crate) fn payload(self) -> Result<Payload, Defect> {
        match self.kind {
            Self::NORMAL => {}
            Self::CONF_CHANGE => return Ok(Payload::Members(ConfChange::decode(self.data)?)),
            kind => return Err(damaged(format!("entry {} has the unknown type {kind}", self.index))),
        }
        // Nothing marks the version of a request. The method of a v2 request is not a valid message.
        Ok(match InternalRequest::decode(self.data.clone()) {
            Ok(InternalRequest { v2: Some(request), .. }) => Payload::V2(request),
            Ok(request) => Payload::V3(Box::new(request)),
            Err(error) => Payload::V2(
                V2Request::decode(self.data)
                    .ok()
                    .filter(|request| !request.method.is_empty())
                    .ok_or(error)?,
            ),
        })
    }
}
