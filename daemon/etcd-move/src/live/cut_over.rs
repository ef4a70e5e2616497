//! Ends a move when nothing writes to etcd any more.
//!
//! Leases keep expiring after the writers have stopped. That is applied like any change, but is not a write.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use kvd_recover::EtcdFlags;
use kvd_recover::progress::Progress;
use kvd_state::{State, Values};
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::{LeaseId, Version};
use tokio::time::{sleep, timeout};

use super::accounts::Accounts;
use super::checksum::{self, Checksum, Verified};
use super::mirror::Mirror;
use super::operator::Operator;
use super::{EtcdError, item, note};
use crate::error::MoveError;

/// The pause between two reads of etcd's revision.
const POLL: Duration = Duration::from_millis(50);

/// The default for `--quiet-period`.
const QUIET: Duration = Duration::from_secs(3);

/// The quiet period while an API server of Kubernetes is registered. An idle one writes every 10 seconds.
const QUIET_WITH_KUBERNETES: Duration = Duration::from_secs(12);

/// The prefix under which API servers register while they run.
const API_SERVERS: &[u8] = b"/registry/masterleases/";

/// The verification begins after this much of the quiet period, because each write makes it void.
const LULL: Duration = Duration::from_millis(500);

/// The quiet periods after which a move without `--follow` gives up.
const PATIENCE: u32 = 5;

/// The pause between two warnings about writers.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// The content of a finished copy.
pub(super) struct Copied {
    /// etcd's revision at the end.
    pub(super) revision: Version,
    pub(super) keys: u64,
    pub(super) leases: Vec<Lease>,
    /// The revision of the checksum. Only leases have ended since.
    pub(super) verified: Version,
    pub(super) checksum: Checksum,
    /// For how long nothing was seen to write.
    pub(super) quiet: Duration,
}

/// Keeps up with etcd until the operator says to finish.
pub(super) async fn follow(mirror: &mut Mirror<'_>, mut operator: Operator) -> Result<(), MoveError> {
    mirror.catch_up().await?;
    note(format_args!("following etcd: {}", Operator::instruction()));
    let (mut progress, mut reported) =
        (Progress::anywhere().at_most_every(WARNING_INTERVAL), mirror.revision());
    while timeout(POLL, operator.says_finish()).await.is_err() {
        mirror.catch_up().await?;
        if reported < mirror.revision() && progress.is_due() {
            reported = mirror.revision();
            progress.report(format_args!("caught up with revision {reported}: {}", mirror.last_write.what));
        }
    }
    Ok(())
}

/// Waits until nothing has written for the quiet period, and the copy is verified.
pub(super) async fn finish(
    mirror: &mut Mirror<'_>,
    flags: &EtcdFlags,
) -> Result<(Copied, Accounts), MoveError> {
    mirror.catch_up().await?;
    let quiet = flags.quiet_period.map_or_else(|| default_quiet_period(mirror.state), Ok)?;
    let (began, mut warned) = (Instant::now(), None::<Instant>);
    loop {
        if let Some(copied) = attempt(mirror, quiet).await? {
            return Ok(copied);
        }
        let (revision, last) = (mirror.revision(), mirror.last_write.what.clone());
        if !flags.follow && began.elapsed() > quiet.max(LULL).saturating_mul(PATIENCE) {
            return Err(EtcdError::StillWritten { waited: began.elapsed(), revision, last }.into());
        }
        if warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            note(format_args!(
                "etcd is still being written to, at revision {revision} ({last}): stop all writers"
            ));
        }
    }
}

fn default_quiet_period(state: &State) -> Result<Duration, MoveError> {
    let servers = state.reader().page((API_SERVERS, None), Values::Omit, 1, 0).map_err(MoveError::make)?;
    Ok(if servers.items.is_empty() { QUIET } else { QUIET_WITH_KUBERNETES })
}

/// `None` if a client writes meanwhile.
async fn attempt(mirror: &mut Mirror<'_>, quiet: Duration) -> Result<Option<(Copied, Accounts)>, MoveError> {
    if !stays_quiet(mirror, quiet.min(LULL)).await? {
        return Ok(None);
    }
    let (verified, written, expired) = (mirror.revision(), mirror.last_write.revision, mirror.expired_keys);
    let Some(Verified { checksum, leases: in_use }) = checksum::verify(mirror).await? else {
        return mirror.catch_up().await.map(|()| None);
    };
    if let Some(rest) = quiet.checked_sub(mirror.last_write.seen.elapsed()).filter(|rest| *rest > LULL) {
        note(format_args!("waiting {rest:.1?} more to see that nothing writes to etcd (--quiet-period)"));
    }
    if !stays_quiet(mirror, quiet).await? {
        return Ok(None);
    }
    let leases = mirror.source.leases().await?;
    // Changes of users make no revision, so they cannot be followed.
    let accounts = Accounts::read(&mut mirror.source).await?;
    // The copy ends with the last read of the revision, so the slow steps come before it.
    mirror.state.persist().map_err(MoveError::make)?;
    mirror.catch_up().await?;
    if mirror.last_write.revision != written {
        return Ok(None);
    }
    let (revision, keys) = (mirror.revision(), checksum.keys() - (mirror.expired_keys - expired));
    if revision != verified
        && let Some(expected) = mirror.source.count(revision).await?.filter(|&expected| expected != keys)
    {
        let [found, expected] = [keys, expected].map(|count| format!("{count} keys"));
        return Err(EtcdError::Mismatch { revision, found, expected }.into());
    }
    check_leases(mirror.state, in_use, &leases)?;
    let quiet = mirror.last_write.seen.elapsed();
    Ok(Some((Copied { revision, keys, leases, verified, checksum, quiet }, accounts)))
}

/// Catches up at least once, until the last write is `period` old. Returns false at a new write.
async fn stays_quiet(mirror: &mut Mirror<'_>, period: Duration) -> Result<bool, MoveError> {
    let written = mirror.last_write.revision;
    loop {
        let is_over = mirror.last_write.seen.elapsed() >= period;
        mirror.catch_up().await?;
        if is_over || mirror.last_write.revision != written {
            return Ok(mirror.last_write.revision == written);
        }
        sleep(POLL).await;
    }
}

/// Checks that the lease of each key exists.
fn check_leases(state: &State, mut in_use: BTreeSet<LeaseId>, leases: &[Lease]) -> Result<(), MoveError> {
    for lease in leases {
        in_use.remove(&lease.id);
    }
    for lease in in_use {
        if let Some(key) = first_key(state, lease)? {
            return Err(EtcdError::Orphan { key, lease }.into());
        }
    }
    Ok(())
}

/// The name of a key that has the lease.
fn first_key(state: &State, lease: LeaseId) -> Result<Option<String>, MoveError> {
    let mut first = None;
    let mut visit = |key: bytes::Bytes| {
        first = Some(item::name(&key));
        ControlFlow::Break(())
    };
    state.reader().attached(lease, None, &mut visit).map_err(MoveError::make)?;
    Ok(first)
}
