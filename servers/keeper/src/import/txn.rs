//! Translates a transaction of ZooKeeper into one of the keeper.

use std::sync::Arc;

use super::digest::Digest;
use super::error::Problem;
use super::format::{acl_entry, znode_path};
use super::password;
use crate::core::txn::{Change, Txn, ZnodeOwner};
use crate::wire::jute::Decoder;
use crate::wire::{Acl, op};

/// The type of the transaction that opens a session, for which clients have no request.
pub(super) const CREATE_SESSION: i32 = -10;

/// Decodes a transaction, and the digest that may follow it. A failed request becomes [`Change::Check`].
pub(super) fn decode(bytes: &[u8]) -> Result<(Txn, Option<Digest>), Problem> {
    let mut input = Decoder::new(bytes);
    let (session, _xid, zxid, time_ms) = (input.long()?, input.int()?, input.long()?, input.long()?);
    let change = match input.int()? {
        CREATE_SESSION => {
            Change::CreateSession { timeout_ms: input.int()?, password: password::of_session(session) }
        }
        op::CLOSE_SESSION => Change::CloseSession { ephemerals: closed_paths(&mut input)? },
        op::MULTI => multi(session, &mut input)?,
        kind => change(kind, session, &mut input)?,
    };
    let digest = if input.is_empty() {
        None
    } else {
        Some(Digest { zxid, version: input.int()?, sum: input.long()? })
    };
    expect_end(&input)?;
    Ok((Txn { zxid, session, time_ms, change }, digest))
}

/// The ephemeral znodes that a closed session had. ZooKeeper 3.5 lists none, and later versions need not.
fn closed_paths(input: &mut Decoder<'_>) -> Result<Vec<Arc<str>>, Problem> {
    // A list with the 12 bytes of a digest would have one path, and no digest has version 1.
    let mut ahead = input.clone();
    let is_digest = ahead.int().is_ok_and(|version| version > 1) && ahead.long().is_ok() && ahead.is_empty();
    if input.is_empty() || is_digest {
        return Ok(Vec::new());
    }
    input.vector(Decoder::slice)?.into_iter().map(znode_path).collect()
}

/// A failed `multi` is logged with the changes before its first error, none of which takes effect.
fn multi(session: i64, input: &mut Decoder<'_>) -> Result<Change, Problem> {
    let parts = input.vector(|input| Ok((input.int()?, input.slice()?.unwrap_or_default())))?;
    if parts.iter().any(|(kind, _)| *kind == op::ERROR) {
        return Ok(Change::Check);
    }
    let changes = parts.into_iter().map(|(kind, bytes)| {
        let mut part = Decoder::new(bytes);
        let change = change(kind, session, &mut part)?;
        expect_end(&part).map(|()| change)
    });
    changes.collect::<Result<_, _>>().map(Change::Multi)
}

fn change(kind: i32, session: i64, input: &mut Decoder<'_>) -> Result<Change, Problem> {
    Ok(match kind {
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => {
            let (path, data, acl) = (znode_path(input.slice()?)?, input.buffer()?, acl(input)?);
            let is_ephemeral = matches!(kind, op::CREATE | op::CREATE2) && input.boolean()?;
            let parent_creations = input.int()?;
            let owner = match kind {
                op::CREATE_CONTAINER => ZnodeOwner::Container,
                op::CREATE_TTL => ZnodeOwner::Ttl(input.long()?),
                _ if is_ephemeral => ZnodeOwner::Session(session),
                _ => ZnodeOwner::Nobody,
            };
            Change::Create { path, data, acl, owner, parent_creations }
        }
        op::DELETE | op::DELETE_CONTAINER => Change::Delete { path: znode_path(input.slice()?)? },
        op::SET_DATA | op::RECONFIG => Change::SetData {
            path: znode_path(input.slice()?)?,
            data: input.buffer()?,
            version: input.int()?,
        },
        op::SET_ACL => {
            Change::SetAcl { path: znode_path(input.slice()?)?, acl: acl(input)?, version: input.int()? }
        }
        op::CHECK => {
            let (_path, _version) = (input.slice()?, input.int()?);
            Change::Check
        }
        op::ERROR => input.int().map(|_code| Change::Check)?,
        _ => return Err(Problem::Unknown { what: "transaction type", number: kind.into() }),
    })
}

fn acl(input: &mut Decoder<'_>) -> Result<Arc<[Acl]>, Problem> {
    Ok(input.vector(|input| Ok(acl_entry(input.int()?, input.slice()?, input.slice()?)))?.into())
}

fn expect_end(input: &Decoder<'_>) -> Result<(), Problem> {
    if input.is_empty() { Ok(()) } else { Err(Problem::damaged("a transaction has unknown fields")) }
}
