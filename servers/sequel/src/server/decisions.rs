//! Keeps the decisions of turns in ZooKeeper.
//!
//! A decision is the znode `outcomes/<folder>/<position>.turn`, and is trimmed with that folder. A large script is
//! stored before it, as `parts/<position>-<n>`. Parts count only if the decision names them.

use std::sync::Arc;

use bytes::Bytes;
use quorumkv_zookeeper::{Creation, OperationError, Session};
use serde::{Deserialize, Serialize};

use super::records::{self, Fence, Reads};
use super::servers::list;
use crate::core::outcomes::Record;
use crate::core::request::MAX_BATCH;
use crate::core::turn::{Decision, Holder};

/// The maximum size of a script within its decision. Parts are trimmed sooner than folders.
const MAX_INLINE: usize = 32 * 1024;

/// The content of a decision's znode. This is a stored format.
#[derive(Serialize, Deserialize)]
enum Stored {
    Abort,
    Inline(Bytes),
    Parts(usize),
    // 0.3.0 writes these for a script with pragmas. They mean the same as the two above.
    InlineWithPragmas(Bytes),
    PartsWithPragmas(usize),
}

/// Why a decision is not known.
pub(crate) enum DecisionError {
    Operation(OperationError),
    /// This server is so far behind that it is deleted.
    Trimmed,
    Unreadable,
}

impl From<OperationError> for DecisionError {
    fn from(error: OperationError) -> Self {
        Self::Operation(error)
    }
}

impl From<postcard::Error> for DecisionError {
    fn from(_: postcard::Error) -> Self {
        Self::Unreadable
    }
}

fn path(root: &str, position: u64) -> String {
    records::path(root, position) + ".turn"
}

fn part_path(root: &str, position: u64, index: usize) -> String {
    format!("{root}/parts/{position}-{index}")
}

async fn decode(
    session: &Session,
    root: &str,
    position: u64,
    data: &[u8],
) -> Result<Decision, DecisionError> {
    let script = match postcard::from_bytes(data)? {
        Stored::Abort => return Ok(Decision::Abort),
        Stored::Inline(script) | Stored::InlineWithPragmas(script) => script.into(),
        Stored::Parts(count) | Stored::PartsWithPragmas(count) => {
            let mut script = Vec::new();
            for index in 0..count {
                let part = session.read(&part_path(root, position, index)).await?;
                script.extend(part.ok_or(DecisionError::Trimmed)?.0);
            }
            script
        }
    };
    Ok(Decision::Commit(Arc::new(postcard::from_bytes(&script)?)))
}

/// The decision of a turn, if it has one.
pub(crate) async fn read(
    session: &Session,
    root: &str,
    position: u64,
) -> Result<Option<Decision>, DecisionError> {
    let Some((data, _)) = session.read(&path(root, position)).await? else { return Ok(None) };
    decode(session, root, position, &data).await.map(Some)
}

/// Waits for the decision of a turn; `None` if that is cancelled.
pub(super) async fn wait_for(
    session: &Session,
    root: &str,
    reads: &Reads,
    position: u64,
) -> Result<Option<Decision>, DecisionError> {
    let Some(data) = reads.read_znode(session, &path(root, position), position).await? else {
        return Ok(None);
    };
    decode(session, root, position, &data).await.map(Some)
}

/// Stores a decision and its record, unless the turn has one. Returns the decision that it has then.
pub(super) async fn propose(
    session: &Session,
    root: &str,
    fence: &Fence,
    position: u64,
    decision: Decision,
    record: Option<Record>,
) -> Result<Decision, DecisionError> {
    let stored = match &decision {
        Decision::Abort => Stored::Abort,
        Decision::Commit(request) => match postcard::to_allocvec(request)? {
            script if script.len() <= MAX_INLINE => Stored::Inline(script.into()),
            script => {
                // A part from an earlier attempt has the same content.
                for (index, part) in script.chunks(MAX_BATCH).enumerate() {
                    session.create(&part_path(root, position, index), part).await?;
                }
                Stored::Parts(script.len().div_ceil(MAX_BATCH))
            }
        },
    };
    let mut znodes = vec![(path(root, position), postcard::to_allocvec(&stored)?)];
    znodes.extend(record.map(|record| records::znode(root, position, &record)));
    loop {
        match fence.create(session, root, position, znodes.clone()).await? {
            Err(_) => return Err(DecisionError::Trimmed),
            Ok(Creation::Created) => return Ok(decision),
            Ok(Creation::BadVersion) => {}
            Ok(Creation::NoParent) => drop(session.create(&records::folder(root, position), b"").await?),
            Ok(Creation::Exists) => break,
        }
    }
    let found = read(session, root, position).await?.ok_or(DecisionError::Trimmed)?;
    if let (Decision::Abort, Stored::Parts(count)) = (&found, stored) {
        for index in 0..count {
            session.delete(&part_path(root, position, index)).await?;
        }
    }
    Ok(found)
}

/// The published state of the server that has sent the turn at this position.
pub(super) async fn inquire(
    session: &Session,
    root: &str,
    position: u64,
    sender: u64,
) -> Result<Holder, OperationError> {
    let servers = list(session, root).await?;
    Ok(match servers.values().find(|(about, runs)| *runs && about.sender == sender) {
        None => Holder::Gone,
        Some((about, _)) if about.position > position => Holder::Active,
        Some((about, _)) if about.turn.as_ref().is_some_and(|turn| turn.position == position) => {
            Holder::Active
        }
        Some(_) => Holder::Behind,
    })
}

/// Deletes the parts of the turns before this position.
pub(super) async fn trim(session: &Session, root: &str, end: u64) -> Result<(), OperationError> {
    for name in session.children(&format!("{root}/parts")).await?.unwrap_or_default() {
        let position = name.split_once('-').and_then(|(position, _)| position.parse::<u64>().ok());
        if position.is_some_and(|position| position < end) {
            session.delete(&format!("{root}/parts/{name}")).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_decisions_that_0_3_0_stores_for_scripts_with_pragmas_are_read() {
        assert!(
            matches!(postcard::from_bytes(b"\x03\x01s"), Ok(Stored::InlineWithPragmas(script)) if script == "s")
        );
        assert!(matches!(postcard::from_bytes(b"\x04\x02"), Ok(Stored::PartsWithPragmas(2))));
    }
}
