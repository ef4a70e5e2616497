//! Drivers observe the same in open transactions through sequeld as with PostgreSQL.

use std::process::Command;

use anyhow::{Context, Result};
use quorumkv_tests::postgres::Postgres;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::super::clients::{JDBC, PYTHON, see_the_same};
use super::super::operator::Log;
use super::{FOLDER, ensure_equal};
use crate::python::python;

fn see_all_the_same(postgres: &Postgres, servers: &Servers, what: &str) -> Result<()> {
    postgres.create_database("plain")?;
    let (log, python) = (Log::open(servers)?, python(PYTHON)?);
    for driver in ["psycopg2", "psycopg", "asyncpg", "JDBC"] {
        see_the_same(driver, [(postgres.port(), "plain"), (servers.port(0), "shop")], |place| {
            let mut command =
                Command::new(if driver == "JDBC" { "java".as_ref() } else { python.as_os_str() });
            if driver == "JDBC" {
                command.args([
                    "-XX:TieredStopAtLevel=1",
                    "-cp",
                    JDBC,
                    &format!("{FOLDER}/Transactions.java"),
                ]);
                command.arg(format!("jdbc:postgresql://{place}?user=postgres"));
            } else {
                command.args([
                    &format!("{FOLDER}/drivers.py"),
                    driver,
                    &format!("postgres://postgres@{place}"),
                ]);
            }
            command.arg(what);
            command
        })?;
        ensure_equal(servers)?;
        let clear =
            "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC";
        let clear_sqlite = "DROP TABLE IF EXISTS u; DROP TABLE IF EXISTS t; DROP TABLE p";
        postgres.run("psql", &["-d", &postgres.url("plain"), "-c", clear])?;
        log.execute(servers, 0, if what == "all" { clear } else { clear_sqlite })?;
    }
    Ok(())
}

#[test]
fn transactions_and_copy_are_those_of_postgresql() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    see_all_the_same(servers.servers[0].postgres.as_ref().context("PostgreSQL")?, &servers, "all")
}

#[test]
fn transactions_are_the_same_with_sqlite() -> Result<()> {
    see_all_the_same(&Postgres::start(&["fsync=off"])?, &Servers::start(2, Kind::Sqlite)?, "portable")
}
