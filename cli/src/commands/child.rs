//! The user's command, which `watch`, `lock` and `elect` run directly, never through a shell.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use tokio::process::{Child, Command};

use crate::exit::Failure;

/// A program and its arguments.
#[derive(Debug)]
pub(crate) struct UserCommand {
    program: OsString,
    arguments: Vec<OsString>,
}

impl UserCommand {
    /// The command with these words, if there are any.
    pub(crate) fn new(words: Vec<OsString>) -> Option<Self> {
        let mut words = words.into_iter();
        Some(Self { program: words.next()?, arguments: words.collect() })
    }

    /// Starts it, after `configure` has set its environment and its streams.
    pub(crate) fn spawn(&self, configure: impl FnOnce(&mut Command)) -> Result<Child, Failure> {
        let mut command = Command::new(&self.program);
        configure(command.args(&self.arguments).kill_on_drop(true));
        command.spawn().map_err(|error| {
            let failure = Failure::io(&format!("run {}", self.program.display()), &error);
            if error.kind() == io::ErrorKind::NotFound && self.program.as_encoded_bytes().contains(&b' ') {
                return failure
                    .advise("no shell splits the command: pass its words separately, or use sh -c '…'");
            }
            failure
        })
    }
}

/// The status of a command that has exited, as a shell reports it.
pub(crate) fn exit_status(waited: io::Result<ExitStatus>) -> Result<u8, Failure> {
    let status = waited.map_err(|error| Failure::io("wait for the command", &error))?;
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
