//! The life of a server's process: command line, settings, log, start, signals, stop, exit code.

use std::fmt::Display;
use std::process::ExitCode;

use clap::ArgMatches;
use futures::future::BoxFuture;

use crate::build_info::{COMMIT, VERSION};
use crate::command_line::{arguments, fail, invalid_setting};
use crate::data_dir;
use crate::dev;
use crate::logging;
use crate::open_files;
use crate::settings::{Common, Profile, warn_of_variables};
use crate::signals::StopSignals;

/// How a command has ended. `Err` is the exit code of a failure that was reported already.
pub type Outcome = Result<ExitCode, ExitCode>;

/// One of the servers.
pub trait Program {
    /// Its name and defaults.
    const PROFILE: Profile;

    /// Its command line.
    type Flags: clap::CommandFactory;

    /// Its checked settings.
    type Config: AsRef<Common>;

    /// Checks the settings. An error ends the process with status 2.
    fn configure(matches: &ArgMatches) -> Result<Self::Config, impl Display>;

    /// Runs the subcommand of this name, if there is one.
    fn run_subcommand(_name: &str) -> Option<Outcome> {
        None
    }

    /// Runs the server until it stops, usually with [`serve`]. The log is set up by then.
    fn run(config: Self::Config) -> Outcome;
}

/// The `main` of a server. Whichever command it runs, the files that it creates are private, and its last lines
/// of output are written before the process exits.
pub fn main<P: Program>() -> ExitCode {
    data_dir::make_new_files_private();
    logging::report_panics();
    let first = std::env::args_os().nth(1);
    let outcome = first.and_then(|name| P::run_subcommand(name.to_str()?)).unwrap_or_else(start::<P>);
    logging::flush();
    outcome.unwrap_or_else(|code| code)
}

fn start<P: Program>() -> Outcome {
    let (name, command) = (P::PROFILE.name, P::PROFILE.command::<P::Flags>());
    let usage = |reason: String| invalid_setting(name, &command, &reason);
    let matches = arguments(name, command.clone())?;
    let config = P::configure(&matches).map_err(|error| usage(error.to_string()))?;
    let common = config.as_ref();
    logging::log_to_stderr(name, &common.log, common.log_format).map_err(usage)?;
    warn_of_variables(&P::PROFILE.variable_prefix(), &command);
    open_files::raise_file_limit();
    if common.stop_with_stdin {
        dev::stop_with_stdin().map_err(|error| fail(name, &format!("cannot start: {error}"), 1))?;
    }
    P::run(config)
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
