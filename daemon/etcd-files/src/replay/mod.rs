//! Applies requests as etcd does. Its log holds requests, not effects, so it also has those that etcd then refused:
//! for a missing permission, an unknown lease, or an alarm. They must stay without effect.

mod auth;
mod txn;

use bytes::Bytes;
use quorumkv_etcd::messages::alarm_request::AlarmAction;
use quorumkv_etcd::messages::request_op::Request;
use quorumkv_etcd::messages::{AlarmType, KeyValue, LeaseGrantRequest};
use quorumkv_protocol::access::{Right, Rights};
use quorumkv_protocol::range::Span;

use crate::raft::{Checkpoint, InternalRequest, Write};
use crate::schema::{Change, Lease, Metadata};

/// With its default timeouts, etcd grants at least this many seconds.
const MIN_TTL: i64 = 2;

/// etcd refuses a longer lease.
const MAX_TTL: i64 = 9_000_000_000;

/// The keys to which entries are applied.
pub trait Keys {
    /// The failure of their storage.
    type Error;

    /// Visits the present keys of a span, in order.
    ///
    /// # Errors
    /// The storage has failed.
    fn scan(&self, span: &Span, visit: &mut dyn FnMut(KeyValue)) -> Result<(), Self::Error>;

    /// The keys that have a lease, in order.
    ///
    /// # Errors
    /// The storage has failed.
    fn attached(&self, lease: i64) -> Result<Vec<Bytes>, Self::Error>;

    /// Applies the changes of a later revision.
    ///
    /// # Errors
    /// The storage has failed, or cannot hold them.
    fn commit(&mut self, revision: u64, changes: Vec<Change>) -> Result<(), Self::Error>;
}

/// etcd's state machine.
pub(crate) struct Replay<'a, K> {
    pub(crate) keys: &'a mut K,
    pub(crate) metadata: Metadata,
    pub(crate) revision: u64,
    /// Whether etcd 3.7 has applied the log. Within earlier versions, patch releases have changed the
    /// permissions.
    pub(crate) has_latest_rules: bool,
    /// Whether releases of etcd disagree about a request, so that the keys must not be used.
    pub(crate) is_undecided: bool,
}

impl<K: Keys> Replay<'_, K> {
    pub(crate) fn apply(&mut self, request: InternalRequest) -> Result<(), K::Error> {
        let caller = request.caller.unwrap_or_default();
        if let Some(change) = request.auth {
            self.metadata.auth.apply(&caller, change);
        }
        let Some(write) = request.write else { return Ok(()) };
        let rights = self.metadata.auth.rights(&caller);
        match write {
            Write::Alarm(request) => {
                let alarm = (request.alarm, request.member_id);
                if request.action == AlarmAction::Activate as i32 {
                    self.metadata.alarms.insert(alarm);
                } else if request.action == AlarmAction::Deactivate as i32 {
                    self.metadata.alarms.remove(&alarm);
                }
            }
            Write::Checkpoint(checkpoints) => {
                for Checkpoint { id, remaining_ttl } in checkpoints.leases {
                    self.metadata.leases.entry(id).and_modify(|lease| lease.remaining_ttl = remaining_ttl);
                }
            }
            _ if self.metadata.has_alarm(AlarmType::Corrupt) => {}
            Write::Put(put) => self.transact(&Request::RequestPut(put), &rights)?,
            Write::Delete(delete) => self.transact(&Request::RequestDeleteRange(delete), &rights)?,
            Write::Txn(txn) => self.transact(&Request::RequestTxn(txn), &rights)?,
            Write::Compact(request) => {
                let mark = u64::try_from(request.revision).ok().filter(|&mark| mark <= self.revision);
                self.metadata.compacted = self.metadata.compacted.max(mark.unwrap_or(0));
            }
            Write::Grant(LeaseGrantRequest { id, ttl }) => {
                if id != 0 && ttl <= MAX_TTL && !self.metadata.has_alarm(AlarmType::Nospace) {
                    self.metadata.leases.entry(id).or_insert(Lease {
                        id,
                        ttl: ttl.max(MIN_TTL),
                        remaining_ttl: 0,
                    });
                }
            }
            Write::Revoke(request) => {
                // Only later releases let an administrator with an outdated token pass.
                let is_admin = self.metadata.auth.is_admin(&caller.name);
                let is_permitted =
                    (is_admin && self.has_latest_rules) || self.may_use(request.id, &rights)?;
                self.is_undecided |= !is_permitted && is_admin;
                if is_permitted && self.metadata.leases.remove(&request.id).is_some() {
                    self.commit(self.keys.attached(request.id)?.into_iter().map(Change::Delete).collect())?;
                }
            }
        }
        Ok(())
    }

    /// Whether the caller may write all keys of a lease.
    fn may_use(&self, lease: i64, rights: &Rights) -> Result<bool, K::Error> {
        Ok(lease == 0
            || rights.is_admin()
            || self.keys.attached(lease)?.iter().all(|key| rights.permits_key(key, Right::Write)))
    }

    /// Only a request that changes a key gets a revision.
    fn commit(&mut self, changes: Vec<Change>) -> Result<(), K::Error> {
        if changes.is_empty() {
            return Ok(());
        }
        self.revision += 1;
        self.keys.commit(self.revision, changes)
    }
}

impl Metadata {
    /// Whether any member has this alarm.
    #[must_use]
    pub fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|&(alarm, _)| alarm == kind as i32)
    }
}
