//! Injects sync latency.

use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::command::KillOnDrop;

/// Delays every sync of a process until dropped.
#[derive(Debug)]
pub struct SlowDisk {
    _strace: KillOnDrop,
}

impl SlowDisk {
    /// Has each sync of the process take this much longer.
    ///
    /// # Errors
    /// If `strace` is not installed.
    pub fn of(process: u32, delay: Duration) -> io::Result<Self> {
        let inject = format!("inject=fdatasync:delay_enter={}", delay.as_micros());
        let mut strace = Command::new("strace");
        strace.args(["-f", "-q", "-e", "trace=fdatasync", "-e", &inject, "-o", "/dev/null"]);
        let started = strace.args(["-p", &process.to_string()]).stdin(Stdio::null()).spawn();
        let missing = |error| io::Error::other(format!("strace must be installed: {error}"));
        started.map(|strace| Self { _strace: KillOnDrop(strace) }).map_err(missing)
    }
}
