//! Keeps the recorded outcomes in ZooKeeper: `outcomes/<folder>/<position>` has those of one batch, a line for
//! each write.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use parking_lot::Mutex;
use quorumkv_zookeeper::{Creation, OperationError, Session};
use tokio::sync::watch;

use crate::core::outcomes::Record;

/// The positions of one folder. A folder is deleted in one operation when all of its batches are trimmed.
pub(super) const FOLDER_SIZE: u64 = 500;

pub(super) fn folder(root: &str, position: u64) -> String {
    format!("{root}/outcomes/{}", position / FOLDER_SIZE)
}

/// The path of a batch's record.
pub(crate) fn path(root: &str, position: u64) -> String {
    format!("{}/{position}", folder(root, position))
}

/// The path and the content of a batch's record.
pub(super) fn znode(root: &str, position: u64, record: &Record) -> (String, Vec<u8>) {
    (path(root, position), record.join("\n").into())
}

fn decode(data: &[u8]) -> Record {
    String::from_utf8_lossy(data).split('\n').map(ToOwned::to_owned).collect()
}

/// The reads of records on one connection.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The position before which the pending reads were cancelled last.
    cancelled: watch::Sender<u64>,
    /// Whether the last record did not exist yet, as is usual for a server that has caught up. Then the next
    /// read begins with the watch, which saves a request.
    was_early: AtomicBool,
}

impl Reads {
    /// Waits for the record of a batch; `None` if that is cancelled.
    pub(super) async fn read(
        &self,
        session: &Session,
        root: &str,
        position: u64,
    ) -> Result<Option<Record>, OperationError> {
        Ok(self.read_znode(session, &path(root, position), position).await?.map(|data| decode(&data)))
    }

    /// Reads any znode that belongs to this position.
    pub(super) async fn read_znode(
        &self,
        session: &Session,
        path: &str,
        position: u64,
    ) -> Result<Option<Vec<u8>>, OperationError> {
        let mut cancelled = self.cancelled.subscribe();
        let is_cancelled =
            async { while cancelled.changed().await.is_ok() && *cancelled.borrow() <= position {} };
        tokio::select! {
            data = self.wait_for(session, path) => data.map(Some),
            () = is_cancelled => Ok(None),
        }
    }

    async fn wait_for(&self, session: &Session, path: &str) -> Result<Vec<u8>, OperationError> {
        if !self.was_early.load(Ordering::Relaxed)
            && let Some((data, _)) = session.read(path).await?
        {
            return Ok(data);
        }
        let watch = session.watch_creation(path).await?;
        self.was_early.store(watch.is_some(), Ordering::Relaxed);
        if let Some(watch) = watch {
            watch.changed().await;
        }
        super::log::wait_for(session, path).await
    }

    /// Cancels the pending reads before this position. Later reads of those positions are not affected.
    pub(super) fn cancel_before(&self, position: u64) {
        self.cancelled.send_replace(position);
    }
}

/// Prevents a lagging server from recreating a trimmed znode.
#[derive(Debug, Default)]
pub(crate) struct Fence {
    /// The content and the version of the znode `trimmed`, as they were read last.
    cached: Mutex<Option<(u64, i32)>>,
}

impl Fence {
    /// Creates znodes for this position and later ones. The inner error is the first position that is not
    /// trimmed, if this one is.
    pub(super) async fn create(
        &self,
        session: &Session,
        root: &str,
        position: u64,
        znodes: Vec<(String, Vec<u8>)>,
    ) -> Result<Result<Creation, u64>, OperationError> {
        let path = format!("{root}/trimmed");
        let cached = *self.cached.lock();
        let (trimmed, version) = match cached {
            Some(cached) => cached,
            // Without the znode, nothing can be created.
            None => super::admission::trimmed_with_version(session, root).await?.unwrap_or((u64::MAX, 0)),
        };
        if position < trimmed {
            return Ok(Err(trimmed));
        }
        let creation = session.check_and_create(&path, version, znodes).await?;
        let is_current = matches!(creation, Creation::Created | Creation::Exists);
        *self.cached.lock() = is_current.then_some((trimmed, version));
        Ok(Ok(creation))
    }
}

/// Stores all of these records, unless one of their positions has one. Returns the records that exist then;
/// `None` if the first position is trimmed.
pub(super) async fn propose(
    session: &Session,
    root: &str,
    fence: &Fence,
    records: Vec<(u64, Record)>,
) -> Result<Option<Vec<(u64, Record)>>, OperationError> {
    let Some(&(first, _)) = records.first() else { return Ok(Some(records)) };
    let znodes = records.iter().map(|(position, record)| znode(root, *position, record));
    match fence.create(session, root, first, znodes.collect()).await? {
        Err(_) => Ok(None),
        Ok(Creation::Created) => Ok(Some(records)),
        Ok(Creation::BadVersion) => Ok(Some(Vec::new())),
        Ok(Creation::NoParent) => {
            let mut folders: Vec<String> =
                records.iter().map(|(position, _)| folder(root, *position)).collect();
            folders.dedup();
            for folder in folders {
                session.create(&folder, b"").await?;
            }
            Ok(Some(Vec::new()))
        }
        Ok(Creation::Exists) => {
            let reads = records.iter().map(|&(position, _)| async move {
                let found = session.read(&path(root, position)).await?;
                Ok::<_, OperationError>(found.map(|(data, _)| (position, decode(&data))))
            });
            Ok(Some(try_join_all(reads).await?.into_iter().flatten().collect()))
        }
    }
}

/// The positions after this one that have records, in ascending order.
pub(crate) async fn after(session: &Session, root: &str, position: u64) -> Result<Vec<u64>, OperationError> {
    let mut positions = Vec::new();
    for name in session.children(&format!("{root}/outcomes")).await?.unwrap_or_default() {
        if name.parse().is_ok_and(|folder: u64| folder >= position / FOLDER_SIZE) {
            let names = session.children(&format!("{root}/outcomes/{name}")).await?.unwrap_or_default();
            let found = names.iter().filter_map(|name| name.parse::<u64>().ok());
            positions.extend(found.filter(|found| *found > position));
        }
    }
    positions.sort_unstable();
    Ok(positions)
}

/// Deletes the folders whose batches are all before this position.
pub(super) async fn trim(session: &Session, root: &str, trimmed: u64) -> Result<(), OperationError> {
    for name in session.children(&format!("{root}/outcomes")).await?.unwrap_or_default() {
        if name.parse().is_ok_and(|folder: u64| folder < trimmed / FOLDER_SIZE) {
            let folder = format!("{root}/outcomes/{name}");
            let names = session.children(&folder).await?.unwrap_or_default();
            let mut paths: Vec<String> = names.iter().map(|name| format!("{folder}/{name}")).collect();
            paths.push(folder);
            // This fails only if another server deletes them.
            session.delete_all(paths).await?;
        }
    }
    Ok(())
}
