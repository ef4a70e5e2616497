//! The `keeperd` program.

use std::error::Error;
use std::fmt::Display;
use std::process::ExitCode;

use clap::{ArgMatches, Command, CommandFactory};
use quorumkv_server::Program;
use quorumkv_server::command_line::{fail, frugal_runtime, subcommand};
use quorumkv_server::open_files::fit_connections;
use quorumkv_server::program::{Outcome, Service, serve};
use quorumkv_server::settings::Profile;

use crate::backup::{Backup, Restore};
use crate::config::{Flags, PROFILE, Startup};
use crate::import::{self, Source};
use crate::server::{self, Server};

/// File descriptors for the connections that other servers have opened to this one.
const PEER_FILES: usize = 32;

/// Runs the `keeperd` command.
#[must_use]
pub fn main() -> ExitCode {
    quorumkv_server::main::<Keeperd>()
}

/// The server and its subcommands, as a program.
struct Keeperd;

impl Program for Keeperd {
    const PROFILE: Profile = PROFILE;
    /// The manual promises this status for keeperd, although the other servers have 2.
    const UNUSABLE_FILE_STATUS: u8 = 1;
    type Flags = Flags;
    type Config = Startup;

    fn configure(matches: &ArgMatches) -> Result<Startup, impl Display> {
        Startup::from_matches(matches)
    }

    fn subcommands() -> Vec<Command> {
        vec![Backup::command().name("backup"), Restore::command().name("restore")]
    }

    fn run_subcommand(name: &str) -> Option<Outcome> {
        match name {
            "backup" => Some(subcommand(Backup::run)),
            "restore" => Some(subcommand(async |restore: Restore| restore.run())),
            _ => None,
        }
    }

    fn run(Startup { mut server, source, unmet, warnings, .. }: Startup) -> Outcome {
        if let Some(error) = unmet {
            return Err(fail(PROFILE.name, &error.to_string(), 1));
        }
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        server.limits.connections =
            fit_connections(server.limits.connections, 1, server::OWN_FILES + PEER_FILES);
        frugal_runtime(PROFILE.name)?.block_on(serve(PROFILE.name, start(server, source)))
    }
}

async fn start(server: server::Config, source: Option<Source>) -> Result<Server, Box<dyn Error>> {
    if let Some(source) = source {
        let server = server.clone();
        tokio::task::spawn_blocking(move || import::prepare(&source, &server)).await??;
    }
    Ok(Server::start(server).await?)
}

impl Service for Server {
    fn banner(&self) -> String {
        let ports = [
            (Some(self.address()), ""),
            (self.secure_address(), " for TLS"),
            (self.admin_address(), " for health and metrics"),
        ];
        ports
            .iter()
            .filter_map(|(address, purpose)| Some(format!("listening on {}{purpose}\n", (*address)?)))
            .collect()
    }

    async fn failed(&mut self) -> String {
        Self::failed(self).await
    }

    async fn stop(self) -> Result<(), String> {
        Self::stop(self).await
    }
}
