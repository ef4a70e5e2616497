//! Holds a lock or a leadership, and observes elections (docs/kvd/leases.md).
//!
//! | Module | What it does |
//! |---|---|
//! | `holder` | acquires, holds and releases |
//! | `supervisor` | runs the user's command for as long as the lock is safe |
//! | `signals` | the signals that end the wait, or are forwarded |

mod holder;
mod signals;
mod supervisor;

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, value_parser};
use quorumkv_client::{Client, Election, Leader};
use serde_json::json;

use crate::commands::child::UserCommand;
use crate::commands::items::MAX_SHOWN_BYTES;
use crate::exit::Failure;
use crate::options::{bytes_of, key_of, parse_ttl};
use crate::output::{Format, Output, bytes_member, reader_gone, shortened};

pub(crate) const LOCK_EXAMPLES: &str = "\
Examples:
  kvctl lock locks/backup -- ./backup.sh
  kvctl lock locks/backup --timeout 1min -- sh -c 'upload --token $KVCTL_FENCING_VERSION'

A lock protects nothing without its fencing version: see docs/kvd/leases.md.
Waits forever unless --timeout is given. Exits with the status of the command. Without a command, prints
the lock's key and fencing version, and holds the lock until interrupted.";

pub(crate) const ELECT_EXAMPLES: &str = "\
Examples:
  kvctl elect scheduler 10.0.0.7:80 -- ./scheduler
  kvctl elect scheduler --observe

A candidate waits and holds the leadership as `kvctl lock` does a lock.";

/// The lock to acquire.
#[derive(Args, Debug)]
pub(crate) struct LockArguments {
    /// The name of the lock, which is the prefix of its keys
    name: OsString,
    /// Exit with status 4 instead of waiting, if the lock is held
    #[arg(long = "try")]
    is_try: bool,
    #[command(flatten)]
    hold: HoldArguments,
}

/// The election to take part in.
#[derive(Args, Debug)]
pub(crate) struct ElectArguments {
    /// The name of the election, which is the prefix of its keys
    name: OsString,
    /// The value that observers see [default: the host name]
    value: Option<OsString>,
    /// Do not campaign: print the leader's value, and each change of it
    #[arg(long, alias = "listen", short_alias = 'l', conflicts_with_all = ["value", "ttl", "command"])]
    observe: bool,
    /// With --observe, exit after this many lines
    #[arg(long, value_name = "N", requires = "observe", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    hold: HoldArguments,
}

#[derive(Args, Debug)]
struct HoldArguments {
    /// How long it stays held after kvctl has died or lost contact
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
    /// A command to run while it is held
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// A validated `lock` or `elect` command.
#[derive(Debug)]
pub(crate) enum LockTask {
    Hold(Hold),
    Observe { name: Bytes, count: u64 },
}

/// What to acquire, and what to do with it.
#[derive(Debug)]
pub(crate) struct Hold {
    name: Bytes,
    mode: Mode,
    ttl: Duration,
    /// The maximum wait.
    timeout: Option<Duration>,
    command: Option<UserCommand>,
}

#[derive(Debug)]
enum Mode {
    Lock,
    TryLock,
    Campaign { value: Bytes },
}

impl LockArguments {
    pub(crate) fn check(self, timeout: Option<Duration>) -> Result<LockTask, Failure> {
        self.hold.check(self.name, if self.is_try { Mode::TryLock } else { Mode::Lock }, timeout)
    }
}

impl ElectArguments {
    pub(crate) fn check(self, timeout: Option<Duration>) -> Result<LockTask, Failure> {
        if self.observe {
            return Ok(LockTask::Observe { name: key_of(self.name)?, count: self.count.unwrap_or(u64::MAX) });
        }
        let host = || Bytes::copy_from_slice(rustix::system::uname().nodename().to_bytes());
        self.hold.check(self.name, Mode::Campaign { value: self.value.map_or_else(host, bytes_of) }, timeout)
    }
}

impl HoldArguments {
    fn check(self, name: OsString, mode: Mode, timeout: Option<Duration>) -> Result<LockTask, Failure> {
        let (name, command) = (key_of(name)?, UserCommand::new(self.command));
        Ok(LockTask::Hold(Hold { name, mode, ttl: self.ttl, timeout, command }))
    }
}

pub(crate) async fn run(client: &Client, task: LockTask, output: &mut Output) -> Result<(), Failure> {
    let (name, count) = match task {
        LockTask::Hold(hold) => return holder::run(client, &hold, output).await,
        LockTask::Observe { name, count } => (name, count),
    };
    let mut observer = Election::new(client, name).observe();
    for _ in 0..count {
        tokio::select! {
            leader = observer.next() => show_leader(leader?.as_ref(), output)?,
            () = reader_gone() => return Err(Failure::BrokenPipe),
        }
        output.flush()?;
    }
    Ok(())
}

fn show_leader(leader: Option<&Leader>, output: &mut Output) -> Result<(), Failure> {
    match (output.format, leader) {
        (Format::Table, None) => output.line("no leader"),
        (Format::Raw, None) => output.line(""),
        (Format::Json, None) => output.json(&json!({ "leader": null })),
        (Format::Table, Some(Leader { value, fencing_version, .. })) => output.line(&format!(
            "{} leads, with fencing version {fencing_version}",
            shortened(value, MAX_SHOWN_BYTES)
        )),
        (Format::Raw, Some(leader)) => output.bytes(&[&leader.value, &b"\n"[..]].concat()),
        (Format::Json, Some(leader)) => {
            let members = [bytes_member("key", &leader.key), bytes_member("value", &leader.value)];
            let mut object: serde_json::Value = members.into_iter().collect();
            object["fencing_version"] = leader.fencing_version.to_string().into();
            output.json(&json!({ "leader": object }))
        }
    }
}
