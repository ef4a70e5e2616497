//! `sequeld check`: checks that a PostgreSQL database can be replicated.

use std::process::ExitCode;

use clap::Parser;

use super::{CommandError, print_line};
use crate::config::database_location;
use crate::server::DatabaseLocation;
use crate::storage::postgres::requirements::{Report, report};

/// Checks that a PostgreSQL database can be replicated, and lists the versions that all servers need. Run it
/// before a database joins a log. Exits with status 1 if it finds a fault.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "sequeld check",
    max_term_width = 110,
    after_help = "Example:\n  sequeld check --database postgres://localhost/shop"
)]
pub struct Check {
    /// The database, as for the server: postgres://USER@HOST:PORT/NAME
    #[arg(long, env = "SEQUELD_DATABASE", value_name = "URL", hide_env_values = true)]
    pub database: String,
}

impl Check {
    /// Runs the check.
    ///
    /// # Errors
    ///
    /// The database is unreachable.
    pub async fn run(self) -> Result<ExitCode, CommandError> {
        let DatabaseLocation::Postgres(address) = database_location(&self.database)? else {
            return Err(CommandError::Other(
                "--database is not a postgres://… address; a SQLite file needs no check".to_owned(),
            ));
        };
        let Report { faults, versions } =
            report(&address).await.map_err(|error| CommandError::Other(error.to_string()))?;
        faults.iter().for_each(print_line);
        print_line("These must be the same on all servers, or sorting and functions may differ:");
        versions.iter().for_each(|line| print_line(format!("  {line}")));
        if faults.is_empty() {
            print_line("\nThis database can be replicated.");
        }
        Ok(if faults.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
