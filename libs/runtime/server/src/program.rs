//! The life of a server's process: command line, settings, log, start, signals, stop, exit code.

use std::fmt::Display;
use std::process::ExitCode;

use clap::{ArgMatches, Command, FromArgMatches, Subcommand};
use futures::future::BoxFuture;
use quorumkv_args::ManualCommand;

use crate::build_info::{COMMIT, VERSION};
use crate::command_line::{arguments, fail, invalid_setting, print_result};
use crate::data_dir;
use crate::dev;
use crate::logging;
use crate::open_files;
use crate::settings::{Common, Profile, warn_of_variables};
use crate::signals::{self, StopSignals};

/// How a command has ended. `Err` is the exit code of a failure that was reported already.
pub type Outcome = Result<ExitCode, ExitCode>;

/// One of the servers.
pub trait Program {
    /// Its name and defaults.
    const PROFILE: Profile;

    /// The exit status if a certificate, or another file of the security settings, cannot be used.
    const UNUSABLE_FILE_STATUS: u8 = 2;

    /// Its command line.
    type Flags: clap::CommandFactory;

    /// Its checked settings.
    type Config: AsRef<Common>;

    /// Checks the settings. An error ends the process with status 2.
    fn configure(matches: &ArgMatches) -> Result<Self::Config, impl Display>;

    /// The subcommands that have parsers of their own, for the help, the man pages and shell completion.
    fn subcommands() -> Vec<Command> {
        Vec::new()
    }

    /// Runs the subcommand of this name, if there is one.
    fn run_subcommand(_name: &str) -> Option<Outcome> {
        None
    }

    /// Runs the server until it stops, usually with [`serve`]. The log is set up by then.
    fn run(config: Self::Config) -> Outcome;
}

/// The `main` of a server. Whichever command it runs, the files that it creates are private, except man pages,
/// and its last lines of output are written before the process exits.
pub fn main<P: Program>() -> ExitCode {
    logging::report_panics();
    let first = std::env::args_os().nth(1).and_then(|word| word.into_string().ok()).unwrap_or_default();
    let outcome = if ManualCommand::has_subcommand(&first) {
        run_manual_command::<P>()
    } else {
        data_dir::make_new_files_private();
        P::run_subcommand(&first).unwrap_or_else(start::<P>)
    };
    logging::flush();
    outcome.unwrap_or_else(|code| code)
}

/// The whole command line: the flags of the server, or one of its subcommands.
fn command_line<P: Program>() -> Command {
    P::PROFILE
        .command::<P::Flags>()
        .subcommands(P::subcommands().into_iter().map(summarized))
        .subcommands(ManualCommand::definitions(P::PROFILE.name))
        .args_conflicts_with_subcommands(true)
        .disable_help_subcommand(true)
}

/// Shortens the description of a command to its first sentence, for the list of commands.
fn summarized(command: Command) -> Command {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    match about.split_once(". ") {
        Some((first, _)) => command.about(first.to_owned()).long_about(format!("{about}.")),
        None => command,
    }
}

fn run_manual_command<P: Program>() -> Outcome {
    let (name, program) = (P::PROFILE.name, command_line::<P>());
    let matches = arguments(name, program.clone())?;
    let command = ManualCommand::from_arg_matches(&matches).expect("the first argument names one");
    print_result(name, &command.run(program).map_err(|error| fail(name, &error.to_string(), 1))?);
    Ok(ExitCode::SUCCESS)
}

fn start<P: Program>() -> Outcome {
    let (name, command) = (P::PROFILE.name, command_line::<P>());
    let usage = |reason: String| invalid_setting(name, &command, &reason);
    let matches = arguments(name, command.clone())?;
    let config = P::configure(&matches).map_err(|error| usage(error.to_string()))?;
    let common = config.as_ref();
    logging::log_to_stderr(name, &common.log, common.log_format).map_err(usage)?;
    warn_of_variables(&P::PROFILE.variable_prefix(), &command);
    open_files::raise_file_limit();
    let security = common.security.clone();
    security.load().map_err(|error| fail(name, &error.to_string(), P::UNUSABLE_FILE_STATUS))?;
    signals::reload_on_hangup(&security);
    if common.stop_with_stdin {
        dev::stop_with_stdin().map_err(|error| fail(name, &format!("cannot start: {error}"), 1))?;
    }
    let outcome = P::run(config);
    security.flush();
    outcome
}

/// A server that has started.
pub trait Service: Sized {
    /// The lines for stdout that say where it listens. A program that uses `--port 0` reads them.
    fn banner(&self) -> String;

    /// Completes when it serves clients. The banner is printed then.
    fn serving(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Waits for a fatal error, and returns its description.
    fn failed(&mut self) -> impl Future<Output = String>;

    /// Shuts down gracefully.
    fn stop(self) -> impl Future<Output = Result<(), String>>;

    /// Cleans up after a fatal error.
    fn abort(self) -> impl Future<Output = ()> {
        async {}
    }
}

/// Starts a server, and runs it until SIGTERM or SIGINT. A failure, or a second signal, gives status 1.
pub async fn serve<S: Service>(
    program: &str,
    start: impl Future<Output = Result<S, impl Display>>,
) -> Outcome {
    serve_until_signal(start).await.map_err(|reason| fail(program, &reason, 1))?;
    Ok(ExitCode::SUCCESS)
}

async fn serve_until_signal<S: Service>(
    start: impl Future<Output = Result<S, impl Display>>,
) -> Result<(), String> {
    let mut signals = StopSignals::new().map_err(|error| format!("cannot handle signals: {error}"))?;
    // The first start of a cluster waits for the other servers.
    let mut server = tokio::select! {
        started = start => started.map_err(|error| error.to_string())?,
        signal = signals.next() => {
            tracing::info!("got {signal} during startup; stopped");
            return Ok(());
        }
    };
    tracing::info!(version = VERSION, commit = COMMIT, "started");
    let (serving, banner) = (server.serving(), server.banner());
    let announce = async {
        serving.await;
        logging::print(&banner);
        std::future::pending().await
    };
    let signal = tokio::select! {
        biased;
        never = announce => never,
        signal = signals.next() => signal,
        reason = server.failed() => {
            server.abort().await;
            return Err(reason);
        }
    };
    tracing::info!("got {signal}; stopping");
    tokio::select! {
        stopped = server.stop() => stopped,
        signal = signals.next() => Err(format!("got {signal} again while stopping")),
    }
}
