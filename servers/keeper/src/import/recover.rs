//! Recovers the tree from ZooKeeper's newest complete snapshot and the logs after it.

use std::path::Path;

use super::digest::Digest;
use super::error::{ImportError, Problem, in_file};
use super::files::{self, ACCEPTED_EPOCH, CURRENT_EPOCH, DataFile, Files, MAX_EPOCH};
use super::image::Image;
use super::log::{LogReader, Record};
use super::snapshot::{self, Snapshot};
use super::{Checks, txn};
use crate::core::tree::Tree;
use crate::core::txn::Change;

/// The data of one ZooKeeper server.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) tree: Tree,
    /// The current epoch, and the last transaction. As in ZooKeeper's election, the server with the highest pair
    /// has every committed write.
    pub(super) epoch: i64,
    pub(super) zxid: i64,
}

/// `None` for a server that has never had data.
pub(super) fn recover(files: &Files, checks: Checks) -> Result<Option<Recovered>, ImportError> {
    files.check_layout()?;
    let (current, accepted) = (files.epoch(CURRENT_EPOCH)?, files.epoch(ACCEPTED_EPOCH)?);
    if files.logs.is_empty() {
        if files.snapshots.iter().all(|file| file.zxid == 0 && current == Some(0)) && current <= Some(0) {
            return Ok(None);
        }
        if checks.requires_log {
            return Err(Problem::NoLog.at(&files.log_folder));
        }
    }
    let (base, Snapshot { image, newest_zxid, digest }) = newest_complete(files)?;
    let digest = digest.filter(|digest| digest.zxid == base.zxid).map(|digest| (digest, &*base.path));
    let mut replay = Replay { image, last: base.zxid, last_path: &base.path, digest };
    let first = files.logs.iter().rposition(|log| log.zxid - 1 <= base.zxid).unwrap_or(0);
    for log in &files.logs[first..] {
        replay.read_log(log).map_err(in_file(&log.path))?;
    }
    let Replay { image, last, last_path, digest } = replay;
    // Even an unfinished snapshot proves that the transaction in its name existed.
    let named = files.snapshots.iter().filter(|file| counter(file.zxid) != 0).map(|file| (file.zxid, file));
    if let Some((needed, file)) = named.chain([(newest_zxid, base)]).find(|(needed, _)| *needed > last) {
        return Err(Problem::AheadOfLog { needed, last }.at(&file.path));
    }
    if let Some((digest, path)) = digest.filter(|_| checks.compares_digest) {
        digest.check(&image).map_err(in_file(path))?;
        tracing::info!("the znodes match ZooKeeper's digest");
    }
    let epoch = current.unwrap_or(0).max(last >> 32);
    if epoch > MAX_EPOCH {
        return Err(Problem::damaged("its zxids are too high").at(last_path));
    }
    // Other servers may have logged more of the last epoch, so its remaining zxids stay unused.
    let last_zxid = if epoch == 0 { last } else { (epoch.max(accepted.unwrap_or(0)) + 1) << 32 };
    let tree = image.into_tree(last_zxid).map_err(in_file(&base.path))?;
    // A snapshot that is named after the start of an epoch is no newer than the transactions in it.
    Ok(Some(Recovered { tree, epoch, zxid: if counter(last) == 0 { newest_zxid } else { last } }))
}

/// ZooKeeper writes most snapshots in place, so a kill can leave the newest ones unfinished.
fn newest_complete(files: &Files) -> Result<(&DataFile, Snapshot), ImportError> {
    for file in files.snapshots.iter().rev() {
        tracing::info!(path = %file.path.display(), "reading ZooKeeper's snapshot");
        match snapshot::read(files::open(&file.path).map_err(in_file(&file.path))?, file.compression()) {
            Err(Problem::Truncated) if *file != files.snapshots[0] => {
                tracing::warn!(path = %file.path.display(), "the snapshot is unfinished; replaying more of the log");
            }
            read => return Ok((file, read.map_err(in_file(&file.path))?)),
        }
    }
    Err(Problem::NoSnapshot.at(&files.snapshot_folder))
}

/// The position of a transaction within its epoch. The first has 1.
const fn counter(zxid: i64) -> i64 {
    zxid & 0xffff_ffff
}

struct Replay<'a> {
    image: Image,
    /// The last transaction that was applied, and its file.
    last: i64,
    last_path: &'a Path,
    /// The digest that the znodes must have if no further change follows, and its file.
    digest: Option<(Digest, &'a Path)>,
}

impl<'a> Replay<'a> {
    fn read_log(&mut self, log: &'a DataFile) -> Result<(), Problem> {
        let path = log.path.display();
        tracing::info!(%path, "reading ZooKeeper's log");
        self.check_gap(log.zxid)?;
        let mut reader = LogReader::new(files::open(&log.path)?)?;
        loop {
            match reader.record()? {
                Record::Txn(bytes) => {
                    self.apply(&bytes, &log.path)?;
                    continue;
                }
                Record::Padding => {}
                Record::Torn => tracing::info!(%path, "ignored a torn write at the end of the log"),
                Record::Cut => {
                    tracing::warn!(%path, "the log has no padding: if it is a copy, check its size")
                }
            }
            return Ok(());
        }
    }

    fn apply(&mut self, bytes: &[u8], path: &'a Path) -> Result<(), Problem> {
        let (txn, digest) = txn::decode(bytes)?;
        // The snapshot has it, or a follower has logged it twice.
        if txn.zxid <= self.last {
            return Ok(());
        }
        self.check_gap(txn.zxid)?;
        self.image.replay(&txn);
        (self.last, self.last_path) = (txn.zxid, path);
        if digest.is_some() || !matches!(txn.change, Change::Check | Change::CreateSession { .. }) {
            self.digest = digest.map(|digest| (digest, path));
        }
        Ok(())
    }

    const fn check_gap(&self, next: i64) -> Result<(), Problem> {
        let last = self.last;
        if next - 1 <= last || counter(next) == 1 { Ok(()) } else { Err(Problem::Gap { last, next }) }
    }
}
