//! Allocates epochs: unique, monotonically increasing numbers from ZooKeeper.

use std::time::Duration;

use parking_lot::Mutex;
use quorumkv_zookeeper::{OperationError, Session};
use thiserror::Error;

use crate::registry::{Registry, RegistryError};

/// The number of conflicts in a row after which a server that still shows the same version must have missed a write.
const MAX_UNEXPLAINED_CONFLICTS: u32 = 3;

/// Why no epoch was allocated.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AllocateEpochError {
    /// The stored value is not a number. An operator has to correct it.
    #[error(
        "znode {path} has {data:?} instead of the last epoch; set it to a number above every epoch ever used"
    )]
    Malformed {
        /// The znode.
        path: String,
        /// The value.
        data: String,
    },
    /// The last epoch was the greatest possible number.
    #[error("no epoch is left above {0}")]
    Exhausted(u64),
    /// The server has missed a write of the counter. Another one may have it.
    #[error("this ZooKeeper server shows an outdated version of {0}; restore it from the other servers")]
    Outdated(String),
    /// ZooKeeper did not answer, or refused.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

/// The counter in ZooKeeper, and what this node knows of it.
#[derive(Debug)]
pub(crate) struct Epochs {
    path: String,
    known: Mutex<Known>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The counter as last read. It is usually still current, which saves a round trip per allocation.
    seen: Option<Counter>,
    /// An epoch that was allocated in advance.
    spare: Option<u64>,
}

/// The last allocated epoch, and the version of its znode.
#[derive(Clone, Copy, Debug)]
struct Counter {
    last: u64,
    version: i32,
}

/// The content of the znode.
enum Found {
    Counter { version: i32 },
    Nothing,
    Malformed(String),
}

impl Epochs {
    pub(crate) fn new(root: &str) -> Self {
        Self { path: format!("{root}/epoch"), known: Mutex::default() }
    }

    /// See [`super::Coordinator::allocate_epoch`].
    pub(crate) async fn allocate(
        &self,
        registry: &Registry,
        above: u64,
        within: Duration,
    ) -> Result<u64, AllocateEpochError> {
        if let Some(spare) = self.known.lock().spare.take().filter(|spare| *spare > above) {
            return Ok(spare);
        }
        registry
            .call(
                "allocate epoch",
                within,
                |session: Session| async move { self.count(&session, above).await },
            )
            .await?
    }

    async fn count(
        &self,
        session: &Session,
        above: u64,
    ) -> Result<Result<u64, AllocateEpochError>, OperationError> {
        let mut unexplained = 0;
        while unexplained < MAX_UNEXPLAINED_CONFLICTS {
            let seen = self.known.lock().seen;
            let last = seen.map_or(0, |counter| counter.last).max(above);
            let Some(next) = last.checked_add(1) else { return Ok(Err(AllocateEpochError::Exhausted(last))) };
            let text = next.to_string();
            // If the reply is lost, this attempt fails. If the write did happen, the next attempt conflicts,
            // and retries above it. So each number is used at most once, and some are skipped.
            let write = async {
                let Some(Counter { version, .. }) = seen else { return Ok(false) };
                session.replace(&self.path, text.as_bytes(), version).await
            };
            // Reads the current value at the same time, in case another node has advanced the counter.
            let (is_ours, found) = tokio::join!(write, self.look(session));
            if is_ours? {
                let version = seen.map_or(0, |counter| counter.version.wrapping_add(1));
                self.known.lock().seen = Some(Counter { last: next, version });
                return Ok(Ok(next));
            }
            let version = match found? {
                Found::Nothing if session.create(&self.path, text.as_bytes()).await? => {
                    self.known.lock().seen = Some(Counter { last: next, version: 0 });
                    return Ok(Ok(next));
                }
                Found::Nothing => None,
                Found::Counter { version } => Some(version),
                Found::Malformed(data) => {
                    return Ok(Err(AllocateEpochError::Malformed { path: self.path.clone(), data }));
                }
            };
            if version == seen.map(|counter| counter.version) {
                unexplained += 1;
                // The server may only lag.
                session.sync(&self.path).await?;
            } else {
                unexplained = 0;
            }
        }
        Ok(Err(AllocateEpochError::Outdated(self.path.clone())))
    }

    /// Reads the last epoch, so that the next one can be allocated in a single step.
    pub(crate) async fn prepare(&self, session: &Session) {
        // An error will occur again when an epoch is allocated, and is reported then.
        let _ = self.look(session).await;
    }

    async fn look(&self, session: &Session) -> Result<Found, OperationError> {
        let Some((data, version)) = session.read(&self.path).await? else {
            self.known.lock().seen = None;
            return Ok(Found::Nothing);
        };
        let last = parse_epoch(&data);
        self.known.lock().seen = last.map(|last| Counter { last, version });
        Ok(match last {
            Some(_) => Found::Counter { version },
            None => Found::Malformed(String::from_utf8_lossy(&data).into_owned()),
        })
    }

    /// Allocates an epoch in advance, concurrently with another operation that has to succeed first. If that
    /// fails, call [`forget_spare`](Self::forget_spare), because the epoch would soon be too low.
    pub(crate) async fn allocate_spare(&self, session: &Session) {
        // An error will occur again when an epoch is allocated, and is reported then.
        if let Ok(Ok(epoch)) = self.count(session, 0).await {
            self.known.lock().spare = Some(epoch);
        }
    }

    pub(crate) fn forget_spare(&self) {
        self.known.lock().spare = None;
    }
}

/// Parses decimal digits, and tolerates a trailing newline from a manual edit.
pub(crate) fn parse_epoch(data: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(data).ok()?.trim();
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_decimal_text() {
        assert_eq!(parse_epoch(b"0"), Some(0));
        assert_eq!(parse_epoch(b"17\n"), Some(17));
        assert_eq!(parse_epoch(b"18446744073709551615"), Some(u64::MAX));
        for bad in [&b""[..], b"+1", b"-1", b"1 2", b"0x1", b"18446744073709551616", b"\xff"] {
            assert_eq!(parse_epoch(bad), None, "{bad:?}");
        }
    }
}
