//! Runs the user's command for as long as the lock is safe.
//!
//! The command is stopped before the lease can expire, so that it is gone when the next holder starts.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::time::Duration;

use quorumkv_client::{LockError, Session};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::signals::Signals;
use crate::commands::child::{UserCommand, exit_status};
use crate::exit::Failure;

/// The maximum time between SIGTERM and SIGKILL. It is also at most a fifth of the TTL.
const MAX_GRACE: Duration = Duration::from_secs(5);

/// How the command ended.
pub(super) enum End {
    Exited(u8),
    /// The lock was lost, or was about to be.
    Stopped {
        cause: String,
    },
}

pub(super) async fn run(
    command: &UserCommand,
    variables: impl IntoIterator<Item = (&'static str, OsString)>,
    session: &Session,
    lost: impl Future<Output = LockError>,
    signals: &mut Signals,
) -> Result<End, Failure> {
    // In a group of its own, signals reach the command's children too. But such a group cannot read the terminal.
    let has_group = !io::stdin().is_terminal();
    if has_group {
        // Job control would suspend only kvctl and its renewals, and the command would outlive the lock.
        Signals::discard_job_control()?;
    }
    let mut child = command.spawn(|command| {
        command.envs(variables);
        if has_group {
            command.process_group(0);
        }
    })?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).expect("it was not awaited yet");
    // This fails only if the processes have exited.
    let send = |signal| {
        let _ = if has_group { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
    };
    let grace = MAX_GRACE.min(session.ttl() / 5);
    tokio::pin!(lost);
    let cause = loop {
        tokio::select! {
            biased;
            error = &mut lost => break error.to_string(),
            waited = child.wait() => return exit_status(waited).map(End::Exited),
            () = expires_within(session, grace) => break "its lease could not be renewed in time".to_owned(),
            signal = signals.next() => {
                // A terminal sends its own signals to the whole foreground group.
                if has_group || ![Signal::INT, Signal::QUIT].contains(&signal) {
                    send(signal);
                }
            }
        }
    };
    send(Signal::TERM);
    let now = Instant::now();
    let deadline = session.valid_until().map_or(now, |expiry| Instant::from_std(expiry).min(now + grace));
    let has_exited = timeout_at(deadline, child.wait()).await.is_ok();
    if has_group || !has_exited {
        send(Signal::KILL);
    }
    exit_status(child.wait().await)?;
    Ok(End::Stopped { cause })
}

/// Waits until the lease is guaranteed for less than `margin`.
async fn expires_within(session: &Session, margin: Duration) {
    while let Ok(expiry) = session.valid_until().map(Instant::from_std)
        && Instant::now() + margin < expiry
    {
        sleep_until(expiry - margin).await;
    }
}
