//! Validates single operations, and computes their changes.

use std::fmt::Write;
use std::sync::Arc;

use super::pending::NodeState;
use super::{Caller, PendingChanges, PendingTxn};
use crate::core::CONFIG_VERSION;
use crate::core::acl;
use crate::core::tree::Tree;
use crate::core::txn::{Change, ZnodeOwner};
use crate::wire::path;
use crate::wire::{Acl, Check, Create, CreateKind, Delete, ErrorCode, SetAcl, SetData, permission};

/// The version in requests that means any version.
const ANY_VERSION: i32 = -1;

/// The maximum TTL in milliseconds: the largest five-byte integer.
const MAX_TTL_MS: i64 = 0xff_ffff_ffff;

impl PendingChanges {
    pub(super) fn create(
        &mut self,
        tree: &Tree,
        create: Create,
        caller: &Caller<'_>,
        at: PendingTxn,
    ) -> Result<Change, ErrorCode> {
        let Create { mut path, data, acl, kind, sequential, with_stat: _ } = create;
        let owner = match kind {
            CreateKind::Persistent => ZnodeOwner::Nobody,
            CreateKind::Ephemeral => ZnodeOwner::Session(caller.session),
            CreateKind::Container => ZnodeOwner::Container,
            CreateKind::Ttl(ttl @ 1..=MAX_TTL_MS) => ZnodeOwner::Ttl(ttl),
            CreateKind::Ttl(_) | CreateKind::Unknown => return Err(ErrorCode::BadArguments),
        };
        self.check_session(caller)?;
        check_shape(&path)?;
        let acl = acl::fixup(&acl, caller.ids, caller.schemes())?;
        // The root counts as its own child here, so the error is that it exists.
        let parent_path = path::parent(&path).unwrap_or(path::ROOT);
        let (parent_path, mut parent) = self.lookup(tree, parent_path).ok_or(ErrorCode::NoNode)?;
        check_permission(&parent, permission::CREATE, caller)?;
        if sequential {
            write!(path, "{:010}", parent.creations).expect("writing to a string cannot fail");
        }
        check_path(&path)?;
        if self.exists(tree, &path) {
            return Err(ErrorCode::NodeExists);
        }
        if matches!(parent.owner, ZnodeOwner::Session(_)) {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        check_free_space(caller)?;

        parent.creations = parent.creations.wrapping_add(1);
        parent.children += 1;
        let parent_creations = parent.creations;
        self.put(at.zxid, parent_path, Some(parent));
        let (path, acl): (Arc<str>, Arc<[Acl]>) = (path.into(), acl.into());
        let state = NodeState {
            acl: Arc::clone(&acl),
            owner,
            mtime: at.now_ms,
            version: 0,
            aversion: 0,
            creations: 0,
            children: 0,
        };
        self.put(at.zxid, Arc::clone(&path), Some(state));
        Ok(Change::Create { path, data, acl, owner, parent_creations })
    }

    pub(super) fn delete(
        &mut self,
        tree: &Tree,
        delete: Delete,
        caller: &Caller<'_>,
        at: PendingTxn,
    ) -> Result<Change, ErrorCode> {
        let Delete { path, version } = delete;
        self.check_session(caller)?;
        check_shape(&path)?;
        if path::is_permanent(&path) {
            return Err(ErrorCode::BadArguments);
        }
        let parent_path = path::parent(&path).ok_or(ErrorCode::BadArguments)?;
        let (parent_path, parent) = self.lookup(tree, parent_path).ok_or(ErrorCode::NoNode)?;
        check_permission(&parent, permission::DELETE, caller)?;
        let (key, state) = self.lookup(tree, &path).ok_or(ErrorCode::NoNode)?;
        check_version(version, state.version)?;
        if state.children > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        self.put_deleted(at.zxid, (parent_path, parent), Arc::clone(&key));
        Ok(Change::Delete { path: key })
    }

    /// Records the deletion of a znode.
    pub(super) fn put_deleted(&mut self, zxid: i64, parent: (Arc<str>, NodeState), path: Arc<str>) {
        let (parent_path, mut parent) = parent;
        parent.children = parent.children.checked_sub(1).expect("a parent counts its children");
        self.put(zxid, parent_path, Some(parent));
        self.put(zxid, path, None);
    }

    pub(super) fn set_data(
        &mut self,
        tree: &Tree,
        set: SetData,
        caller: &Caller<'_>,
        at: PendingTxn,
    ) -> Result<Change, ErrorCode> {
        let SetData { path, data, version } = set;
        self.check_session(caller)?;
        check_path(&path)?;
        let (key, mut state) = self.lookup(tree, &path).ok_or(ErrorCode::NoNode)?;
        check_permission(&state, permission::WRITE, caller)?;
        check_version(version, state.version)?;
        if path == path::CONFIG && state.version == CONFIG_VERSION {
            // The list that a reconfiguration has stored there determines the membership.
            return Err(ErrorCode::BadArguments);
        }
        check_free_space(caller)?;
        let version = next(state.version);
        state.version = version;
        state.mtime = at.now_ms;
        self.put(at.zxid, Arc::clone(&key), Some(state));
        Ok(Change::SetData { path: key, data, version })
    }

    pub(super) fn set_acl(
        &mut self,
        tree: &Tree,
        set: SetAcl,
        caller: &Caller<'_>,
        at: PendingTxn,
    ) -> Result<Change, ErrorCode> {
        let SetAcl { path, acl, version } = set;
        self.check_session(caller)?;
        check_path(&path)?;
        let acl = acl::fixup(&acl, caller.ids, caller.schemes())?;
        let (key, mut state) = self.lookup(tree, &path).ok_or(ErrorCode::NoNode)?;
        check_permission(&state, permission::ADMIN, caller)?;
        check_version(version, state.aversion)?;
        check_free_space(caller)?;
        let version = next(state.aversion);
        state.aversion = version;
        state.acl = acl.into();
        let acl = Arc::clone(&state.acl);
        self.put(at.zxid, Arc::clone(&key), Some(state));
        Ok(Change::SetAcl { path: key, acl, version })
    }

    pub(super) fn check(&self, tree: &Tree, check: &Check, caller: &Caller<'_>) -> Result<Change, ErrorCode> {
        self.check_session(caller)?;
        check_path(&check.path)?;
        let (_, state) = self.lookup(tree, &check.path).ok_or(ErrorCode::NoNode)?;
        check_permission(&state, permission::READ, caller)?;
        check_version(check.version, state.version)?;
        Ok(Change::Check)
    }

    fn check_session(&self, caller: &Caller<'_>) -> Result<(), ErrorCode> {
        if self.is_closing(caller.session) { Err(ErrorCode::SessionExpired) } else { Ok(()) }
    }
}

/// The checks that precede the lookup of the parent. The rest of [`path::validate`] comes later or never,
/// because no znode has an invalid path.
fn check_shape(path: &str) -> Result<(), ErrorCode> {
    if path.contains('/') && !path.contains('\0') { Ok(()) } else { Err(ErrorCode::BadArguments) }
}

fn check_path(path: &str) -> Result<(), ErrorCode> {
    path::validate(path).map_err(|_| ErrorCode::BadArguments)
}

fn check_permission(state: &NodeState, permission: i32, caller: &Caller<'_>) -> Result<(), ErrorCode> {
    if acl::permits(&state.acl, permission, caller.ids) { Ok(()) } else { Err(ErrorCode::NoAuth) }
}

const fn check_version(expected: i32, version: i32) -> Result<(), ErrorCode> {
    if expected == ANY_VERSION || expected == version { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// ZooKeeper has no code for a full disk. Every client interprets this one correctly: the request was not
/// executed, and should not be retried at once.
const fn check_free_space(caller: &Caller<'_>) -> Result<(), ErrorCode> {
    if caller.has_free_space { Ok(()) } else { Err(ErrorCode::SystemError) }
}

/// The next version. It is never -1, because in requests, that means any version.
const fn next(version: i32) -> i32 {
    match version.wrapping_add(1) {
        ANY_VERSION => 0,
        next => next,
    }
}
