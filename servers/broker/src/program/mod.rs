//! The program `brokerd` and its subcommands.

pub mod brokers;

use std::convert::Infallible;
use std::fmt::Display;

use clap::{ArgMatches, Command, CommandFactory};
use quorumkv_server::Program;
use quorumkv_server::command_line::{print_result, runtime, subcommand};
use quorumkv_server::links::to_listener;
use quorumkv_server::open_files::fit_connections;
use quorumkv_server::program::{Outcome, Service, serve};
use quorumkv_server::settings::Profile;

use self::brokers::Brokers;
use crate::config::{Config, Flags, PROFILE};
use crate::demo::Demo;
use crate::dev::Dev;
use crate::dev::compose::Compose;
use crate::server::{OWN_FILES, Server};

/// The program.
#[derive(Debug)]
pub struct Brokerd;

impl Program for Brokerd {
    const PROFILE: Profile = PROFILE;
    type Flags = Flags;
    type Config = Config;

    fn configure(matches: &ArgMatches) -> Result<Config, impl Display> {
        Config::from_matches(matches)
    }

    fn subcommands() -> Vec<Command> {
        vec![
            Dev::command().name("dev"),
            Demo::command().name("demo"),
            Brokers::command().name("brokers"),
            Compose::command().name("compose"),
        ]
    }

    fn run_subcommand(name: &str) -> Option<Outcome> {
        Some(match name {
            "dev" => subcommand(Dev::run),
            "demo" => subcommand(Demo::run),
            "brokers" => subcommand(Brokers::run),
            "compose" => subcommand(async |compose: Compose| {
                print_result("brokerd compose", &compose.text());
                Ok::<_, Infallible>(())
            }),
            _ => return None,
        })
    }

    fn run(Config { mut server, .. }: Config) -> Outcome {
        server.max_connections = fit_connections(server.max_connections, 1, OWN_FILES);
        runtime(PROFILE.name)?.block_on(serve(PROFILE.name, Server::start(server)))
    }
}

impl Service for Server {
    fn banner(&self) -> String {
        let scheme = self.scheme();
        let lines = [
            Some(format!("listening on {}\n", self.address())),
            self.page_address().map(|address| format!("page at {}\n", to_listener(scheme, address))),
            self.admin_address()
                .map(|address| format!("health and metrics at {}\n", to_listener(scheme, address))),
        ];
        lines.into_iter().flatten().collect()
    }

    async fn failed(&mut self) -> String {
        Self::failed(self).await
    }

    async fn stop(self) -> Result<(), String> {
        Self::stop(self).await
    }
}
