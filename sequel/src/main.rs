//! `sequeld`, which keeps several databases equal.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use quorumkv_keeper::process::{
    USAGE, arguments, fail, frugal_runtime, log_to_stderr, raise_file_limit, runtime, warn_of_variables,
};
use quorumkv_keeper::signals::StopSignals;
use quorumkv_sequel::commands::{Check, Compare, Copy, Dev, Forget, NewLog, ShowStatus, Skip};
use quorumkv_sequel::config::{Config, Flags};
use quorumkv_sequel::server::Server;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "sequeld";

fn main() -> ExitCode {
    start().unwrap_or_else(|code| code)
}

/// Runs a command other than serving, if the command line names one.
fn other_command() -> Option<Result<ExitCode, ExitCode>> {
    let mut arguments = std::env::args_os().skip(1);
    let command = arguments.next()?;
    let name = format!("{NAME} {}", command.to_string_lossy());
    let arguments = std::iter::once(OsString::from(&name)).chain(arguments);
    let ended = match command.to_str()? {
        "dev" => run_other(Dev::parse_from(arguments).run()),
        "status" => run_other(ShowStatus::parse_from(arguments).run()),
        "compare" => run_other(Compare::parse_from(arguments).run()),
        "check" => run_other(Check::parse_from(arguments).run()),
        "copy" => run_other(Copy::parse_from(arguments).run()),
        "forget" => run_other(Forget::parse_from(arguments).run()),
        "new-log" => run_other(NewLog::parse_from(arguments).run()),
        "skip" => run_other(Skip::parse_from(arguments).run()),
        _ => return None,
    };
    Some(ended.map_err(|error| if error.is_empty() { ExitCode::FAILURE } else { fail(&name, &error, 1) }))
}

fn run_other<E: Display>(work: impl Future<Output = Result<ExitCode, E>>) -> Result<ExitCode, String> {
    let runtime = runtime(NAME).map_err(|_| String::new())?;
    runtime.block_on(work).map_err(|error| error.to_string())
}

fn start() -> Result<ExitCode, ExitCode> {
    if let Some(ended) = other_command() {
        return ended;
    }
    let usage = |reason: &str| fail(NAME, reason, USAGE);
    let matches = arguments(NAME, Flags::command())?;
    let config = Config::from_matches(&matches).map_err(|error| usage(&error.to_string()))?;
    let own = ["sequeld", "quorumkv_sequel", "quorumkv_zookeeper"];
    log_to_stderr(&config.log, config.log_format, &own, &["zookeeper_client"])
        .map_err(|error| usage(&error))?;
    warn_of_variables("SEQUELD_", &Flags::command());
    raise_file_limit();
    frugal_runtime(NAME)?.block_on(run(config)).map_err(|error| fail(NAME, &error, 1))?;
    Ok(ExitCode::SUCCESS)
}

/// Serves until a signal comes. The error is for people.
async fn run(config: Config) -> Result<(), String> {
    let signals = StopSignals::new();
    let mut signals = signals.map_err(|error| format!("the system refuses a signal handler: {error}"))?;
    let mut server = Server::start(config.server).await.map_err(|error| error.to_string())?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), commit = env!("COMMIT"), "started");
    let mut told = false;
    loop {
        tokio::select! {
            () = server.serves(), if !told => {
                told = true;
                // Stdout may be closed.
                let _ = writeln!(std::io::stdout(), "listening on {}", server.address());
                if let Some(address) = server.admin_address() {
                    let _ = writeln!(std::io::stdout(), "health and metrics at http://{address}/");
                }
            }
            name = signals.next() => {
                tracing::info!("got {name}; stopping");
                server.stop().await;
                return Ok(());
            }
            reason = server.failed() => {
                server.stop().await;
                return Err(reason);
            }
        }
    }
}
