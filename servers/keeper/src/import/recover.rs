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
    let Replay { image, base, newest_zxid, last, last_path, digest, .. } = match Replay::run(
        files,
        &files.snapshots,
        checks,
    ) {
        Err(ImportError::File { path, problem: Problem::AheadOfLog { .. } })
            if checks.has_other_voters && has_log_of_newest_snapshot(files) =>
        {
            // A server applies what a quorum has logged, even before its own log has it.
            tracing::warn!(path = %path.display(), "the snapshot is ahead of the log; using the previous one");
            Replay::run(files, &files.snapshots[..files.snapshots.len() - 1], checks)?
        }
        replayed => replayed?,
    };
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

/// ZooKeeper begins a log with each snapshot, at about the same zxid. If the newest log belongs to the snapshot
/// before, then the log does not merely lag, but one is missing.
fn has_log_of_newest_snapshot(files: &Files) -> bool {
    let ([.., previous, newest], Some(log)) = (&files.snapshots[..], files.logs.last()) else { return false };
    log.zxid > previous.zxid.max(newest.zxid - counter(newest.zxid)).midpoint(newest.zxid)
}

/// ZooKeeper writes most snapshots in place, so a kill can leave the newest ones unfinished.
fn newest_complete(snapshots: &[DataFile]) -> Result<Option<(&DataFile, Snapshot)>, ImportError> {
    for file in snapshots.iter().rev() {
        tracing::info!(path = %file.path.display(), "reading ZooKeeper's snapshot");
        match snapshot::read(files::open(&file.path).map_err(in_file(&file.path))?, file.compression()) {
            Err(Problem::Truncated) if *file != snapshots[0] => {
                tracing::warn!(path = %file.path.display(), "the snapshot is unfinished; replaying more of the log");
            }
            read => return Ok(Some((file, read.map_err(in_file(&file.path))?))),
        }
    }
    Ok(None)
}

/// The position of a transaction within its epoch. The first has 1.
const fn counter(zxid: i64) -> i64 {
    zxid & 0xffff_ffff
}

struct Replay<'a> {
    image: Image,
    checks: Checks,
    /// The snapshot, and the newest transaction that shows in it.
    base: &'a DataFile,
    newest_zxid: i64,
    /// The last transaction of each epoch that was passed.
    epoch_ends: Vec<i64>,
    /// The last transaction that was applied, and its file.
    last: i64,
    last_path: &'a Path,
    /// The digest that the znodes must have if no further change follows, and its file.
    digest: Option<(Digest, &'a Path)>,
}

impl<'a> Replay<'a> {
    /// Replays the logs over one of these snapshots.
    fn run(files: &'a Files, snapshots: &'a [DataFile], checks: Checks) -> Result<Self, ImportError> {
        let (base, Snapshot { image, newest_zxid, digest }) =
            newest_complete(snapshots)?.ok_or_else(|| Problem::NoSnapshot.at(&files.snapshot_folder))?;
        let (last, last_path) = (base.zxid, &*base.path);
        let digest = digest.filter(|digest| digest.zxid == last).map(|digest| (digest, last_path));
        let mut replay =
            Self { image, checks, base, newest_zxid, epoch_ends: Vec::new(), last, last_path, digest };
        let first = files.logs.iter().rposition(|log| log.zxid - 1 <= last).unwrap_or(0);
        for log in &files.logs[first..] {
            replay.read_log(log).map_err(in_file(&log.path))?;
        }
        replay.check_reached(newest_zxid).map_err(in_file(&base.path))?;
        // Even an unfinished snapshot proves that the transaction in its name existed.
        for file in snapshots.iter().filter(|file| counter(file.zxid) != 0) {
            replay.check_reached(file.zxid).map_err(in_file(&file.path))?;
        }
        Ok(replay)
    }

    fn check_reached(&self, needed: i64) -> Result<(), Problem> {
        let mut ends = self.epoch_ends.iter().copied().chain([self.last]);
        match ends.rfind(|end| end >> 32 <= needed >> 32) {
            Some(last) if last < needed => Err(Problem::AheadOfLog { needed, last }),
            _ => Ok(()),
        }
    }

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
                    tracing::warn!(%path, "the log has no padding: if it is a copy, check its size");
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
        if txn.zxid >> 32 > self.last >> 32 {
            self.epoch_ends.push(self.last);
        }
        // Zxids do not show that the end of an epoch is missing. Without a digest, only a later misfit does.
        let must_fit = txn.zxid >> 32 > self.base.zxid.max(self.newest_zxid) >> 32 && digest.is_none();
        if !self.image.replay(&txn) && must_fit && self.checks.compares_digest {
            return Err(Problem::Misfit(txn.zxid));
        }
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
