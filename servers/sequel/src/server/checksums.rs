//! Checksums the tables of this server's database while it keeps applying requests.

use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_64;

use crate::core::verdict::Tables;
use crate::storage::{ChecksumFuture, DatabaseError};

/// The maximum number of tables that are published by name. The others are published as one, since a znode
/// has 1 MiB.
const MAX_NAMED: usize = 4_000;

/// How long a schema change waits for a running checksum.
const GRACE: Duration = Duration::from_millis(500);

/// A server's part of the last comparison.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Checksums {
    pub(crate) position: u64,
    pub(crate) took: Duration,
    pub(crate) summed: ChecksumState,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) enum ChecksumState {
    Working,
    Done(Tables),
    /// The work was preempted. The next comparison may succeed.
    Abandoned,
    Failed(String),
}

pub(crate) fn path(root: &str, name: &str) -> String {
    format!("{root}/sums/{name}")
}

/// Reads the checksums that a server has published.
pub(crate) async fn read(
    session: &Session,
    root: &str,
    name: &str,
) -> Result<Option<Checksums>, OperationError> {
    Ok(session.read(&path(root, name)).await?.and_then(|(data, _)| serde_json::from_slice(&data).ok()))
}

/// Checksums one snapshot at a time.
pub(super) struct Checksummer {
    latest: watch::Sender<Option<Checksums>>,
    working: Option<AbortOnDropHandle<()>>,
}

impl Checksummer {
    pub(super) const fn new(latest: watch::Sender<Option<Checksums>>) -> Self {
        Self { latest, working: None }
    }

    /// Starts on the snapshot at this position. `None` skips this comparison.
    pub(super) fn begin(&mut self, position: u64, snapshot: Option<Result<ChecksumFuture, DatabaseError>>) {
        self.latest.send_replace(Some(Checksums {
            position,
            took: Duration::ZERO,
            summed: ChecksumState::Working,
        }));
        let (latest, begun) = (self.latest.clone(), Instant::now());
        self.working = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let summed = match snapshot {
                None => ChecksumState::Abandoned,
                Some(snapshot) => match async { snapshot?.await }.await {
                    Ok(tables) => ChecksumState::Done(shortened(tables)),
                    Err(error) => {
                        tracing::warn!(%error, "cannot checksum the tables; skipping the comparison");
                        ChecksumState::Failed(error.to_string())
                    }
                },
            };
            end(&latest, Checksums { position, took: begun.elapsed(), summed });
        })));
    }

    pub(super) fn is_working(&self) -> bool {
        self.working.as_ref().is_some_and(|working| !working.is_finished())
    }

    /// Aborts the work, unless it is nearly done. It holds table locks, and would read values with the new
    /// names of their types.
    pub(super) async fn preempt(&mut self) {
        if let Some(working) = self.working.take()
            && timeout(GRACE, working).await.is_err()
        {
            let position = self.latest.borrow().as_ref().map_or(0, |sums| sums.position);
            end(&self.latest, Checksums { position, took: GRACE, summed: ChecksumState::Abandoned });
        }
    }
}

/// Records the result of a comparison, unless it already has one or a later comparison has begun.
fn end(latest: &watch::Sender<Option<Checksums>>, ended: Checksums) {
    latest.send_modify(|latest| {
        if latest
            .as_ref()
            .is_some_and(|sums| sums.position == ended.position && sums.summed == ChecksumState::Working)
        {
            *latest = Some(ended);
        }
    });
}

fn shortened(mut tables: Tables) -> Tables {
    if let Some(first) = tables.keys().nth(MAX_NAMED).cloned() {
        let rest = tables.split_off(&first);
        let sum = xxh3_64(&serde_json::to_vec(&rest).unwrap_or_default());
        tables.insert(format!("one of those from {first} on"), format!("{} tables {sum}", rest.len()));
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn very_many_tables_fit_a_znode_and_all_of_them_count() {
        let tables = |last: &str| {
            let many =
                (0..20_000).map(|number| (format!("{number:0127}"), format!("{0} rows {0}", u64::MAX)));
            shortened(many.chain([("z".to_owned(), last.to_owned())]).collect())
        };
        assert!(serde_json::to_vec(&tables("1 rows 1")).unwrap().len() < crate::core::request::MAX_BATCH);
        assert_ne!(tables("1 rows 1"), tables("1 rows 2"));
    }
}
