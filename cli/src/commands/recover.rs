//! Creates a new cluster from the survivors of an old one. Only the daemon knows its file formats, so this
//! runs `kvd recover`.

use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Args;
use quorumkv_client::Endpoint;

use crate::exit::{Code, Failure};
use crate::options::usage;
use crate::output::{Format, Output};

/// The arguments of `kvctl recover`
#[derive(Args, Debug)]
pub(crate) struct RecoverArguments {
    /// Data directories of the surviving nodes
    #[arg(required = true, value_name = "DIR")]
    pub(crate) directories: Vec<PathBuf>,
    /// Data directory for the first node of the new cluster; must be absent or empty, and may be a mount
    /// point
    #[arg(long, value_name = "DIR")]
    pub(crate) to: PathBuf,
    /// Advertised address of that node
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) address: String,
    /// Number of versions to skip, so that none is used twice [default: 10^9, plus a million for each second
    /// since the log was last written]
    #[arg(long, value_name = "N")]
    pub(crate) bump: Option<u64>,
    /// Only report what would be kept and what would be lost
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Proceed even if the surviving nodes could continue as the old cluster, or if the state is damaged
    #[arg(long)]
    pub(crate) force: bool,
}

impl RecoverArguments {
    /// Validates the arguments.
    pub(crate) fn check(self) -> Result<Recovery, Failure> {
        let Self { directories, to, address, bump, dry_run, force } = self;
        let address = address.parse().map_err(|error| usage(format!("{error}")))?;
        Ok(Recovery { directories, to, address, bump, dry_run, force })
    }
}

/// The sources and the target of a recovery.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) directories: Vec<PathBuf>,
    pub(crate) to: PathBuf,
    pub(crate) address: Endpoint,
    pub(crate) bump: Option<u64>,
    pub(crate) dry_run: bool,
    pub(crate) force: bool,
}

pub(crate) fn run(recovery: &Recovery, output: &mut Output) -> Result<(), Failure> {
    let Recovery { directories, to, address, bump, dry_run, force } = recovery;
    let kvd = daemon();
    let mut command = Command::new(&kvd);
    command.arg("recover").args(directories).arg("--to").arg(to).arg("--address").arg(address.as_str());
    command.args(bump.map(|bump| format!("--bump={bump}")));
    command.args(dry_run.then_some("--dry-run")).args(force.then_some("--force"));
    command.args((output.format == Format::Json).then_some("--json"));
    // The daemon prints its progress on stderr. With JSON output, errors take the usual form.
    let is_for_programs = output.format == Format::Json;
    command.stdin(Stdio::null()).stderr(if is_for_programs { Stdio::piped() } else { Stdio::inherit() });
    let exit = command.output().map_err(|error| {
        Failure::io(&format!("run {}", kvd.display()), &error).advise("kvd must be next to kvctl, or in PATH")
    })?;
    output.bytes(&exit.stdout)?;
    let code = match exit.status.code() {
        Some(0) => return Ok(()),
        Some(code) if code == Code::Usage as i32 => Code::Usage,
        Some(code) if code == Code::PreconditionFailed as i32 => Code::PreconditionFailed,
        _ => Code::Other,
    };
    if !is_for_programs {
        return Err(Failure::AlreadyReported(code));
    }
    let stderr = String::from_utf8_lossy(&exit.stderr);
    Err(Failure::new(code, stderr.trim().trim_start_matches("kvd: ")).advise("see `kvctl recover --help`"))
}

/// The path of kvd: next to this executable, or else from `PATH`.
fn daemon() -> PathBuf {
    let name = OsStr::new("kvd");
    let beside = env::current_exe().ok().map(|program| program.with_file_name(name));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| PathBuf::from(name))
}
