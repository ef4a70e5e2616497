//! Everything that a running server writes to stderr and stdout. None of it waits for the reader.

mod line_queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use clap::ValueEnum;
use rustix::io::Errno;
use serde::Deserialize;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use self::line_queue::LineQueue;
pub use quorumkv_secure::LogLimit;

/// The prefix of this project's library crates. A filter's target matches by prefix.
const LIBRARY_PREFIX: &str = "quorumkv_";

/// The pause before another write to a full descriptor that was inherited in non-blocking mode.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

static STDERR: OnceLock<LineQueue> = OnceLock::new();
static STDOUT: OnceLock<LineQueue> = OnceLock::new();
static OUTPUTS: OnceLock<Vec<OwnedFd>> = OnceLock::new();
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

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

/// Logs to stderr from now on. If `filter` is a level, it applies to the crate `program` and to this project's
/// libraries. All other crates then log only warnings and errors.
///
/// # Errors
/// The filter is invalid. The message is for people.
///
/// # Panics
/// The process logs already.
pub fn log_to_stderr(program: &str, filter: &str, format: LogFormat) -> Result<(), String> {
    let env_filter = EnvFilter::try_new(directives(program, filter))
        .map_err(|error| format!("--log {filter:?} is not a filter: {error}"))?;
    FORMAT.get_or_init(|| format);
    let log = tracing_subscriber::fmt()
        .with_env_filter(env_filter)
        .with_writer(|| EventWriter)
        // The subscriber would report its own errors with a blocking write.
        .log_internal_errors(false)
        .with_ansi(OUTPUTS.get().is_none() && io::stderr().is_terminal())
        .with_target(false);
    match format {
        LogFormat::Human => log.init(),
        LogFormat::Json => log.json().init(),
    }
    if is_single_target(filter) {
        tracing::warn!(
            "the log filter {filter:?} is no level, such as info, and is taken for the name of a crate"
        );
    }
    Ok(())
}

/// Writes all that is meant for stderr to these outputs instead. Only the first call counts.
pub fn redirect(outputs: Vec<OwnedFd>) {
    OUTPUTS.get_or_init(|| outputs);
}

/// Queues text for stdout. It is for the messages of a running server, and not for the results of a command:
/// text that the reader does not take in time is dropped.
pub fn print(text: &str) {
    let notice = |count| format!("dropped {count} messages because stdout did not accept them\n");
    let start = || LineQueue::start("stdout", notice, |line| write_all(io::stdout(), line));
    STDOUT.get_or_init(start).push(text.as_bytes());
}

/// Waits until the queued lines are written, for 1.5 s at most. Every path that ends the process calls it.
pub fn flush() {
    let begun = Instant::now();
    for queue in [&STDERR, &STDOUT].into_iter().filter_map(OnceLock::get) {
        queue.flush(begun);
    }
}

/// The number of log lines that stderr did not accept.
#[must_use]
pub fn dropped_lines() -> u64 {
    STDERR.get().map_or(0, LineQueue::dropped)
}

/// Queues a line for stderr, whatever the filter is, and flushes.
pub(crate) fn report(line: &str) {
    stderr().push(format!("{line}\n").as_bytes());
    flush();
}

/// Replaces the default panic hook, which blocks on a full stderr and overtakes the queued lines.
pub(crate) fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        match backtrace.status() {
            BacktraceStatus::Captured => report(&format!("{message}\nstack backtrace:\n{backtrace}")),
            _ => report(&message),
        }
    }));
}

/// Queues the events of the subscriber, which passes each one in a single write.
struct EventWriter;

impl Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        stderr().push(quorumkv_files::escape_c1(&String::from_utf8_lossy(event)).as_bytes());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn stderr() -> &'static LineQueue {
    let notice = |count| dropped_notice(count, FORMAT.get().copied().unwrap_or_default());
    STDERR.get_or_init(|| LineQueue::start("stderr", notice, write_log))
}

/// An output that fails does not keep the line from the others.
fn write_log(line: &[u8]) -> io::Result<()> {
    let Some(outputs) = OUTPUTS.get() else { return write_all(io::stderr(), line) };
    outputs.iter().map(|output| write_all(output, line)).reduce(Result::and).unwrap_or(Ok(()))
}

/// A warning in the format of the log. It bypasses the subscriber, so that it stands where the lines are
/// missing, and so that its own loss causes no further event.
fn dropped_notice(count: u64, format: LogFormat) -> String {
    let time = humantime::format_rfc3339_micros(SystemTime::now());
    let message = format!("dropped {count} log lines because stderr did not accept them");
    match format {
        LogFormat::Human => format!("{time}  WARN {message}\n"),
        LogFormat::Json => {
            format!(r#"{{"timestamp":"{time}","level":"WARN","fields":{{"message":"{message}"}}}}"#) + "\n"
        }
    }
}

/// Writes to the descriptor itself, so that a blocked write holds no lock of the standard library.
fn write_all(stream: impl AsFd, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(&stream, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => std::thread::sleep(RETRY_PAUSE),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The level that a filter names, if it is only a level.
fn level(filter: &str) -> Option<LevelFilter> {
    canonical_level(filter).parse().ok()
}

fn directives(program: &str, filter: &str) -> String {
    match level(filter) {
        // `quorumkv-zookeeper` reports the problems of that client which matter.
        Some(level) => format!("warn,{program}={level},{LIBRARY_PREFIX}={level},zookeeper_client=off"),
        // It may be a mistyped level, which must not silence the warnings.
        None if is_single_target(filter) => format!("warn,{filter}"),
        None => filter.to_owned(),
    }
}

fn is_single_target(filter: &str) -> bool {
    !filter.contains([',', '=', ':', '[']) && level(filter).is_none()
}

/// The level that other programs call by this name. As a filter, the name would be that of a crate, and turn
/// off all others.
fn canonical_level(filter: &str) -> &str {
    match filter.trim().to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "critical" | "fatal" => "error",
        "" | "notice" | "information" => "info",
        "verbose" => "debug",
        "none" | "quiet" => "off",
        _ => filter.trim(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_applies_to_the_program_and_to_all_libraries_of_the_project() {
        assert_eq!(directives("kvd", "verbose"), "warn,kvd=debug,quorumkv_=debug,zookeeper_client=off");
        assert_eq!(directives("kvd", "inf"), "warn,inf");
        assert_eq!(directives("kvd", ""), "warn,kvd=info,quorumkv_=info,zookeeper_client=off");
        assert_eq!(directives("kvd", "info,kvd::shell=debug"), "info,kvd::shell=debug");
    }

    #[test]
    fn the_notice_of_dropped_lines_is_json_in_a_json_log() {
        let notice: serde_json::Value = serde_json::from_str(&dropped_notice(7, LogFormat::Json)).unwrap();
        assert_eq!(notice["level"], "WARN");
        assert!(notice["fields"]["message"].as_str().unwrap().starts_with("dropped 7 log lines"));
    }
}
