//! A database that is replaced by a copy or a backup resumes with the same rows and sequences.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::sequeld_binary;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, directly, sequeld, status, text, until};

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY)";
const INSERT: &str = "INSERT INTO t DEFAULT VALUES";

/// Stops a server, and empties its database.
fn lose_database(servers: &mut Servers, at: usize) -> Result<()> {
    servers.kill(at)?;
    let postgres = servers.servers[at].postgres.as_ref().context("a PostgreSQL server")?;
    let statements = ["-c", "DROP DATABASE shop (FORCE)", "-c", "CREATE DATABASE shop"];
    postgres.run("psql", &[&["-q", "-d", &postgres.url("postgres")], &statements[..]].concat())?;
    Ok(())
}

fn expect_equal(servers: &Servers, log: &Log, rows: i64) -> Result<()> {
    assert_eq!((log.rows(servers, 0)?, log.rows(servers, 1)?), (rows, rows));
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

#[test]
fn a_database_that_a_write_crashes_alone_takes_a_copy_and_nothing_is_skipped() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, TABLE)?;
    // By name, the key that refuses the DELETE below would come before the one that cascades.
    let keys = "CREATE TABLE team (id int PRIMARY KEY); INSERT INTO team VALUES (1); \
        CREATE TABLE \"it's\" (owner int REFERENCES team ON DELETE CASCADE, assignee int REFERENCES team); \
        INSERT INTO \"it's\" VALUES (1, 1)";
    log.execute(&servers, 0, keys)?;
    assert_eq!(log.rows(&servers, 1)?, 0);
    directly(&servers, 1, "ALTER TABLE t ADD CHECK (pg_terminate_backend(pg_backend_pid()))")?;
    log.execute(&servers, 0, INSERT)?;
    until("the server is stuck", || Ok(status(&servers)?.contains("stuck at position")))?;
    until("the write stays in the log", || {
        Ok(super::replay::skip(&servers)?.contains("server0 has executed it"))
    })?;

    lose_database(&mut servers, 1)?;
    until("ZooKeeper knows that it is gone", || Ok(status(&servers)?.contains("away")))?;
    let (from, database) = (servers.url(0), servers.database(1));
    let copy = ["copy", "--from", &from, "--database", &database, "--zookeeper", &servers.zookeeper];
    let copied = sequeld(&[&copy[..], &["--name", "server1"]].concat())?;
    ensure!(copied.status.success(), "{}", text(&copied));
    servers.restart(1)?;
    log.execute(&servers, 1, INSERT)?;
    log.execute(&servers, 1, "DELETE FROM team")?;
    expect_equal(&servers, &log, 2)
}

/// A dump reads sequences outside of its snapshot, so they may be ahead of its rows.
#[test]
fn a_backup_whose_sequences_are_ahead_is_a_valid_start() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, TABLE)?;
    log.execute(&servers, 0, INSERT)?;
    let postgres = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?;
    let backup = postgres.run("pg_dump", &["-d", &servers.database(0)])?;
    let ahead = backup.replace("'public.t_id_seq', 1,", "'public.t_id_seq', 40,");
    ensure!(ahead != backup, "{backup}");
    log.execute(&servers, 0, INSERT)?;

    lose_database(&mut servers, 1)?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), ahead)?;
    let mut restore = Command::new("psql");
    restore.args(["-X", "-v", "ON_ERROR_STOP=1", "-d", &servers.database(1), "-f"]).arg(file.path());
    let restored = restore.output()?;
    ensure!(restored.status.success(), "{}", text(&restored));
    servers.restart(1)?;
    log.execute(&servers, 1, INSERT)?;
    expect_equal(&servers, &log, 3)
}

/// Until the directory is synced, a power cut can undo the rename that completes the copy.
#[test]
fn a_copied_file_is_complete_only_when_its_directory_is_synced() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    // EINVAL is the answer of a file system that never syncs directories.
    for (error, status, message) in [("EIO", 1, "cannot sync the directory"), ("EINVAL", 0, "is complete")] {
        let folder = tempfile::tempdir()?;
        let mut copy = Command::new("strace");
        copy.args(["-f", "--trace=fsync", &format!("--inject=fsync:error={error}"), "-P"]).arg(folder.path());
        copy.arg(sequeld_binary()?).args(["copy", "--from", &servers.url(0), "--database=shop.db"]);
        copy.args(["--zookeeper", &servers.zookeeper, "--name", error]);
        let copied = copy.current_dir(&folder).output().context("strace must be installed")?;
        let printed = text(&copied);
        ensure!(printed.contains("(INJECTED)") && printed.contains(message), "{printed}");
        assert_eq!(copied.status.code(), Some(status), "{printed}");
    }
    Ok(())
}
