//! The program `kvd`: runs the command that its command line names, and turns errors into exit codes.

use std::fmt::Display;
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};
use quorumkv_server::Program;
use quorumkv_server::command_line::{USAGE, arguments, fail, frugal_runtime, runtime};
use quorumkv_server::program::Outcome;
use quorumkv_server::settings::Profile;

use crate::command_line::{Command, CommandLine};
use crate::config::{Config, PROFILE};
use crate::dev::{self, DevError};
use crate::files;
use crate::recover::{self, RecoverError};
use crate::shell;

const NAME: &str = PROFILE.name;

/// The program.
#[derive(Debug)]
pub struct Kvd;

impl Program for Kvd {
    const PROFILE: Profile = PROFILE;
    type Flags = CommandLine;
    type Config = Config;

    fn configure(matches: &ArgMatches) -> Result<Config, impl Display> {
        Config::from_matches(matches)
    }

    fn run_subcommand(name: &str) -> Option<Outcome> {
        Command::has_subcommand(name).then(run_command)
    }

    fn run(mut config: Config) -> Outcome {
        config.common.max_connections = files::fit_connections(config.common.max_connections);
        let runtime = frugal_runtime(NAME)?;
        // As a spawned task, the node is scheduled fairly with the others, even on a single thread.
        let ended = runtime.block_on(async { tokio::spawn(shell::run(config)).await });
        // Unfinished work can be abandoned safely. A DNS lookup may take half a minute.
        runtime.shutdown_background();
        let ended = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        ended.map_err(|error| fail(NAME, &error.to_string(), error.exit_code()))?;
        Ok(ExitCode::SUCCESS)
    }
}

fn run_command() -> Outcome {
    let matches = arguments(NAME, PROFILE.command::<CommandLine>())?;
    let dev_failed =
        |error: DevError| fail(NAME, &error.to_string(), if error.is_usage() { USAGE } else { 1 });
    let recover_failed = |error: RecoverError| fail(NAME, &error.to_string(), error.exit_code());
    match Command::from_arg_matches(&matches).expect("the first argument names a subcommand") {
        Command::Dev(flags) => runtime(NAME)?.block_on(dev::run(flags)).map_err(dev_failed)?,
        Command::Demo(flags) => runtime(NAME)?.block_on(dev::run_demo(flags)).map_err(dev_failed)?,
        Command::Recover(flags) => recover::run(&flags).map_err(recover_failed)?,
        Command::Restore(flags) => recover::restore(&flags).map_err(recover_failed)?,
    }
    Ok(ExitCode::SUCCESS)
}
