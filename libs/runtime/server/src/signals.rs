//! The signals that servers get from people and init systems.

use std::sync::{Mutex, PoisonError};
use std::{io, thread};

use quorumkv_secure::Security;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// What SIGHUP reloads. A signal is addressed to the whole process.
static RELOADED: Mutex<Vec<Security>> = Mutex::new(Vec::new());

/// Has SIGHUP reload these files too.
pub fn reload_on_hangup(security: &Security) {
    if security.settings().has_files() {
        RELOADED.lock().unwrap_or_else(PoisonError::into_inner).push(security.clone());
    }
}

fn on_hangup() {
    let reloaded = RELOADED.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if reloaded.is_empty() {
        return tracing::warn!(
            "ignoring SIGHUP: settings are read only at the start, so restart to change them"
        );
    }
    tracing::info!("got SIGHUP; checking certificates, users and secrets for changes");
    // Without a thread, the periodic reload does the same within seconds.
    let _ = thread::Builder::new().spawn(move || reloaded.iter().for_each(Security::reload));
}

/// SIGTERM and SIGINT, which stop a server. They are caught from the moment at which this is made.
///
/// SIGHUP reloads certificates, users and secrets, and reopens the audit log. Other settings need a restart.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl StopSignals {
    /// Catches the signals from now on.
    ///
    /// # Errors
    /// The system refuses a signal handler.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// The name of the next signal that stops the server.
    pub async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                biased;
                _ = self.hangup.recv() => on_hangup(),
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
            }
        }
    }

    /// Whether a signal has come already.
    pub async fn have_come(&mut self) -> bool {
        tokio::select! { biased; _ = self.next() => true, () = std::future::ready(()) => false }
    }
}
