//! Unchanged real clients, with the same script for Apache ZooKeeper and for keeperd.

mod c;
mod command_line;
mod kazoo;
mod rust;
mod secure;

use std::process::Command;

use anyhow::{Context, Result};

pub(super) use self::kazoo::KAZOO;

/// Runs a command to completion and returns its output, which the error also includes. `needs` names what to
/// install if it is missing.
fn run(command: &mut Command, needs: &str) -> Result<String> {
    quorumkv_tests::command::run(command).context(needs.to_owned())
}
