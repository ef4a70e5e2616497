//! The start of the program under the name `etcd`, or as `kvd etcd`.

use std::error::Error;
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::ExitCode;
use std::{env, io};

use quorumkv_secure::certs;
use quorumkv_server::command_line::{USAGE, fail, print_result};
use quorumkv_server::{logging, open_files, signals};

use crate::config::etcd_command::{self, Invocation, Launch};
use crate::config::{Config, PROFILE};

/// The name of the program, or of the subcommand.
const COMMAND: &str = "etcd";

const NAME: &str = PROFILE.name;

/// etcd's arguments, if the process was started in its place.
pub fn arguments() -> Option<Vec<OsString>> {
    let mut words = env::args_os();
    let is_etcd = Path::new(&words.next()?).ends_with(COMMAND) || words.next()? == COMMAND;
    is_etcd.then(|| words.collect())
}

/// Reads the settings, starts the log and loads the certificates. `Err` is the exit code if no node is to run.
pub fn configure(arguments: Vec<OsString>) -> Result<Config, ExitCode> {
    let text = |word: OsString| {
        word.into_string().map_err(|word| fail(NAME, &format!("{word:?} is not UTF-8"), USAGE))
    };
    let arguments = arguments.into_iter().map(text).collect::<Result<Vec<_>, _>>()?;
    let variables = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| {
            name.starts_with("ETCD_") || name.starts_with("KVD_") || name == etcd_command::ALLOW_OPEN
        })
        .map(|(name, value)| Ok((name, text(value)?)))
        .collect::<Result<_, ExitCode>>()?;
    match etcd_command::parse(&arguments, &variables) {
        Ok(Invocation::Run(launch)) => prepare(*launch).map_err(|error| fail(NAME, &error.to_string(), 1)),
        Ok(Invocation::Print(text)) => {
            print_result(NAME, &text);
            Err(ExitCode::SUCCESS)
        }
        Err(error) => Err(fail(NAME, &error.to_string(), error.exit_code())),
    }
}

fn prepare(launch: Launch) -> Result<Config, Box<dyn Error>> {
    let Launch { config, log_outputs, warnings, hosts, self_signed_years } = launch;
    if !log_outputs.is_empty() {
        logging::redirect(log_outputs.iter().map(|name| open_output(name)).collect::<Result<_, _>>()?);
    }
    logging::log_to_stderr(NAME, &config.common.log, config.common.log_format)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    open_files::raise_file_limit();
    let clients = config.etcd_mode.iter().map(|mode| (&mode.client_security, true));
    // A member without an https URL loads these only when it dials one.
    let ports = config.etcd_mode.iter().map(|mode| &mode.peer_port).filter(|port| !port.has_tls());
    let dialing = ports.map(|port| (&port.dialing, false));
    for (security, is_served) in clients.chain([(&config.common.security, true)]).chain(dialing) {
        if security.policy().is_some_and(|policy| policy.is_self_signed)
            && let (Some(cert), Some(key)) = (&security.settings().cert, &security.settings().key)
        {
            certs::ensure_self_signed(cert, key, &hosts, self_signed_years)?;
        }
        if is_served {
            security.load()?;
        }
        signals::reload_on_hangup(security);
    }
    Ok(config)
}

fn open_output(name: &str) -> Result<OwnedFd, String> {
    let opened = match name {
        "default" | "stderr" | "systemd/journal" => io::stderr().as_fd().try_clone_to_owned(),
        "stdout" => io::stdout().as_fd().try_clone_to_owned(),
        path => OpenOptions::new().append(true).create(true).open(path).map(OwnedFd::from),
    };
    opened.map_err(|error| format!("--log-outputs: cannot open {name}: {error}"))
}

/// The subcommand, as `kvd --help` lists it.
#[must_use]
pub fn command() -> clap::Command {
    let more = "`kvd etcd --help` lists the flags. Under the name etcd, the program does the same.";
    clap::Command::new(COMMAND).about(etcd_command::ABOUT).after_help(more)
}
