//! The program `sequeld` and its subcommands.

use std::fmt::Display;

use clap::{ArgMatches, Command, CommandFactory};
use futures::future::BoxFuture;
use quorumkv_secure::Mode;
use quorumkv_server::Program;
use quorumkv_server::command_line::{frugal_runtime, subcommand};
use quorumkv_server::links::to_listener;
use quorumkv_server::program::{Outcome, Service, serve};
use quorumkv_server::settings::Profile;

use crate::commands::{Check, Compare, Copy, Forget, NewLog, ShowStatus, Skip};
use crate::config::{Config, Flags, PROFILE};
use crate::dev::Dev;
use crate::server::{Server, addresses};

/// The program.
#[derive(Debug)]
pub struct Sequeld;

impl Program for Sequeld {
    const PROFILE: Profile = PROFILE;
    type Flags = Flags;
    type Config = Config;

    fn configure(matches: &ArgMatches) -> Result<Config, impl Display> {
        Config::from_matches(matches)
    }

    fn subcommands() -> Vec<Command> {
        vec![
            Dev::command().name("dev"),
            ShowStatus::command().name("status"),
            Compare::command().name("compare"),
            Check::command().name("check"),
            Copy::command().name("copy"),
            Forget::command().name("forget"),
            NewLog::command().name("new-log"),
            Skip::command().name("skip"),
        ]
    }

    fn run_subcommand(name: &str) -> Option<Outcome> {
        Some(match name {
            "dev" => subcommand(Dev::run),
            "status" => subcommand(ShowStatus::run),
            "compare" => subcommand(Compare::run),
            "check" => subcommand(Check::run),
            "copy" => subcommand(Copy::run),
            "forget" => subcommand(Forget::run),
            "new-log" => subcommand(NewLog::run),
            "skip" => subcommand(Skip::run),
            _ => return None,
        })
    }

    fn run(Config { server, .. }: Config) -> Outcome {
        addresses::persist(&server);
        frugal_runtime(PROFILE.name)?.block_on(serve(PROFILE.name, Server::start(server)))
    }
}

impl Service for Server {
    fn banner(&self) -> String {
        let scheme = if self.tls == Mode::Require { "https" } else { "http" };
        let admin = self
            .admin_address()
            .map(|address| format!("health and metrics at {}\n", to_listener(scheme, address)));
        format!("listening on {}\n{}", self.address(), admin.unwrap_or_default())
    }

    fn serving(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.serves())
    }

    async fn failed(&mut self) -> String {
        Self::failed(self).await
    }

    async fn stop(self) -> Result<(), String> {
        Self::stop(self).await;
        Ok(())
    }

    /// Closes the session, so that the server is unregistered immediately.
    async fn abort(self) {
        self.stop_now().await;
    }
}
