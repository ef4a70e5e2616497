//! Appends batches to the log, by the attempts that `core::numbering` chooses.

use quorumkv_zookeeper::{Creation, OperationError, Session};
use tokio::sync::Mutex;
use tracing::info;

use super::log::{number, request_path, request_prefix};
use super::records::Fence;
use crate::core::numbering::{Attempt, COUNTER_END, Finding, Numbering};

/// The appends of one session.
#[derive(Debug)]
pub(crate) struct Appender {
    pub(super) fence: Fence,
    numbering: Mutex<Numbering>,
}

impl Appender {
    pub(crate) fn new() -> Self {
        Self { fence: Fence::default(), numbering: Mutex::new(Numbering::new(COUNTER_END)) }
    }

    /// Appends a batch, and returns its number. `end` is a position that the log has reached.
    pub(crate) async fn append(
        &self,
        session: &Session,
        root: &str,
        end: u64,
        data: &[u8],
    ) -> Result<i32, OperationError> {
        let marker = || format!("{root}/exhausted");
        let exists =
            |number| async move { session.created(&request_path(root, number)).await.map(|at| at.is_some()) };
        let mut numbering = self.numbering.lock().await;
        let mut attempt = numbering.first(end);
        loop {
            let finding = match attempt {
                Attempt::ReadMarker => Finding::Marker(session.created(&marker()).await?.is_some()),
                Attempt::Sequential => match session.append(&request_prefix(root), data.to_vec()).await {
                    Err(error) if error.is_node_exists() && exists(i32::MAX).await? => Finding::Exhausted,
                    appended => return appended,
                },
                Attempt::CreateMarker => {
                    if session.create(&marker(), b"").await? {
                        info!(
                            "ZooKeeper's sequence counter is exhausted; the servers number the batches from now on"
                        );
                    }
                    Finding::Marker(true)
                }
                Attempt::At(position) => {
                    let znode = (request_path(root, number(position)), data.to_vec());
                    Finding::TakenBefore(
                        match self.fence.create(session, root, position, vec![znode]).await? {
                            Ok(Creation::Created) => {
                                numbering.created(position);
                                return Ok(number(position));
                            }
                            Ok(Creation::Exists) => {
                                // A read costs less than a write that fails.
                                let mut free = position + 1;
                                while exists(number(free)).await? {
                                    free += 1;
                                }
                                free
                            }
                            Ok(Creation::BadVersion) => position,
                            // The log is gone, which the next session reports.
                            Ok(Creation::NoParent) | Err(u64::MAX) => return Err(OperationError::Closed),
                            Err(trimmed) => trimmed,
                        },
                    )
                }
            };
            attempt = numbering.next(end, finding);
        }
    }
}
