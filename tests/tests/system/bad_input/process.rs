//! A `kvd` that must not start, and the memory of a running one.

use std::process::{Command, Output, Stdio};

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{Cluster, kvd_binary};
use quorumkv_tests::probe::resident_bytes;

/// The seconds after which `timeout` kills `kvd`, and its exit status in that case.
const LIMIT: &str = "60";
const KILLED: i32 = 137;

/// Runs `kvd` with these arguments, as `--flag=value`, until it exits.
pub(crate) fn run_kvd(arguments: &[String]) -> Result<Output> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", LIMIT]).arg(kvd_binary()?);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("KVD_")) {
        command.env_remove(name);
    }
    let output = command.args(arguments).stdin(Stdio::null()).output()?;
    let killed = output.status.code() == Some(KILLED) || output.status.code().is_none();
    ensure!(!killed, "kvd still ran after {LIMIT} s: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output)
}

/// Checks that `kvd` exited with `code`, and that its last line on stderr contains all these words.
pub(crate) fn expect_failure(output: &Output, code: i32, words: &[&str]) -> Result<()> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(code), "exited with {}, not {code}: {stderr}", output.status);
    ensure!(output.stdout.is_empty(), "errors belong on stderr: {}", String::from_utf8_lossy(&output.stdout));
    let reasons: Vec<&str> = stderr.lines().filter(|line| line.starts_with("kvd: ")).collect();
    ensure!(reasons.len() == 1, "expected one line with the reason: {stderr}");
    for word in words {
        ensure!(reasons[0].contains(word), "{word:?} is not in the reason: {}", reasons[0]);
    }
    Ok(())
}

/// The memory that node `i` takes, in MiB: its resident set.
pub(crate) fn resident_mib(cluster: &Cluster, i: usize) -> Result<u64> {
    Ok(resident_bytes(cluster.pid(i)?)? >> 20)
}
