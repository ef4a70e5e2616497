//! The signals that would terminate or suspend kvctl before it has released its lock.

use std::future::poll_fn;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::exit::Failure;

const HANDLED: [Signal; 6] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

const JOB_CONTROL: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// The handlers of some signals.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Installs the handlers. A signal that is ignored, as under `nohup`, stays so for kvctl and its command.
    pub(super) fn listen() -> Result<Self, Failure> {
        Self::install(&HANDLED)
    }

    /// Discards the signals that would suspend kvctl, until it exits. Unlike `SIG_IGN`, a handler is not inherited
    /// by the command.
    pub(super) fn discard_job_control() -> Result<(), Failure> {
        // Tokio never uninstalls a handler.
        Self::install(&JOB_CONTROL).map(drop)
    }

    fn install(signals: &[Signal]) -> Result<Self, Failure> {
        let ignored = ignored_mask().unwrap_or(0);
        let handled = signals.iter().copied().filter(|signal| ignored >> (signal.as_raw() - 1) & 1 == 0);
        let handlers =
            handled.map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        handlers.collect::<Result<_, _>>().map(Self).map_err(|error| Failure::io("handle signals", &error))
    }

    /// Waits for a signal. Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut handlers = self.0.iter_mut();
            let received = handlers
                .find_map(|(signal, handler)| handler.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// The ignored signals of this process, on Linux: bit 0 is signal 1.
fn ignored_mask() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    u64::from_str_radix(status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?.trim(), 16).ok()
}
