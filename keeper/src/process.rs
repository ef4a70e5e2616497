//! The common parts of this project's programs: command line, log, and errors.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::{ArgMatches, Command, ValueEnum};
use serde::Deserialize;
use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::config::settings::unknown_variables;

/// The exit code for invalid flags or settings.
pub const USAGE: u8 = 2;

/// The format of the log.
#[derive(ValueEnum, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// For people.
    #[default]
    Human,
    /// One JSON object a line.
    Json,
}

/// Parses the command line. On errors, everything is printed, and only the exit code is returned.
///
/// # Errors
/// The exit code for an invalid command line.
pub fn arguments(program: &str, command: Command) -> Result<ArgMatches, ExitCode> {
    match command.try_get_matches() {
        Ok(matches) => Ok(matches),
        Err(error) if error.use_stderr() => Err(fail(program, &one_line(&error), USAGE)),
        Err(help) => help.exit(),
    }
}

/// With at most this many cores, a server whose work meets in one task is faster with all of it on one
/// thread. The log's thread and the clients then use the other core, and no thread waits to be woken
/// (docs/performance.md).
const FEW_CORES: usize = 2;

/// A runtime with a thread for each core. On errors, everything is printed, and only the exit code is
/// returned.
///
/// # Errors
/// The exit code if no thread can be started.
pub fn runtime(program: &str) -> Result<Runtime, ExitCode> {
    build(program, Builder::new_multi_thread())
}

/// Like [`runtime`], but with a single thread if there are few cores.
///
/// # Errors
/// The exit code if no thread can be started.
pub fn frugal_runtime(program: &str) -> Result<Runtime, ExitCode> {
    let cores = std::thread::available_parallelism().map_or(FEW_CORES, Into::into);
    build(
        program,
        if cores <= FEW_CORES { Builder::new_current_thread() } else { Builder::new_multi_thread() },
    )
}

fn build(program: &str, mut builder: Builder) -> Result<Runtime, ExitCode> {
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| fail(program, &format!("cannot start: {error}"), 1))
}

/// Logs to stderr from now on. If `filter` is a level, it applies to `own`, the program's own crates. The
/// crates in `silent` then log nothing, and all others only warnings and errors.
///
/// # Errors
/// The filter is invalid. The message is for people.
///
/// # Panics
/// The process logs already.
pub fn log_to_stderr(filter: &str, format: LogFormat, own: &[&str], silent: &[&str]) -> Result<(), String> {
    let filter = level_of_others(filter);
    let text = match filter.parse::<LevelFilter>() {
        Ok(level) => {
            let own = own.iter().map(|name| format!(",{name}={level}"));
            let silent = silent.iter().map(|name| format!(",{name}=off"));
            "warn".to_owned() + &own.chain(silent).collect::<String>()
        }
        Err(_) => filter.to_owned(),
    };
    let env_filter =
        EnvFilter::try_new(text).map_err(|error| format!("--log {filter:?} is not a filter: {error}"))?;
    let log = tracing_subscriber::fmt()
        .with_env_filter(env_filter)
        .with_writer(std::io::stderr)
        // The process goes on if the log cannot be written (a full disk, a pipe without a reader).
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false);
    match format {
        LogFormat::Human => log.init(),
        LogFormat::Json => log.json().init(),
    }
    Ok(())
}

/// The level that other programs call by this name. As a filter, the name would be that of a crate, and turn
/// off all others.
fn level_of_others(filter: &str) -> &str {
    match filter.trim().to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "critical" | "fatal" => "error",
        "notice" | "information" => "info",
        "verbose" => "debug",
        "none" | "quiet" => "off",
        _ => filter,
    }
}

/// Warns of environment variables that look like settings of this program but are none.
pub fn warn_of_variables(prefix: &str, command: &Command) {
    let environment = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in unknown_variables(prefix, command, environment) {
        tracing::warn!("the variable {name} is unknown, and ignored (see --help)");
    }
}

/// Joins clap's paragraphs into one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let words: Vec<&str> = text.trim_start_matches("error: ").split_whitespace().collect();
    [(" tip: ", "; tip: "), (" Usage: ", "; usage: "), (" For more information, ", "; for more, ")]
        .iter()
        .fold(words.join(" "), |line, (paragraph, part)| line.replace(paragraph, part))
}

/// Prints to stderr, in one line, why the program ends.
pub fn fail(program: &str, reason: &str, code: u8) -> ExitCode {
    // If stderr is closed, the program ends in the same way.
    let _ = writeln!(std::io::stderr(), "{program}: {reason}");
    ExitCode::from(code)
}

/// Raises the limit of open files as far as the system permits, and returns it.
pub fn raise_file_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let before = getrlimit(Resource::Nofile);
    // If this fails, the limit stays, and further connections have to wait.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: before.maximum, ..before });
    getrlimit(Resource::Nofile).current
}
