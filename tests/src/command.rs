//! Runs a program to completion.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Runs a command to completion and returns its stdout. The error includes all of its output.
pub fn run(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output();
    let output =
        output.with_context(|| format!("cannot run {command:?}: `scripts/test` installs what tests need"))?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}\n{stdout}\n{stderr}", output.status);
    Ok(stdout.into_owned())
}
