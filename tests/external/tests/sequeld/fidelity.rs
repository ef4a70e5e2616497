//! A write behaves as in plain PostgreSQL, or is rejected explicitly.

use std::error::Error;

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::operator::{Log, directly, sequeld, text};

/// Sends these messages, and returns the first value of the last one.
pub(super) fn value(log: &Log, client: &Client, messages: &[&str]) -> Result<String> {
    let mut answers = Vec::new();
    for sql in messages {
        answers = log.runtime.block_on(client.simple_query(sql)).with_context(|| (*sql).to_owned())?;
    }
    let first = answers.iter().find_map(|answer| match answer {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(first.unwrap_or_default().to_owned())
}

pub(super) fn expect_equal(servers: &Servers) -> Result<()> {
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

#[test]
fn a_function_that_catches_all_errors_still_writes() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let function = |name| {
        format!(
            "CREATE FUNCTION {name}() RETURNS int LANGUAGE plpgsql AS \
             $$BEGIN INSERT INTO t VALUES (1); RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END$$"
        )
    };
    directly(&servers, 0, &function("earlier"))?;
    log.execute(
        &servers,
        0,
        &format!(
            "CREATE TABLE t (n int); {}; CREATE VIEW v AS SELECT later(); CREATE VIEW w AS SELECT earlier()",
            function("later")
        ),
    )?;
    let client = log.client(&servers, 0)?;
    for sql in ["SELECT earlier()", "SELECT later()", "TABLE v", "TABLE w"] {
        assert_eq!(value(&log, &client, &[sql])?, "1", "{sql}");
    }
    for sql in ["BEGIN; SELECT earlier()", "BEGIN; SELECT later()"] {
        assert_eq!(value(&log, &client, &[sql])?, "1", "{sql}");
        log.runtime.block_on(client.batch_execute("COMMIT"))?;
    }
    assert_eq!(value(&log, &client, &["PREPARE p AS SELECT earlier()", "EXECUTE p"])?, "1");
    assert_eq!(log.rows(&servers, 0)?, 7);
    Ok(())
}

#[test]
fn a_prepared_write_keeps_its_types_on_every_server() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    // From here on, the two databases give different OIDs to the same type.
    directly(&servers, 1, "CREATE TYPE other AS ENUM (); DROP TYPE other")?;
    log.execute(&servers, 0, "CREATE TYPE state AS ENUM ('open'); CREATE TABLE t (n int, s state)")?;
    let client = log.client(&servers, 0)?;
    log.runtime.block_on(async {
        let insert = client.prepare("INSERT INTO t (n) VALUES ($1)").await?;
        let returning = client.prepare("INSERT INTO t (n) VALUES (1500) RETURNING *").await?;
        let state = returning.columns()[1].type_().clone();
        client.execute(&returning, &[]).await?;
        client.batch_execute("ALTER TABLE t ALTER n TYPE real").await?;
        client.execute(&insert, &[&1500_i32]).await?;
        let refused = client.execute(&returning, &[]).await.err().context("its columns have changed")?;
        assert_eq!(refused.code().map(|code| code.code()), Some("0A000"));
        let typed = client.prepare_typed("INSERT INTO t VALUES (1500, $1)", &[state]).await?;
        client.execute(&typed, &[&Label("open")]).await?;
        anyhow::Ok(())
    })?;
    let query = ["SET sequel.reads = 'sync'", "SELECT sum(n) || ' ' || count(s) FROM t"];
    assert_eq!(value(&log, &log.client(&servers, 1)?, &query)?, "4500 1");
    Ok(())
}

/// A value of any enum.
#[derive(Debug)]
struct Label(&'static str);

impl ToSql for Label {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

#[test]
fn settings_pass_between_a_session_and_its_writes() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let definitions = "CREATE ROLE web; CREATE TABLE t (who text DEFAULT current_setting('app.who', true)); GRANT ALL ON t TO web; \
        CREATE FUNCTION choose(k text, v text) RETURNS text RETURN set_config('app.' || k, v, false); \
        CREATE PROCEDURE act(v text) LANGUAGE plpgsql AS $$BEGIN PERFORM set_config('app.who', v, false); END$$; \
        ALTER DATABASE shop SET app.region = 'north'";
    log.execute(&servers, 0, definitions)?;
    let insert = "INSERT INTO t DEFAULT VALUES RETURNING who";
    for (messages, expected) in [
        (&["SELECT choose('who', 'ann')", insert][..], "ann"),
        (&["SELECT choose('x', 'y')", "INSERT INTO t VALUES (current_setting('app.x')) RETURNING who"], "y"),
        (&["INSERT INTO t VALUES (current_setting('app.' || 'region')) RETURNING who"], "north"),
        (
            &["SET xmlbinary = hex", "INSERT INTO t VALUES (xmlelement(name a, 'x'::bytea)) RETURNING who"],
            "<a>78</a>",
        ),
        (&[r"CALL act('it''s \')", insert], r"it's \"),
        (&["SET app.who = 'ann'", "SET app.who = 'bob'; CALL act('ann')", "SHOW app.who"], "ann"),
        (&["DO $$BEGIN SET ROLE web; END$$", "SELECT current_user"], "web"),
        (&["DO $$BEGIN SET LOCAL ROLE web; END$$", "SELECT current_user"], "postgres"),
        (&["INSERT INTO t VALUES (choose('who', 'ann'))", "SHOW app.who"], "ann"),
        (&["SET LOCAL app.who = 'a'; CALL act('b')", "SHOW app.who"], "b"),
    ] {
        assert_eq!(value(&log, &log.client(&servers, 0)?, messages)?, expected, "{messages:?}");
    }
    Ok(())
}

#[test]
fn unusual_statements_get_a_clear_answer_and_leave_equal_databases() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    for sql in [
        "CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE)",
        "INSERT INTO t (n) VALUES (1), (1), (2) ON CONFLICT DO NOTHING",
        "DELETE FROM t WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)",
        "BEGIN; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; UPDATE t SET n = 7; COMMIT",
        "SELECT * FROM t FOR UPDATE NOWAIT",
        "VACUUM ANALYZE t",
        "REINDEX TABLE t",
        "DROP TABLE IF EXISTS senders",
        "CREATE TABLE senders (n int); INSERT INTO senders VALUES (1)",
        "DO $$BEGIN WHILE clock_timestamp() < now() + '0.1s' LOOP END LOOP; END$$",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    for (sql, code) in [
        ("INSERT INTO", "42601"),
        ("DO $$BEGIN DELETE FROM t; COMMIT; END$$", "2D000"),
        ("BEGIN; DELETE FROM t; PREPARE TRANSACTION 'a'", "0A000"),
        ("CREATE DATABASE other", "0A000"),
        ("CREATE TABLESPACE fast LOCATION '/fast'", "0A000"),
        ("ALTER SYSTEM SET work_mem = '8MB'", "0A000"),
        ("ALTER TABLE sequel.applied ADD n int", "42501"),
        ("DELETE FROM sequel.applied", "42501"),
        ("DELETE FROM applied", "42P01"),
        ("SET search_path = missing; CREATE TABLE lost (n int)", "3F000"),
    ] {
        assert_eq!(log.error(&servers, 0, sql)?.code().code(), code, "{sql}");
    }
    assert_eq!(value(&log, &log.client(&servers, 0)?, &["SELECT string_agg(t::text, '') FROM t"])?, "(3,7)");
    expect_equal(&servers)
}

#[test]
fn a_server_that_replays_has_the_outcomes_of_the_others() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let definitions = "CREATE TABLE parent (id int PRIMARY KEY); \
        CREATE TABLE t (id int CONSTRAINT fk REFERENCES parent DEFERRABLE INITIALLY DEFERRED, price int); \
        CREATE TABLE u (id int CONSTRAINT fk REFERENCES parent, other int CONSTRAINT early REFERENCES parent DEFERRABLE); \
        CREATE FUNCTION positive() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ASSERT NEW.price > 0; RETURN NEW; END$$; \
        CREATE TRIGGER positive BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION positive()";
    log.execute(&servers, 0, definitions)?;
    let write = |n| format!("INSERT INTO t VALUES ({n}, 5); INSERT INTO parent VALUES ({n})");
    log.execute(&servers, 0, &write(0))?;
    log.execute(&servers, 0, "ALTER TABLE t ALTER price TYPE bigint")?;
    assert_eq!(log.rows(&servers, 1)?, 1);
    servers.kill(1)?;
    (1..30).try_for_each(|n| log.execute(&servers, 0, &write(n)))?;
    let early = "INSERT INTO u (other) VALUES (99); INSERT INTO parent VALUES (99)";
    assert_eq!(log.error(&servers, 0, early)?.code().code(), "23503");
    servers.restart(1)?;
    assert_eq!(log.rows(&servers, 1)?, 30);
    expect_equal(&servers)
}

#[test]
fn reads_get_the_clock_the_names_of_time_keywords_and_large_rows() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let client = log.client(&servers, 0)?;
    let definitions = "CREATE VIEW v AS SELECT current_date, localtime(0) FROM current_timestamp; \
        CREATE FUNCTION moves() RETURNS bool LANGUAGE plpgsql AS \
        $$DECLARE start timestamptz := clock_timestamp(); BEGIN PERFORM pg_sleep(0.01); RETURN clock_timestamp() > start; END$$";
    let query = r#"SELECT moves() FROM v WHERE "current_date" IS NOT NULL AND "localtime" IS NOT NULL"#;
    assert_eq!(value(&log, &client, &[definitions, query])?, "t");
    assert_eq!(value(&log, &client, &["SELECT repeat('x', 68000000)"])?.len(), 68_000_000);
    Ok(())
}
