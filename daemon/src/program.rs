//! The program `kvd`: runs the command that its command line names, and turns errors into exit codes.

use std::ffi::OsString;
use std::fmt::Display;
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches, Subcommand};
use kvd_etcd_move::{EtcdDatabase, MoveError};
use kvd_node::RunError;
use kvd_node::config::{Config, PROFILE};
use kvd_node::etcd_program;
use quorumkv_server::Program;
use quorumkv_server::command_line::{USAGE, arguments, fail, frugal_runtime, print_result, runtime};
use quorumkv_server::program::Outcome;
use quorumkv_server::settings::Profile;

use crate::command_line::{Command, CommandLine};
use crate::dev::{self, DevError};
use crate::restore;

const NAME: &str = PROFILE.name;

const REMOVED_MEMBER: &str = "the member has been permanently removed from the cluster, or this --data-dir is \
    an old copy whose id was replaced; start it with an empty --data-dir, after `etcdctl member add` unless \
    `etcdctl member list` still has its peer URL";

const RETURNED: &str = "etcd's database is in its place, with the data from before the move. Start etcd once every member has it \
    back; a start of kvd would set it aside again\n";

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

    fn subcommands() -> Vec<clap::Command> {
        vec![etcd_program::command()]
    }

    fn run_subcommand(name: &str) -> Option<Outcome> {
        etcd_program::arguments().map(run_as_etcd).or_else(|| Command::has_subcommand(name).then(run_command))
    }

    fn run(mut config: Config) -> Outcome {
        config.common.max_connections = kvd_node::fit_connections(&config);
        let is_etcd = config.etcd_mode.is_some();
        let runtime = frugal_runtime(NAME)?;
        // As a spawned task, the node is scheduled fairly with the others, even on a single thread.
        let ended = runtime.block_on(async { tokio::spawn(kvd_node::run(config)).await });
        // Unfinished work can be abandoned safely. A DNS lookup may take half a minute.
        runtime.shutdown_background();
        let ended = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        ended.map_err(|error| match error {
            // etcd exits with 0 then, so that its unit is not restarted.
            RunError::Removed { .. } if is_etcd => fail(NAME, REMOVED_MEMBER, 0),
            error => fail(NAME, &error.to_string(), error.exit_code()),
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

fn run_as_etcd(arguments: Vec<OsString>) -> Outcome {
    let config = etcd_program::configure(arguments)?;
    let security = config.common.security.clone();
    let outcome = Kvd::run(config);
    security.flush();
    outcome
}

fn run_command() -> Outcome {
    let matches = arguments(NAME, PROFILE.command::<CommandLine>())?;
    let dev_failed =
        |error: DevError| fail(NAME, &error.to_string(), if error.is_usage() { USAGE } else { 1 });
    let recover_failed = |error: MoveError| fail(NAME, &error.to_string(), error.exit_code());
    match Command::from_arg_matches(&matches).expect("the first argument names a subcommand") {
        Command::Dev(flags) => runtime(NAME)?.block_on(dev::run(flags)).map_err(dev_failed)?,
        Command::Demo(flags) => runtime(NAME)?.block_on(dev::run_demo(flags)).map_err(dev_failed)?,
        Command::Recover(flags) => {
            kvd_recover::run(&flags).map_err(MoveError::from).map_err(recover_failed)?;
        }
        Command::Restore(flags) => restore::run(&flags).map_err(recover_failed)?,
        Command::BackToEtcd { data_dir } => {
            EtcdDatabase::beside(&data_dir.join("member/kvd")).bring_back().map_err(recover_failed)?;
            print_result(NAME, RETURNED);
        }
    }
    Ok(ExitCode::SUCCESS)
}
