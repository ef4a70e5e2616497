//! The command-line syntax. [`Invocation`](crate::invocation::Invocation) is the validated form.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use quorumkv_args::{ManualCommand, paths};

use crate::commands::access::{self, RoleCommand, UserCommand};
use crate::commands::backup::{self, BackupArguments, RestoreArguments};
use crate::commands::bench::arguments::{BenchArguments, BenchCommand};
use crate::commands::certs::{self, CertsCommand};
use crate::commands::count::CountArguments;
use crate::commands::export::ExportArguments;
use crate::commands::get::GetArguments;
use crate::commands::history::{self, HistoryArguments};
use crate::commands::import::ImportArguments;
use crate::commands::keys::KeyCommand;
use crate::commands::lease::{self, AttachArguments, LeaseCommand};
use crate::commands::lock::{self, ElectArguments, LockArguments};
use crate::commands::member::arguments::MemberCommand;
use crate::commands::recover::RecoverArguments;
use crate::commands::scan::ScanArguments;
use crate::commands::txn::{self, TxnArguments};
use crate::commands::value_source::ValueArguments;
use crate::commands::verify::{self, VerifyArguments};
use crate::commands::watch::{self, WatchArguments};
use crate::credentials::CredentialArguments;
use crate::options::parse_timeout;
use crate::output::Format;
use crate::warnings::warn;

/// The default endpoints: the local cluster of the quick start.
const ENDPOINTS: &str = "127.0.0.1:5000,127.0.0.1:5001,127.0.0.1:5002";

/// The heading of the common options in the help.
const GLOBAL: &str = "Options of all commands";

const EXIT_CODES: &str = "\
Exit codes:
  0 ok             4 precondition failed        8 not permitted
  1 other          5 unreachable                9 over a limit
  2 usage          6 no quorum, not applied    10 unhealthy
  3 not found      7 outcome unknown             (verify: violation)";

/// Command-line client for quorumkv, a replicated key-value store
#[derive(Parser, Debug)]
#[command(name = "kvctl", version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("COMMIT"), ")"), after_help = EXIT_CODES, arg_required_else_help = true)]
#[command(mut_subcommands = |command| ManualCommand::with_example("kvctl", command))]
pub(crate) struct Arguments {
    /// Comma-separated node endpoints; a subset of the cluster is enough
    #[arg(
        short,
        long,
        global = true,
        env = "KVCTL_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        default_value = ENDPOINTS,
        help_heading = GLOBAL
    )]
    pub(crate) endpoints: Vec<String>,

    /// Timeout for an operation, including retries, such as 500ms, 10s or 2min [default: 10s; 1min for each
    /// step of import, export, backup and restore; 3s for status, leader and kill]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_timeout, help_heading = GLOBAL)]
    pub(crate) timeout: Option<Duration>,

    /// Output format: table, json or raw [default: table on a terminal, raw otherwise]
    #[arg(
        short,
        long,
        short_alias = 'w',
        alias = "write-out",
        global = true,
        value_enum,
        value_name = "FORMAT",
        hide_possible_values = true,
        help_heading = GLOBAL
    )]
    pub(crate) output: Option<Format>,

    /// Short for --output json
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) credentials: CredentialArguments,

    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Arguments {
    /// The chosen format, or the one that suits stdout.
    pub(crate) fn format(&self) -> Format {
        match self.output {
            _ if self.json => Format::Json,
            Some(format) => format,
            None if io::stdout().is_terminal() => Format::Table,
            None => Format::Raw,
        }
    }

    /// Parses the command line and the environment. An empty variable counts as unset, because Compose passes
    /// unset variables that way.
    pub(crate) fn from_process() -> Result<Self, clap::Error> {
        let detach_if_empty = |arg: Arg| {
            let value = arg.get_env().and_then(|name| std::env::var(name).ok());
            if value.is_some_and(|value| value.trim().is_empty()) { arg.env(None) } else { arg }
        };
        let command = paths::expanding(Self::command().mut_args(detach_if_empty), warn);
        Self::from_arg_matches(&command.try_get_matches()?)
    }
}

/// The commands
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Set a key
    #[command(
        alias = "set",
        override_usage = "kvctl put [OPTIONS] <KEY> <VALUE|->\n       kvctl put [OPTIONS] <KEY> --file <FILE>",
        after_help = "Examples:\n  kvctl put greeting hello\n  kvctl put photo --file cat.jpg\n  date | kvctl put now -\n  \
        kvctl put session/42 anna --ttl 10min"
    )]
    Put {
        /// The key
        key: OsString,
        #[command(flatten)]
        value: ValueArguments,
        #[command(flatten)]
        attach: AttachArguments,
    },
    /// Read a key, or several at one version
    #[command(
        after_help = "Examples:\n  kvctl get greeting\n  kvctl get photo >cat.jpg\n  kvctl get greeting --evidence\n  \
        kvctl get account/a account/b --meta\n  kvctl get greeting --at 42"
    )]
    Get(GetArguments),
    /// Delete keys
    #[command(
        aliases = ["rm", "delete"],
        override_usage = "kvctl del [OPTIONS] <KEY>...\n       kvctl del [OPTIONS] --prefix <PREFIX>",
        after_help = "Examples:\n  kvctl del greeting\n  kvctl del --prefix session/ --dry-run\n  kvctl del --prefix session/ --atomic"
    )]
    Del {
        /// The keys
        #[arg(value_name = "KEY", required_unless_present_any = ["prefix", "all"])]
        keys: Vec<OsString>,
        /// Delete all keys with this prefix, which may also come first, as in etcdctl
        #[arg(long, value_name = "PREFIX", num_args = 0..=1, action = clap::ArgAction::Set)]
        prefix: Option<Vec<OsString>>,
        /// Delete all keys
        #[arg(long, conflicts_with_all = ["keys", "prefix"])]
        all: bool,
        /// Delete all or nothing, in one transaction: up to 16384 keys of a prefix, or 1024 named ones
        #[arg(long)]
        atomic: bool,
        /// Only print what would be deleted
        #[arg(long)]
        dry_run: bool,
    },
    /// Set a key if it has the expected version (compare-and-set)
    #[command(
        override_usage = "kvctl cas [OPTIONS] --expect-version <VERSION> <KEY> <VALUE|->\n       \
            kvctl cas [OPTIONS] --expect-version <VERSION> <KEY> --file <FILE>",
        after_help = "Examples:\n  kvctl cas lock --expect-version 0 mine\n  kvctl cas config --expect-version 42 --file new.toml"
    )]
    Cas {
        /// The key
        key: OsString,
        /// Expected version of the key; 0 if it must not exist
        #[arg(long, value_name = "VERSION")]
        expect_version: u64,
        #[command(flatten)]
        value: ValueArguments,
    },
    /// List the keys with a prefix or in a range, in order
    #[command(aliases = ["ls", "list"], after_help = "Examples:\n  kvctl scan user/\n  kvctl scan '' --limit 10 -o json\n  \
        kvctl scan user/ --keys-only -o raw\n  kvctl scan log/ --reverse --limit 10\n  kvctl scan --from a --to n --at 42")]
    Scan(ScanArguments),
    /// Count the keys with a prefix or in a range, without reading their values
    #[command(after_help = "Examples:\n  kvctl count user/\n  kvctl count -o json")]
    Count(CountArguments),
    #[command(flatten)]
    Keys(KeyCommand),
    /// Test, read and change several keys atomically
    #[command(after_help = txn::EXAMPLES)]
    Txn(TxnArguments),
    /// Print the changes of keys as they happen, or run a command for each
    #[command(after_help = watch::EXAMPLES)]
    Watch(WatchArguments),
    /// List the past changes of a key, or control the history
    #[command(
        override_usage = "kvctl history [OPTIONS] <KEY>\n       kvctl history [OPTIONS] <COMMAND>",
        after_help = history::EXAMPLES
    )]
    History(HistoryArguments),
    /// Manage leases, whose keys are deleted unless the lease is renewed
    #[command(subcommand, after_help = lease::EXAMPLES)]
    Lease(LeaseCommand),
    /// Acquire a lock, and hold it while a command runs
    #[command(after_help = lock::LOCK_EXAMPLES)]
    Lock(LockArguments),
    /// Campaign in an election, or observe its leaders
    #[command(after_help = lock::ELECT_EXAMPLES)]
    Elect(ElectArguments),
    /// Show the status of every endpoint and every member
    #[command(
        after_help = "Example:\n  kvctl status\n\nExits with status 10 unless all endpoints and members respond and are ready, and there is a leader."
    )]
    Status,
    /// Show the leader
    #[command(after_help = "Example:\n  kvctl leader")]
    Leader,
    /// Stop the leader's daemon; another node takes over
    #[command(after_help = "Example:\n  kvctl kill-leader")]
    KillLeader {
        /// Exit immediately, as with SIGKILL: no leadership transfer, no request is finished
        #[arg(short = '9', long)]
        at_once: bool,
    },
    /// Stop a daemon
    #[command(after_help = "Examples:\n  kvctl kill 127.0.0.1:5001\n  kvctl kill 3fa2")]
    Kill {
        /// An endpoint, or a node id prefix
        node: String,
        /// Exit immediately, as with SIGKILL: no leadership transfer, no request is finished
        #[arg(short = '9', long)]
        at_once: bool,
    },
    /// Stop a node from serving clients and leading, e.g. before maintenance; it remains a voter
    #[command(
        after_help = "Examples:\n  kvctl drain 127.0.0.1:5001 && kvctl kill 127.0.0.1:5001\n  kvctl drain --undo 127.0.0.1:5001\n\n\
        A restart undoes the drain."
    )]
    Drain {
        /// An endpoint, or a node id prefix
        node: String,
        /// Resume serving clients and leading
        #[arg(long)]
        undo: bool,
    },
    /// Show and change the cluster membership
    #[command(subcommand)]
    Member(MemberCommand),
    /// Manage users
    #[command(subcommand, after_help = access::USER_EXAMPLES)]
    User(UserCommand),
    /// Manage roles, which give rights to users
    #[command(subcommand, after_help = access::ROLE_EXAMPLES)]
    Role(RoleCommand),
    /// Show the user of this login, and its rights
    #[command(after_help = "Example:\n  kvctl --secure certs/admin whoami")]
    Whoami,
    /// Create and renew the certificates of nodes and users
    #[command(subcommand, after_help = certs::EXAMPLES)]
    Certs(CertsCommand),
    /// Create a new cluster from the survivors of one that has permanently lost its quorum; the nodes must be
    /// stopped
    #[command(after_help = "Example, after the loss of two of three nodes:\n  \
        kvctl recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000 --dry-run\n  \
        kvctl recover /var/lib/kvd-5002 --to /var/lib/kvd-new --address 10.0.0.7:5000\n  \
        kvd --data-dir /var/lib/kvd-new --port 5000 --advertise 10.0.0.7:5000 \\\n    \
        --zookeeper 10.0.0.1:2181/kv-2 …\n\n\
        Pass the data directories of all surviving nodes: the best is used, and none is modified. Runs kvd, which must be next to \
        kvctl or in PATH. See docs/operate/recovery.md.")]
    Recover(RecoverArguments),
    /// Import keys from a file: JSON lines, a table, or an etcd or Consul export
    #[command(
        after_help = "Examples:\n  kvctl import keys.jsonl\n  kvctl import table.csv --prefix staging/\n  \
        etcdctl get '' --prefix -w json | kvctl import -\n\n\
        A line is {\"key\": …, \"value\": …}, or key_base64 and value_base64 for data that is not UTF-8.\n\
        A table names the columns key and value in its first line.\n\
        After an interruption, rerun the same command to resume."
    )]
    Import(ImportArguments),
    /// Export all keys with a prefix as JSON lines
    #[command(
        after_help = "Examples:\n  kvctl export --file keys.jsonl\n  kvctl export user/ | gzip >users.jsonl.gz\n\n\
        All keys are those of one version. `kvctl backup` also keeps versions, leases and users."
    )]
    Export(ExportArguments),
    /// Write a point-in-time snapshot of all keys to a file
    #[command(after_help = backup::BACKUP_EXAMPLES)]
    Backup(BackupArguments),
    /// Restore a backup into an empty cluster
    #[command(after_help = backup::RESTORE_EXAMPLES)]
    Restore(RestoreArguments),
    /// Benchmark the cluster
    #[command(
        args_conflicts_with_subcommands = true,
        after_help = "Examples:\n  kvctl bench --op mixed --clients 256 --seconds 10 -o json\n  kvctl bench election --rounds 20\n  \
        kvctl bench --op put --compare etcd=10.0.0.1:2379,10.0.0.2:2379 --compare redis=10.0.0.1:6379\n\n\
        Writes keys under bench/ and leaves them, also in the compared systems (znodes under /bench).\n\
        Clients are closed loops: each waits for a response before it sends the next request."
    )]
    Bench {
        #[command(subcommand)]
        command: Option<BenchCommand>,
        #[command(flatten)]
        load: BenchArguments,
    },
    /// Run a read/write workload and check that the cluster is linearizable
    #[command(after_help = verify::EXAMPLES)]
    Verify(VerifyArguments),
    #[command(flatten)]
    Manual(ManualCommand),
}
