//! The validated command line. Later code does not read the flags again.

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_args::ManualCommand;
use quorumkv_client::{Endpoint, Transaction, Version};

use crate::args::{Arguments, Command};
use crate::commands::access::{RoleTask, UserTask};
use crate::commands::backup::{BackupArguments, RestoreArguments};
use crate::commands::bench::api::ApiArguments;
use crate::commands::bench::arguments::{BenchArguments, BenchCommand, ElectionArguments};
use crate::commands::bench::etcd::EtcdArguments;
use crate::commands::certs::CertsCommand;
use crate::commands::count::CountArguments;
use crate::commands::delete::Selection;
use crate::commands::export::Export;
use crate::commands::get::Get;
use crate::commands::history::HistoryTask;
use crate::commands::import::Import;
use crate::commands::keys::KeyCommand;
use crate::commands::lease::{AttachArguments, LeaseCommand};
use crate::commands::lock::LockTask;
use crate::commands::member::arguments::MemberTask;
use crate::commands::recover::Recovery;
use crate::commands::scan::ScanArguments;
use crate::commands::value_source::Source;
use crate::commands::verify::VerifyArguments;
use crate::commands::watch::Watch;
use crate::credentials::Credentials;
use crate::exit::Failure;
use crate::options::{ClientOptions, bytes_of, key_of, usage};
use crate::output::Format;

/// The default deadline of an operation.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default deadline of each step of a long transfer. It should be longer than an election.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// The default deadline of a request to one node, which responds immediately or not at all.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// A validated command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) options: ClientOptions,
    pub(crate) format: Format,
    pub(crate) task: Task,
}

/// The command.
#[derive(Debug)]
pub(crate) enum Task {
    Put { key: Bytes, value: Source, attach: AttachArguments },
    Get(Get),
    Delete { key: Bytes },
    DeleteAll { selection: Selection, dry_run: bool, atomic: bool },
    CompareAndSet { key: Bytes, expected: Version, value: Source },
    Scan(ScanArguments),
    Count(CountArguments),
    Keys(KeyCommand),
    Txn(Transaction),
    Watch(Watch),
    History(HistoryTask),
    Lease(LeaseCommand),
    Lock(LockTask),
    Status,
    Leader,
    KillLeader { at_once: bool },
    Kill { node: String, at_once: bool },
    Drain { node: String, undo: bool },
    Member(MemberTask),
    User(UserTask),
    Role(RoleTask),
    Whoami,
    Certs(CertsCommand),
    Recover(Recovery),
    Import(Import),
    Export(Export),
    Backup(BackupArguments),
    Restore(RestoreArguments),
    Bench(BenchArguments),
    BenchElection(ElectionArguments),
    BenchApi(ApiArguments),
    BenchEtcd(EtcdArguments),
    Verify(VerifyArguments),
    Manual(ManualCommand),
}

impl Task {
    /// Whether the command contacts no node.
    const fn is_offline(&self) -> bool {
        matches!(
            self,
            Self::Certs(_)
                | Self::Recover(_)
                | Self::Manual(_)
                | Self::Backup(BackupArguments { check: true, .. })
        )
    }
}

impl TryFrom<Arguments> for Invocation {
    type Error = Failure;

    fn try_from(arguments: Arguments) -> Result<Self, Failure> {
        let endpoints = endpoints(&arguments.endpoints)?;
        let timeout = arguments.timeout.unwrap_or_else(|| default_timeout(&arguments.command));
        let format = arguments.format();
        let task = task(arguments.command, timeout, arguments.timeout)?;
        // KVCTL_SECURE may name the folder that `kvctl certs` is about to create.
        let credentials =
            if task.is_offline() { Credentials::default() } else { arguments.credentials.load()? };
        Ok(Self { options: ClientOptions { endpoints, timeout, credentials }, format, task })
    }
}

fn endpoints(texts: &[String]) -> Result<Vec<Endpoint>, Failure> {
    let mut endpoints: Vec<Endpoint> = Vec::new();
    // Other tools use other separators, or a URL scheme.
    let texts = texts.iter().flat_map(|text| text.split([';', ' ']));
    let texts = texts.map(|text| text.trim().trim_start_matches("http://").trim_end_matches('/'));
    for text in texts.filter(|text| !text.is_empty()) {
        let endpoint = text.parse().map_err(|error| usage(format!("{error} (-e, KVCTL_ENDPOINTS)")))?;
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    if endpoints.is_empty() {
        return Err(usage("no endpoint is given (-e, KVCTL_ENDPOINTS)"));
    }
    Ok(endpoints)
}

const fn default_timeout(command: &Command) -> Duration {
    match command {
        Command::Import(_)
        | Command::Export(_)
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::Del { prefix: Some(_), .. }
        | Command::Del { all: true, .. } => TRANSFER_TIMEOUT,
        Command::Status | Command::Leader | Command::KillLeader { .. } | Command::Kill { .. } => NODE_TIMEOUT,
        Command::Put { .. }
        | Command::Get(_)
        | Command::Del { .. }
        | Command::Cas { .. }
        | Command::Scan(_)
        | Command::Count(_)
        | Command::Keys(_)
        | Command::Txn(_)
        | Command::Watch(_)
        | Command::History(_)
        | Command::Lease(_)
        | Command::Lock(_)
        | Command::Elect(_)
        | Command::Member(_)
        | Command::Drain { .. }
        | Command::User(_)
        | Command::Role(_)
        | Command::Whoami
        | Command::Certs(_)
        | Command::Recover(_)
        | Command::Bench { .. }
        | Command::Verify(_)
        | Command::Manual(_) => DEFAULT_TIMEOUT,
    }
}

fn task(command: Command, timeout: Duration, given_timeout: Option<Duration>) -> Result<Task, Failure> {
    Ok(match command {
        Command::Put { key, value, attach } => Task::Put { key: key_of(key)?, value: value.into(), attach },
        Command::Get(arguments) => Task::Get(arguments.check()?),
        Command::Del { keys, prefix, all, atomic, dry_run } => deletion(keys, prefix, all, atomic, dry_run)?,
        Command::Cas { key, expect_version, value } => Task::CompareAndSet {
            key: key_of(key)?,
            expected: Version::new(expect_version),
            value: value.into(),
        },
        Command::Scan(arguments) => Task::Scan(arguments),
        Command::Count(arguments) => Task::Count(arguments),
        Command::Keys(command) => Task::Keys(command),
        Command::Txn(arguments) => Task::Txn(arguments.read()?),
        Command::Watch(arguments) => Task::Watch(arguments.check()?),
        Command::History(arguments) => Task::History(arguments.check()?),
        Command::Lease(command) => Task::Lease(command),
        Command::Lock(arguments) => Task::Lock(arguments.check(given_timeout)?),
        Command::Elect(arguments) => Task::Lock(arguments.check(given_timeout)?),
        Command::Status => Task::Status,
        Command::Leader => Task::Leader,
        Command::KillLeader { at_once } => Task::KillLeader { at_once },
        Command::Kill { node, at_once } => Task::Kill { node, at_once },
        Command::Drain { node, undo } => Task::Drain { node, undo },
        Command::Member(command) => Task::Member(command.check(timeout)?),
        Command::User(command) => Task::User(command.check()?),
        Command::Role(command) => Task::Role(command.check()?),
        Command::Whoami => Task::Whoami,
        Command::Certs(command) => Task::Certs(command),
        Command::Recover(arguments) => Task::Recover(arguments.check()?),
        Command::Import(arguments) => Task::Import(arguments.check()?),
        Command::Export(arguments) => Task::Export(arguments.into()),
        Command::Backup(arguments) => Task::Backup(arguments),
        Command::Restore(arguments) => Task::Restore(arguments),
        Command::Bench { command: Some(BenchCommand::Election(arguments)), .. } => {
            Task::BenchElection(arguments)
        }
        Command::Bench { command: Some(BenchCommand::Api(arguments)), .. } => Task::BenchApi(arguments),
        Command::Bench { command: Some(BenchCommand::Etcd(arguments)), .. } => Task::BenchEtcd(arguments),
        Command::Bench { command: None, load } => Task::Bench(load.check()?),
        Command::Verify(arguments) => Task::Verify(arguments.check()?),
        Command::Manual(command) => Task::Manual(command),
    })
}

/// A single key is deleted directly, with its version in the response.
fn deletion(
    keys: Vec<OsString>,
    prefix: Option<Vec<OsString>>,
    all: bool,
    atomic: bool,
    dry_run: bool,
) -> Result<Task, Failure> {
    let selection = match prefix {
        _ if all => Selection::Prefix(Bytes::new()),
        Some(values) => {
            let [prefix] = <[OsString; 1]>::try_from([values, keys].concat())
                .map_err(|_| usage("--prefix takes one prefix, and no further keys"))?;
            if prefix.is_empty() {
                return Err(usage("an empty prefix matches all keys: to delete them all, use --all"));
            }
            Selection::Prefix(bytes_of(prefix))
        }
        None => Selection::Keys(keys.into_iter().map(key_of).collect::<Result<_, _>>()?),
    };
    Ok(match selection {
        Selection::Keys(mut keys) if keys.len() == 1 && !dry_run && !atomic => {
            Task::Delete { key: keys.remove(0) }
        }
        selection => Task::DeleteAll { selection, dry_run, atomic },
    })
}

#[cfg(test)]
mod tests;
