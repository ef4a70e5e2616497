//! Ordinary applications with their default settings, at several servers at once.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorumkv_tests::command::run;
use quorumkv_tests::postgres::binaries;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::super::operator::{Log, text, until};
use super::{FOLDER, answer, converse, ensure_equal};
use crate::python::python;

pub(super) const PACKAGES: &[&str] =
    &["psycopg[binary]==3.3.10", "Django==5.2.20", "SQLAlchemy==2.1.10", "alembic==1.20.1"];

/// The table in which each application stores the names of its writes.
const APPLICATIONS: [(&str, &str); 2] = [("django", "auth_group"), ("sqlalchemy", "orders")];

fn application(python: &Path, action: &str, folder: &Path, port: u16) -> Command {
    let mut command = Command::new(python);
    command.arg(format!("{FOLDER}/applications.py")).arg(action).arg(folder).arg(port.to_string());
    command
}

fn program(name: &str) -> Result<Command> {
    Ok(Command::new(binaries()?.join(name)))
}

/// Runs commands at once, and returns what each prints.
fn run_together(commands: Vec<Command>, meanwhile: impl FnOnce() -> Result<()>) -> Result<Vec<String>> {
    let running: Vec<_> =
        commands.into_iter().map(|mut command| thread::spawn(move || run(&mut command))).collect();
    meanwhile()?;
    running.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a thread has panicked"))?).collect()
}

#[test]
fn django_sqlalchemy_and_alembic_write_exactly_once_while_servers_and_databases_are_killed() -> Result<()> {
    let python = python(PACKAGES)?;
    let mut servers = Servers::start(3, Kind::Postgres)?;
    let (log, folder) = (Log::open(&servers)?, tempfile::tempdir()?);
    let ports: Vec<u16> = (0..3).map(|at| servers.port(at)).collect();
    let command = |action, at: usize| application(&python, action, folder.path(), ports[at]);
    run_together(vec![command("migrate-django", 0), command("migrate-alembic", 1)], || Ok(()))?;
    ensure_equal(&servers)?;

    // Each writes until the file exists.
    let end = folder.path().join("end");
    let mut commands = Vec::new();
    for (action, _) in APPLICATIONS {
        for at in 0..2 {
            commands.push(command(action, at));
            commands.last_mut().context("a command")?.arg(format!("{action}{at}")).arg(&end);
        }
    }
    let observer = log.client(&servers, 2)?;
    converse(&log, &observer, &[("SET sequel.reads = 'sync'", "")]);
    let query = |sql: &str| log.runtime.block_on(answer(&observer, sql));
    let all_make_progress = || {
        for (action, table) in APPLICATIONS {
            for at in 0..2 {
                let count = || {
                    query(&format!("SELECT count(*) FROM {table} WHERE name LIKE '{action}{at}-%'"))
                        .parse::<u32>()
                };
                let before = count()?;
                until(&format!("{action} writes at server {at}"), || Ok(count()? > before))?;
            }
        }
        anyhow::Ok(())
    };
    let mut faults = || {
        // The limit for a write must not include the start of Python, which has no bound on a loaded machine.
        let has_started = |action, at| folder.path().join(format!("{action}{at}.started")).exists();
        while !APPLICATIONS.iter().all(|(action, _)| (0..2).all(|at| has_started(action, at))) {
            thread::sleep(Duration::from_millis(50));
        }
        all_make_progress()?;
        servers.kill(0)?;
        servers.restart(0)?;
        all_make_progress()?;
        let postgres = servers.servers[1].postgres.as_mut().context("PostgreSQL")?;
        postgres.kill();
        postgres.restart()?;
        all_make_progress()
    };
    let printed =
        run_together(commands, || faults().and(std::fs::write(&end, "").map_err(Into::into)))?.concat();

    let names = query("SELECT name FROM auth_group UNION ALL SELECT name FROM orders");
    let mut stored: BTreeSet<&str> = names.split(',').collect();
    for (name, fate) in printed.lines().filter_map(|line| line.split_once(' ')) {
        ensure!(stored.remove(name) || fate == "unknown", "{name} is lost");
    }
    ensure!(stored.is_empty(), "nobody has committed {stored:?}");
    // Each transaction is whole.
    assert_eq!(
        query("SELECT DISTINCT (SELECT count(*) FROM lines WHERE order_id = o.id) FROM orders o"),
        "3"
    );
    assert_eq!(query("SELECT count(*) FROM django_admin_log"), query("SELECT count(*) FROM auth_group"));
    ensure_equal(&servers)
}

#[test]
fn pgbench_initialises_and_runs_at_all_servers_at_once() -> Result<()> {
    let servers = Servers::start(3, Kind::Postgres)?;
    run(program("pgbench")?.args(["-i", &servers.url(0)]))?;
    ensure_equal(&servers)?;
    let mut commands = Vec::new();
    for (at, mode) in ["simple", "extended", "prepared"].into_iter().enumerate() {
        let mut command = program("pgbench")?;
        // Without -n, each would truncate the history.
        command.args(["-n", "-c", "2", "-t", "20", "-M", mode, &servers.url(at)]);
        commands.push(command);
    }
    run_together(commands, || Ok(()))?;
    let log = Log::open(&servers)?;
    let balanced = "SELECT count(*) FROM pgbench_history HAVING sum(delta) = ALL (SELECT sum(abalance) FROM pgbench_accounts \
        UNION SELECT sum(tbalance) FROM pgbench_tellers UNION SELECT sum(bbalance) FROM pgbench_branches)";
    converse(&log, &log.client(&servers, 2)?, &[("SET sequel.reads = 'sync'", ""), (balanced, "120")]);
    ensure_equal(&servers)
}

#[test]
fn pg_restore_restores_what_pg_dump_has_saved() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let postgres = servers.servers[0].postgres.as_ref().context("PostgreSQL")?;
    postgres.create_database("plain")?;
    let source = postgres.url("plain");
    run(program("psql")?.args([
        "-X",
        "-v",
        "ON_ERROR_STOP=1",
        "-f",
        &format!("{FOLDER}/rentals.sql"),
        &source,
    ]))?;
    let archive = tempfile::NamedTempFile::new()?;
    run(program("pg_dump")?.args(["-Fc", &source, "-f"]).arg(archive.path()))?;
    let dump = |url: &str| {
        let script = run(program("pg_dump")?.args(["--exclude-schema=sequel", url]))?;
        // The key of `\restrict` is random. Each table has the triggers of sequeld.
        let is_common = |part: &&str| !part.contains("restrict ") && !part.contains("sequel_");
        anyhow::Ok(script.split("\n\n").map(str::trim).filter(is_common).collect::<String>())
    };
    for options in [&[][..], &["--clean", "--single-transaction"], &["--clean", "--jobs=2"]] {
        let mut restore = program("pg_restore")?;
        let output = restore.args(options).args(["-d", &servers.url(0)]).arg(archive.path()).output()?;
        ensure!(output.status.success() && output.stderr.is_empty(), "{options:?}: {}", text(&output));
        ensure_equal(&servers)?;
        let (restored, saved) = (dump(&servers.url(1))?, dump(&source)?);
        let difference = restored.lines().zip(saved.lines()).find(|(one, other)| one != other);
        ensure!(restored == saved, "{options:?}: {difference:?}");
    }
    Ok(())
}
