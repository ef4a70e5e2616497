//! Unmodified PostgreSQL clients. Each runs against PostgreSQL directly and through sequeld, and has to
//! observe the same.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::command::run;
use quorumkv_tests::postgres::Postgres;
use quorumkv_tests::sequeld::{Kind, Servers};

use crate::cache::cached;
use crate::python::python;

pub(super) const PYTHON: &[&str] = &["psycopg[binary]==3.3.10", "psycopg2-binary==2.9.13", "asyncpg==0.32.0"];
pub(super) const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sequeld");
pub(super) const JDBC: &str = "/usr/share/java/postgresql.jar";
const NODE: &str = "/usr/share/nodejs";

/// The packages of node-postgres, for a Node.js that is not Debian's: Debian's cannot be installed beside
/// that.
const NODE_PACKAGES: &[&str] = &[
    "node-pg",
    "node-split2",
    "node-readable-stream",
    "node-xtend",
    "node-inherits",
    "node-string-decoder",
    "node-util-deprecate",
    "node-safe-buffer",
];

/// Where Node.js finds node-postgres.
pub(super) fn node_modules() -> Result<PathBuf> {
    if Path::new(NODE).join("pg").exists() {
        return Ok(NODE.into());
    }
    let folder = cached("node-pg", |folder| {
        let download = run(Command::new("apt-get").arg("download").args(NODE_PACKAGES).current_dir(folder));
        download.context("install node-pg, or run apt-get update")?;
        for file in std::fs::read_dir(folder)? {
            let path = file?.path();
            if path.extension().is_some_and(|kind| kind == "deb") {
                run(Command::new("dpkg-deb").arg("--extract").arg(path).arg(folder))?;
            }
        }
        Ok(())
    })?;
    Ok(folder.join("usr/share/nodejs"))
}

/// Fails at the first line that differs.
fn compare(name: &str, directly: &str, through: &str) -> Result<()> {
    for (number, (directly, through)) in (1..).zip(directly.lines().zip(through.lines())) {
        ensure!(directly == through, "{name}, line {number}:\n{directly}\n{through}");
    }
    ensure!(directly.ends_with("all is well\n") && directly == through, "{name}: {directly}\n{through}");
    Ok(())
}

/// Compares a client's output through sequeld with that against PostgreSQL. `client` builds its command from
/// port and database.
pub(super) fn see_the_same(
    name: &str,
    ports: [(u16, &str); 2],
    client: impl Fn(&str) -> Command,
) -> Result<()> {
    let [directly, through] = ports.map(|(port, database)| format!("127.0.0.1:{port}/{database}"));
    compare(name, &run(&mut client(&directly))?, &run(&mut client(&through))?)
}

fn see_all_the_same(
    postgres: &Postgres,
    servers: &Servers,
    what: &str,
    python_drivers: &[&str],
) -> Result<()> {
    postgres.create_database("plain")?;
    let ports = [(postgres.port(), "plain"), (servers.port(0), "shop")];
    let python = python(PYTHON)?;
    for driver in python_drivers {
        see_the_same(driver, ports, |place| {
            let mut command = Command::new(&python);
            let url = format!("postgres://postgres@{place}");
            command.arg(format!("{FOLDER}/clients.py")).args([*driver, &url, what]);
            command
        })?;
    }
    let modules = node_modules()?;
    see_the_same("node-postgres", ports, |place| {
        let mut command = Command::new("node");
        let url = format!("postgres://postgres@{place}");
        command.env("NODE_PATH", &modules).arg(format!("{FOLDER}/clients.js")).args([&url, what]);
        command
    })?;
    see_the_same("JDBC", ports, |place| {
        let mut command = Command::new("java");
        let url = format!("jdbc:postgresql://{place}?user=postgres");
        command.args(["-XX:TieredStopAtLevel=1", "-cp", JDBC, &format!("{FOLDER}/Clients.java"), &url, what]);
        command
    })
}

#[test]
fn drivers_see_what_postgresql_shows_them() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let postgres = servers.servers[0].postgres.as_ref().context("PostgreSQL")?;
    see_all_the_same(postgres, &servers, "all", &["psycopg", "psycopg-binary", "psycopg2", "asyncpg"])
}

#[test]
fn drivers_see_the_same_of_sqlite() -> Result<()> {
    let postgres = Postgres::start(&["fsync=off"])?;
    let servers = Servers::start(1, Kind::Sqlite)?;
    see_all_the_same(&postgres, &servers, "portable", &["psycopg", "psycopg2"])
}
