//! Statements that mean the same through a server as in SQLite itself, or are refused.

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use crate::operator::{Log, sequeld, text, until};

#[test]
fn comments_and_quoted_names_keep_the_where_and_counters_do_not_answer_0() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(
        &servers,
        0,
        "CREATE TABLE t (id INTEGER PRIMARY KEY, [a--b], `it's`); CREATE TABLE temp (n)",
    )?;
    log.execute(&servers, 0, "INSERT INTO t (id, `it's`) VALUES (1, 'a::b'), (2, ''), (3, ''), (4, '')")?;
    log.execute(&servers, 0, "DELETE FROM t /* jobs/*.sql */ WHERE id = '4'::int")?;
    log.execute(&servers, 0, "DELETE FROM t WHERE [a--b] IS NULL AND `it's` = 'a:' || ':b'")?;
    assert_eq!(log.rows(&servers, 0)?, 2);
    for sql in ["SELECT last_insert_rowid()", "SELECT changes()", "UPDATE t SET id = last_insert_rowid()"] {
        assert_eq!(log.error(&servers, 0, sql)?.code().code(), "55000", "{sql}");
    }
    assert_eq!(log.error(&servers, 0, "ALTER TABLE t RENAME TO [_Sequel_x]")?.code().code(), "42501");
    Ok(())
}

#[test]
fn virtual_tables_take_rows_before_and_after_a_restart() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE VIRTUAL TABLE t USING fts5(text)")?;
    log.execute(&servers, 0, "CREATE VIRTUAL TABLE box USING rtree(id, low, high)")?;
    servers.kill(1)?;
    for n in 0..20 {
        log.execute(
            &servers,
            0,
            &format!("INSERT INTO t VALUES ('word{n}'); INSERT INTO box VALUES ({n}, 1, 2)"),
        )?;
    }
    servers.restart(1)?;
    assert_eq!(log.rows(&servers, 1)?, 20);
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

#[test]
fn a_stopping_server_answers_every_write_that_it_executes() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (id INTEGER PRIMARY KEY)")?;
    let mut writers = Vec::new();
    for _ in 0..8 {
        let client = log.client(&servers, 0)?;
        writers.push(log.runtime.spawn(async move {
            let mut acknowledged = 0;
            while client.batch_execute("INSERT INTO t DEFAULT VALUES").await.is_ok() {
                acknowledged += 1;
            }
            acknowledged
        }));
    }
    until("the writers have begun", || Ok(log.rows(&servers, 1)? > 20))?;
    servers.stop(0)?;
    let acknowledged: i64 = log.runtime.block_on(futures::future::try_join_all(writers))?.iter().sum();
    assert_eq!(log.rows(&servers, 1)?, acknowledged);
    Ok(())
}
