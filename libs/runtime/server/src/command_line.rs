//! The steps of any command: its arguments, its runtime, its result, and its error in one line.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::{ExitCode, Termination};

use clap::{ArgMatches, Command, Parser};
use quorumkv_args::paths;
use tokio::runtime::{Builder, Runtime};

use crate::logging;
use crate::settings::variables::{self, Variables};

/// The exit code for invalid flags or settings.
pub const USAGE: u8 = 2;

/// Parses the command line and the variables. On errors, everything is printed, and only the exit code is
/// returned.
///
/// # Errors
/// The exit code for an invalid command line.
pub fn arguments(program: &str, command: Command) -> Result<ArgMatches, ExitCode> {
    parse(program, command, std::env::args_os())
}

/// Runs the subcommand in the first argument, which has a parser of its own.
///
/// # Errors
/// The exit code for an invalid command line, or 1 if `run` fails.
pub fn subcommand<P: Parser, T: Termination, E: Display>(
    run: impl AsyncFnOnce(P) -> Result<T, E>,
) -> Result<ExitCode, ExitCode> {
    let command = P::command();
    // It has both words: `sequeld dev`.
    let name = command.get_name();
    let words = std::iter::once(name.into()).chain(std::env::args_os().skip(2));
    let matches = parse(name, command.clone(), words)?;
    let flags = P::from_arg_matches(&matches).map_err(|error| fail(name, &one_line(&error), USAGE))?;
    runtime(name)?.block_on(run(flags)).map(T::report).map_err(|error| {
        let reason = error.to_string();
        // A refused setting begins with its flag. Other errors can hold command lines to paste.
        let is_setting = reason.starts_with("--");
        fail(name, &if is_setting { Variables::of(&command).attribute(&reason) } else { reason }, 1)
    })
}

fn parse(
    program: &str,
    command: Command,
    words: impl Iterator<Item = OsString>,
) -> Result<ArgMatches, ExitCode> {
    let variables = Variables::of(&command);
    match paths::expanding(variables::without_ignored(command), logging::report).try_get_matches_from(words) {
        Ok(matches) => Ok(matches),
        Err(error) if error.use_stderr() => {
            Err(fail(program, &variables.attribute_parse_error(&error, one_line(&error)), USAGE))
        }
        Err(help) => {
            check_stdout(program, help.print());
            Err(ExitCode::SUCCESS)
        }
    }
}

/// Prints the result of a command, and waits for the reader. Exits with status 1 if it cannot be written.
pub fn print_result(program: &str, text: &str) {
    check_stdout(program, io::stdout().write_all(text.as_bytes()));
}

/// A reader that has closed the pipe wants no more, as with `| head`. Any other error loses a result.
fn check_stdout(program: &str, written: io::Result<()>) {
    if let Err(error) = written.and_then(|()| io::stdout().flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        logging::report(&format!("{program}: cannot write to stdout: {error}"));
        std::process::exit(1);
    }
}

/// Prints why a setting of `command` is refused, under the name of its variable if it came from one.
pub fn invalid_setting(program: &str, command: &Command, reason: &str) -> ExitCode {
    fail(program, &Variables::of(command).attribute(reason), USAGE)
}

/// With at most this many cores, a server whose work meets in one task is faster with all of it on one
/// thread. The log's thread and the clients then use the other core, and no thread waits to be woken
/// (docs/keeperd/performance.md).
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
    logging::report(&format!("{program}: {reason}"));
    ExitCode::from(code)
}
