//! The requests that belong in the audit log: refusals, backups, and changes of ACLs and members.

use std::net::SocketAddr;

use super::Notice;
use super::connection::{Connection, Item, LeaderOp, QueuedRequest};
use crate::wire::{
    ErrorCode, OpResult, Reconfig, Reply, Request, RequestedAcl, SetAcl, Write, op, permission,
};

/// An audited request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditedRequest {
    /// The client's address.
    pub address: SocketAddr,
    /// The client's login, if it has one.
    pub user: Option<String>,
    /// ZooKeeper's name of the operation.
    pub operation: &'static str,
    /// What it changes, if that is an ACL or the members: the words after the operation, with a leading
    /// space.
    pub detail: Option<String>,
    /// What became of it.
    pub outcome: AuditOutcome,
}

/// The outcome of an audited request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditOutcome {
    /// It came without the required login.
    NoLogin,
    /// An ACL does not permit it.
    NotPermitted,
    /// The change was made.
    Changed,
    /// The change has failed for another reason.
    Failed,
    /// The connection ended before the reply, so the change may or may not be made.
    Unknown,
}

impl QueuedRequest {
    /// What it changes, if that is an ACL or the members.
    pub(super) fn audit_detail(&self) -> Option<String> {
        let packet = match &self.item {
            Item::Submitted { operation: LeaderOp::Write { packet, .. }, .. } if is_change(self.meta.op) => {
                packet
            }
            _ => return None,
        };
        match Request::decode(packet).ok()?.1.ok()? {
            Request::Write(Write::SetAcl(SetAcl { path, acl, .. })) => {
                Some(format!(" {path} to {}", acl.iter().map(describe).collect::<Vec<_>>().join(",")))
            }
            Request::Write(Write::Reconfig(Reconfig { joining, leaving, members, .. })) => {
                let lists = [("add", joining), ("remove", leaving), ("members", members)].into_iter();
                Some(
                    lists
                        .filter_map(|(verb, list)| {
                            Some(format!(" {verb} {}", list.filter(|it| !it.is_empty())?))
                        })
                        .collect(),
                )
            }
            _ => None,
        }
    }
}

/// An entry as ZooKeeper's command line takes it, without the hash of a password. People also write their password
/// after `auth`, which ignores it.
fn describe(RequestedAcl { permissions, scheme, id }: &RequestedAcl) -> String {
    use permission::{ADMIN, CREATE, DELETE, READ, WRITE};

    let (scheme, id) = (scheme.as_deref().unwrap_or_default(), id.as_deref().unwrap_or_default());
    let id =
        if matches!(scheme, "ip" | "x509" | "sasl") { id } else { id.split(':').next().unwrap_or_default() };
    let letters = [CREATE, DELETE, READ, WRITE, ADMIN].into_iter().zip("cdrwa".chars());
    let letters: String =
        letters.filter(|(bit, _)| permissions & bit != 0).map(|(_, letter)| letter).collect();
    format!("{scheme}:{id}:{letters}")
}

impl Connection {
    /// The notice for a reply, if it is audited.
    pub(super) fn audit(
        &self,
        op: i32,
        detail: Option<String>,
        result: &Result<Reply, ErrorCode>,
    ) -> Option<Notice> {
        let is_refusal = |it: &OpResult| *it == OpResult::Error(ErrorCode::NoAuth.number());
        let outcome = match result {
            Err(ErrorCode::LoginRequired) => AuditOutcome::NoLogin,
            Err(ErrorCode::NoAuth) => AuditOutcome::NotPermitted,
            Ok(Reply::Multi(results)) if results.iter().any(is_refusal) => AuditOutcome::NotPermitted,
            _ if !is_change(op) => return None,
            Ok(_) => AuditOutcome::Changed,
            Err(_) => AuditOutcome::Failed,
        };
        Some(self.notice(op, detail, outcome))
    }

    /// The notices for changes that will get no reply. Otherwise a client could hide a change by
    /// disconnecting.
    pub(super) fn audit_unanswered(&self) -> impl Iterator<Item = Notice> {
        let changes = self.queue.iter().filter(|queued| is_change(queued.meta.op));
        changes.map(|queued| self.notice(queued.meta.op, queued.audit_detail(), AuditOutcome::Unknown))
    }

    pub(super) fn notice(&self, op: i32, detail: Option<String>, outcome: AuditOutcome) -> Notice {
        let (address, user) = (self.address, self.login.user.clone());
        Notice::Audited(AuditedRequest { address, user, operation: name(op), detail, outcome })
    }
}

const fn is_change(op: i32) -> bool {
    matches!(op, op::SET_ACL | op::RECONFIG)
}

const fn name(op: i32) -> &'static str {
    match op {
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => "create",
        op::DELETE => "delete",
        op::EXISTS => "exists",
        op::GET_DATA => "getData",
        op::SET_DATA => "setData",
        op::GET_ACL => "getACL",
        op::SET_ACL => "setACL",
        op::GET_CHILDREN | op::GET_CHILDREN2 => "getChildren",
        op::GET_ALL_CHILDREN_NUMBER => "getAllChildrenNumber",
        op::MULTI => "multi",
        op::MULTI_READ => "multiRead",
        op::RECONFIG => "reconfig",
        op::BACKUP => "backup",
        op::PING => "ping",
        _ => "other",
    }
}
