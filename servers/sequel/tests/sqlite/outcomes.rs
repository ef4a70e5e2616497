//! A server whose database does not fit an acknowledged write stops before that write.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::probe::http_get;
use quorumkv_tests::sequeld::{Kind, Servers};

use crate::operator::{Log, directly, sequeld, status, text, until};

const WRITE: &str = "UPDATE t SET n = n + 10";

/// Makes a write change two rows on server 0 and one on each of the others. Returns its position.
fn diverge(servers: &mut Servers, log: &Log, is_of_0_3_0: bool) -> Result<String> {
    let others = 1..servers.servers.len();
    log.execute(servers, 0, "CREATE TABLE t (n int); INSERT INTO t VALUES (1), (2)")?;
    for at in others.clone() {
        assert_eq!(log.rows(servers, at)?, 2);
        directly(servers, at, "DELETE FROM t WHERE n = 2")?;
        // If server 0 stalled, this one would record its outcome.
        servers.stop(at)?;
    }
    let named = if is_of_0_3_0 {
        log.order_as_0_3_0(&[&[WRITE]])?;
        log.rows(servers, 0)?;
        format!("({WRITE}) has the outcome \"UPDATE 1\" here, and \"UPDATE 2\" is recorded")
    } else {
        log.execute(servers, 0, WRITE)?;
        "the row of \"t\" with the key (2) is missing".to_owned()
    };
    others.clone().try_for_each(|at| servers.spawn(at))?;
    let mut shown = String::new();
    until("the others name the write", || {
        shown = status(servers)?;
        Ok([&named, "diverged"].iter().all(|text| shown.matches(text).count() == others.len()))
    })?;
    stuck_at(&shown).context("a position")
}

fn stuck_at(status: &str) -> Option<String> {
    Some(status.split("stuck at position ").nth(1)?.split(':').next()?.to_owned())
}

/// A metric of server 0.
fn metric(servers: &Servers, name: &str) -> Result<String> {
    let log = servers.log(0);
    let address = log.split("metrics at http://").nth(1).and_then(|rest| rest.split('/').next());
    let page = http_get(address.context("an admin port")?.parse()?, "127.0.0.1", "/metrics")?;
    let prefix = format!("sequeld_{name} ");
    Ok(page.lines().find_map(|line| line.strip_prefix(&prefix)).context(prefix.clone())?.to_owned())
}

fn sum(servers: &Servers, at: usize) -> Result<i64> {
    Ok(rusqlite::Connection::open(servers.database(at))?
        .query_row("SELECT sum(n) FROM t", [], |row| row.get(0))?)
}

#[test]
fn the_acknowledged_outcome_wins_against_a_majority_until_a_repair_or_a_copy() -> Result<()> {
    let mut servers = Servers::start_with(3, Kind::Sqlite, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    let position = diverge(&mut servers, &log, false)?;
    assert_eq!(log.error(&servers, 1, "SELECT 1")?.code().code(), "57P03");
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(!compared.status.success(), "{}", text(&compared));
    log.execute(&servers, 0, "INSERT INTO t VALUES (100)")?;

    // The decision binds a restarted server, even while its author is offline.
    servers.kill(0)?;
    servers.kill(1)?;
    servers.spawn(1)?;
    until("it stops again", || {
        Ok(servers.log(1).contains(&format!("stuck at position {position}: the changes of a write")))
    })?;
    ensure!(!servers.log(1).contains("listening on"), "it has served after its restart");
    assert_eq!((sum(&servers, 1)?, sum(&servers, 2)?), (1, 1), "nothing of the write is committed");

    until("the repair gets the lock", || Ok(directly(&servers, 1, "INSERT INTO t VALUES (2)").is_ok()))?;
    servers.wait_until_serving(1)?;
    assert_eq!(sum(&servers, 1)?, 123);

    servers.kill(2)?;
    let file = servers.database(2);
    for end in ["", "-wal", "-shm"] {
        // SQLite deletes the last two when the file is closed.
        let _ = fs::remove_file(format!("{file}{end}"));
    }
    let from = servers.url(1);
    let copy = [
        "copy",
        "--from",
        &from,
        "--database",
        &file,
        "--zookeeper",
        &servers.zookeeper,
        "--name",
        "server2",
    ];
    until("it has a copy", || Ok(sequeld(&copy)?.status.success()))?;
    servers.restart(2)?;
    assert_eq!(sum(&servers, 2)?, 123);
    Ok(())
}

#[test]
fn an_operator_discards_outcomes_that_no_remaining_database_reproduces() -> Result<()> {
    let mut servers = Servers::start_with(2, Kind::Sqlite, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    let position = diverge(&mut servers, &log, true)?;
    for step in [100, 1_000, 10_000] {
        log.order_as_0_3_0(&[&[&format!("UPDATE t SET n = n + {step}")]])?;
    }
    log.rows(&servers, 0)?;
    servers.kill(0)?;
    let forget = ["forget", "--zookeeper", &servers.zookeeper, "--name", "server0"];
    until("it is forgotten", || Ok(sequeld(&forget)?.status.success()))?;
    let skip = ["skip", "--zookeeper", &servers.zookeeper, "--position", &position];
    let refused = sequeld(&skip)?;
    ensure!(
        !refused.status.success() && text(&refused).contains("may have been acknowledged"),
        "{}",
        text(&refused)
    );
    // Each later record depends on the lost database too.
    let mut passed = None;
    for (flags, expected) in [
        (&["--outcomes-only"][..], "with recorded outcomes: 3."),
        (&["--force"], "removed: \"UPDATE t SET n = n + 100\""),
        (&["--outcomes-only", "--discard-later"], "were discarded: 1"),
    ] {
        let mut shown = String::new();
        until(expected, || {
            let position = stuck_at(&status(&servers)?).filter(|position| Some(position) != passed.as_ref());
            let Some(position) = position else { return Ok(false) };
            let output = sequeld(&[&skip[..4], &[&position], flags].concat())?;
            shown = text(&output);
            if output.status.success() {
                passed = Some(position);
            }
            Ok(output.status.success())
        })?;
        ensure!(shown.contains(expected), "{shown}");
    }
    until("it serves again", || Ok(log.rows(&servers, 1).is_ok()))?;
    assert_eq!(sum(&servers, 1)?, 11_011);
    Ok(())
}

#[test]
fn a_refused_decision_shows_in_the_status_and_a_divergence_in_the_metrics() -> Result<()> {
    let servers = Servers::start_with(1, Kind::Sqlite, &["--admin-port", "0"])?;
    let log = Log::open(&servers)?;
    // An ephemeral znode can have no children.
    let folder = "/sequel/outcomes/0";
    log.runtime.block_on(log.session.create("/sequel/outcomes", b""))?;
    ensure!(log.runtime.block_on(log.session.create_ephemeral(folder, b""))?);
    let client = log.client(&servers, 0)?;
    log.runtime.spawn(async move { client.batch_execute("CREATE TABLE t (n int)").await });
    until("it says why", || Ok(status(&servers)?.contains("ZooKeeper refuses to store the decision")))?;
    log.runtime.block_on(log.session.delete(folder))?;
    until("it has executed the write", || Ok(log.rows(&servers, 0).is_ok()))?;

    assert_eq!(metric(&servers, "diverged")?, "0");
    // The metric may lag behind the last read, which has a position too.
    for position in 0..=metric(&servers, "position")?.parse::<u64>()? + 1 {
        log.runtime.block_on(log.session.create(&format!("{folder}/{position}"), b"DELETE 9"))?;
    }
    log.order_as_0_3_0(&[&["DELETE FROM t"]])?;
    until("it has diverged", || Ok(metric(&servers, "diverged")? == "1"))?;
    let position = metric(&servers, "position")?;
    let skip = ["skip", "--zookeeper", &servers.zookeeper, "--position", &position, "--outcomes-only"];
    until("the record is discarded", || Ok(sequeld(&skip)?.status.success()))?;
    until("it serves again", || Ok(metric(&servers, "serving")? == "1"))?;
    assert_eq!(metric(&servers, "diverged")?, "0");
    Ok(())
}
