//! `brokerd`, the queue.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use quorumkv_broker::compose::Compose;
use quorumkv_broker::config::{Config, Flags};
use quorumkv_broker::demo::Demo;
use quorumkv_broker::dev::Dev;
use quorumkv_broker::server::Server;
use quorumkv_keeper::process::{
    USAGE, arguments, fail, log_to_stderr, raise_file_limit, runtime, warn_of_variables,
};
use quorumkv_keeper::signals::StopSignals;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const NAME: &str = "brokerd";

/// Open files besides connections: the log, and those of partitions.
const OTHER_FILES: u64 = 1_000;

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
        "demo" => run_other(Demo::parse_from(arguments).run()),
        "compose" => {
            // Stdout may be closed.
            let _ = write!(std::io::stdout(), "{}", Compose::parse_from(arguments).text());
            Ok(())
        }
        _ => return None,
    };
    Some(
        ended
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| if error.is_empty() { ExitCode::FAILURE } else { fail(&name, &error, 1) }),
    )
}

fn run_other<E: std::fmt::Display>(work: impl Future<Output = Result<(), E>>) -> Result<(), String> {
    let runtime = runtime(NAME).map_err(|_| String::new())?;
    runtime.block_on(work).map_err(|error| error.to_string())
}

fn start() -> Result<ExitCode, ExitCode> {
    if let Some(ended) = other_command() {
        return ended;
    }
    let usage = |reason: &str| fail(NAME, reason, USAGE);
    let matches = arguments(NAME, Flags::command())?;
    let mut config = Config::from_matches(&matches).map_err(|error| usage(&error.to_string()))?;
    let own = ["brokerd", "quorumkv_broker", "quorumkv_wal"];
    log_to_stderr(&config.log, config.log_format, &own, &[]).map_err(|error| usage(&error))?;
    warn_of_variables("BROKERD_", &Flags::command());
    if let Some(files) = raise_file_limit() {
        let connections = usize::try_from(files.saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX).max(1);
        config.server.max_connections = config.server.max_connections.min(connections);
    }
    let ended = runtime(NAME)?.block_on(run(config));
    ended.map_err(|error| fail(NAME, &error, 1))?;
    Ok(ExitCode::SUCCESS)
}

/// Serves until a signal comes. The error is for people.
async fn run(config: Config) -> Result<(), String> {
    let signals = StopSignals::new();
    let mut signals = signals.map_err(|error| format!("the system refuses a signal handler: {error}"))?;
    let server = tokio::select! {
        started = Server::start(config.server) => started.map_err(|error| error.to_string())?,
        name = signals.next() => {
            tracing::info!("got {name} before this broker has begun; stopping");
            return Ok(());
        }
    };
    tracing::info!(version = env!("CARGO_PKG_VERSION"), commit = env!("COMMIT"), "started");
    // Stdout may be closed.
    let _ = writeln!(std::io::stdout(), "listening on {}", server.address());
    if let Some(address) = server.page_address() {
        let _ = writeln!(std::io::stdout(), "page at http://{address}/");
    }
    let name = tokio::select! {
        name = signals.next() => name,
        reason = server.failed() => return Err(format!("{reason}; the broker stops")),
    };
    tracing::info!("got {name}; stopping");
    tokio::select! {
        stopped = server.stop() => stopped,
        name = signals.next() => Err(format!("got {name} again while stopping")),
    }
}
