//! A write is executed once, however it is spelt, and by whichever way it reaches its object.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::postgres::binaries_18;
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio_postgres::NoTls;

use super::fidelity::{expect_equal, value};
use super::operator::{Log, directly};

#[test]
fn escapes_and_nested_definitions_hide_nothing() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let client = log.client(&servers, 0)?;
    log.execute(&servers, 0, "CREATE TABLE t (v text)")?;
    let body =
        "BEGIN INSERT INTO t VALUES (current_timestamp); RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END";
    let head = "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql AS";
    for definition in [
        format!("{head} E'{}'", body.replace(' ', r"\n")),
        format!("{head} U&'{}' UESCAPE '!'", body.replace('O', "!004F")),
        format!("{head} '{}'", body.replace("; ", "; '\n'")),
        format!("DO $$BEGIN IF true THEN {head} $f${body}$f$; END IF; END$$"),
        format!("DO $$BEGIN EXECUTE $e${head} $f${}$f$ $e$; END$$", body.replace("current_timestamp", "1")),
    ] {
        assert_eq!(value(&log, &client, &[&definition, "SELECT f()"])?, "1", "{definition}");
    }
    for sql in [
        r#"INSERT INTO t VALUES (U&"pg_c\0061talog".U&"n!006Fw" UESCAPE '!'())"#,
        "RESET ALL; INSERT INTO t VALUES (now() || ' ' || gen_random_uuid())",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    assert_eq!(log.rows(&servers, 1)?, 7);
    let view = "CREATE VIEW v AS SELECT DISTINCT ON (1) current_time, (current_date), CAST(current_timestamp(0) AS text), \
        CASE WHEN false THEN NULL ELSE localtime END, localtimestamp::timestamp with time zone";
    let columns =
        "SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = 'v'::regclass";
    let expected = "current_time current_date current_timestamp localtime localtimestamp";
    assert_eq!(value(&log, &client, &[view, columns])?, expected);
    expect_equal(&servers)
}

#[test]
fn indirect_writes_reach_another_database_once_and_never_the_schema_of_sequeld() -> Result<()> {
    let servers = Servers::start_from(2, &binaries_18()?)?;
    let log = Log::open(&servers)?;
    let postgres = servers.servers[0].postgres.as_ref().context("PostgreSQL")?;
    postgres.create_database("far")?;
    postgres.run("psql", &["-d", &postgres.url("far"), "-c", "CREATE TABLE t (n int)"])?;
    let definitions = format!(
        "CREATE EXTENSION postgres_fdw; CREATE EXTENSION dblink; CREATE TABLE t (n int); \
         CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}', dbname 'far'); \
         CREATE USER MAPPING FOR postgres SERVER far; CREATE TABLE parent (n int); \
         CREATE FOREIGN TABLE remote () INHERITS (parent) SERVER far OPTIONS (table_name 't'); \
         CREATE TABLE ruled (n int); CREATE RULE r AS ON INSERT TO ruled DO INSERT INTO remote VALUES (1); \
         CREATE SCHEMA other CREATE TABLE senders (n int) CREATE TABLE sequences (n int); \
         CREATE PROCEDURE run(text) LANGUAGE plpgsql AS $$BEGIN EXECUTE $1; END$$; \
         CREATE PROCEDURE empty_all() LANGUAGE plpgsql AS $$DECLARE r record; BEGIN \
           FOR r IN SELECT * FROM pg_tables WHERE schemaname !~ '^(pg_|information|public)' LOOP \
           EXECUTE format('TRUNCATE %I.%I', r.schemaname, r.tablename); END LOOP; END$$",
        postgres.port()
    );
    log.execute(&servers, 0, &definitions)?;
    for sql in [
        "INSERT INTO ruled VALUES (1)",
        "CALL run('INSERT INTO rem' || 'ote VALUES (1)')",
        "INSERT INTO t SELECT * FROM dblink('far', 'INSERT INTO t VALUES (1) RETURNING n') r (n int)",
        "UPDATE parent SET n = n + 1",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    for (sql, code) in [
        ("CREATE TABLE u (); INSERT INTO ruled VALUES (1); SELECT 1 / 0", "22012"),
        ("DO $$BEGIN CREATE TABLE u (); INSERT INTO ruled VALUES (1); END$$", "0A000"),
        ("DELETE FROM senders", "42P01"),
        ("CALL empty_all()", "42501"),
        ("DROP SCHEMA other, sequel CASCADE", "3F000"),
    ] {
        assert_eq!(log.error(&servers, 0, sql)?.code().code(), code, "{sql}");
    }
    let messages = ["INSERT INTO t VALUES (1)", "DELETE FROM other.senders", "SELECT sum(n) FROM remote"];
    assert_eq!(value(&log, &log.client(&servers, 1)?, &messages)?, "6");
    expect_equal(&servers)
}

#[test]
fn a_write_has_the_settings_of_its_session_however_they_were_set() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let definitions = "CREATE EXTENSION pg_trgm; CREATE ROLE web; CREATE TABLE t (v text PRIMARY KEY); \
        CREATE TABLE child (v text REFERENCES t ON DELETE CASCADE); CREATE TABLE notes (v text); \
        CREATE PROCEDURE run(text) LANGUAGE plpgsql AS $$BEGIN EXECUTE $1; END$$; \
        CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM set_config('app.last', TG_OP, false); RETURN NULL; END$$; \
        CREATE TRIGGER a AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION mark(); \
        CREATE TRIGGER b AFTER DELETE ON child FOR EACH ROW EXECUTE FUNCTION mark(); \
        CREATE FUNCTION who() RETURNS text LANGUAGE sql SET search_path = public AS $$SELECT current_setting('app.who', true)$$; \
        INSERT INTO t VALUES ('a'); INSERT INTO child VALUES ('a'); ALTER DATABASE shop SET TimeZone = 'Asia/Tokyo'";
    log.execute(&servers, 0, definitions)?;
    let note = |expression: &str| format!("INSERT INTO notes VALUES ({expression}) RETURNING v");
    let (zone, who) = (note("current_setting('TimeZone')"), note("coalesce(who(), 'none')"));
    for (messages, expected) in [
        (&["SET TIME ZONE 0", &format!("RESET TIME ZONE; {zone}")][..], "Asia/Tokyo"),
        (&[&format!("SET TIME ZONE 0; RESET ALL; {zone}")], "Asia/Tokyo"),
        (&["SET app.who = 'ann'", &who], "ann"),
        (&[&who], "none"),
        (&["SELECT set_limit(0.75)", &note("show_limit()")], "0.75"),
        (&["CALL run('SET ROLE web')", "SELECT current_user"], "web"),
        (&["INSERT INTO t VALUES ('a') ON CONFLICT (v) DO UPDATE SET v = 'a'", "SHOW app.last"], "UPDATE"),
        (&["DELETE FROM t", "SHOW app.last"], "DELETE"),
    ] {
        assert_eq!(value(&log, &log.client(&servers, 0)?, messages)?, expected, "{messages:?}");
    }
    let client = log.client(&servers, 0)?;
    let set =
        |name: &str| log.runtime.block_on(client.execute(&note("set_config($1, $2, false)"), &[&name, &"x"]));
    set("app.bound")?;
    assert_eq!(value(&log, &client, &["SHOW app.bound"])?, "x");
    assert_eq!(value(&log, &client, &[&note("current_setting('app.' || 'bound')")])?, "x");
    assert_eq!(set("app.it's").expect_err("no plain name").code().map(|code| code.code()), Some("42602"));
    Ok(())
}

#[test]
fn an_ordinary_role_with_options_cannot_lock_its_server_out() -> Result<()> {
    let mut servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    servers.stop(0)?;
    let roles = "CREATE ROLE app LOGIN NOINHERIT; CREATE ROLE migrator ROLE app; DROP SCHEMA sequel CASCADE; \
        GRANT SET ON PARAMETER session_replication_role TO app; \
        ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app, migrator";
    directly(&servers, 0, roles)?;
    let postgres = servers.servers[0].postgres.as_ref().context("PostgreSQL")?;
    let options = "options=-c%20app.site%3Dnorth%20-c%20statement_timeout%3D1h";
    let address = format!("{}?{options}", postgres.url("shop").replace("postgres@", "app@"));
    servers.servers[0].address = Some(address);
    servers.zookeeper += "/second";
    servers.restart(0)?;
    log.execute(&servers, 0, "CREATE TABLE t (id serial, v text); ALTER ROLE app SET role = migrator; GRANT ALL ON t, t_id_seq TO migrator")?;
    for sql in ["REVOKE ALL ON SEQUENCE t_id_seq FROM app", "REVOKE ALL ON sequel.applied FROM app"] {
        assert_eq!(log.error(&servers, 0, &format!("SET ROLE NONE; {sql}"))?.code().code(), "42501", "{sql}");
    }
    let insert = "INSERT INTO t (v) VALUES (concat_ws(' ', current_user, current_setting('app.site'), current_setting('app.who', true))) RETURNING v";
    assert_eq!(value(&log, &log.client(&servers, 0)?, &[insert])?, "migrator north");
    // The options of a client are added to those of `--database`.
    let url = format!("{}?options=-c%20app.who%3Dann", servers.url(0));
    let (client, connection) = log.runtime.block_on(tokio_postgres::connect(&url, NoTls))?;
    log.runtime.spawn(connection);
    assert_eq!(value(&log, &client, &[insert])?, "migrator north ann");
    assert_eq!(value(&log, &client, &["SHOW statement_timeout"])?, "1h");
    Ok(())
}

#[test]
fn writes_that_affect_the_executing_session_or_its_schema_stop_no_server() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let definitions = "CREATE TABLE t (v text); CREATE PUBLICATION everything FOR ALL TABLES; \
        CREATE PROCEDURE run(text) LANGUAGE plpgsql AS $$BEGIN INSERT INTO t VALUES ('a'); EXECUTE $1; END$$";
    log.execute(&servers, 0, definitions)?;
    for _ in 0..2 {
        for command in ["DEALLOCATE ALL", "SET idle_in_transaction_session_timeout = 60000"] {
            log.execute(&servers, 0, &format!("CALL run('{command}')"))?;
        }
        assert_eq!(log.error(&servers, 0, "CALL run('EXECUTE missing')")?.code().code(), "26000");
    }
    assert_eq!(log.rows(&servers, 0)?, 4);
    ensure!(!servers.log(0).contains("stuck"), "{}", servers.log(0));

    let client = log.client(&servers, 0)?;
    let insert = |literal: &str| {
        let sql = format!("INSERT INTO t VALUES ({literal}) RETURNING v");
        value(&log, &client, &["SET standard_conforming_strings = off", &sql])
    };
    assert_eq!(insert(r"'it''s \\'")?, r"it's \");
    assert_eq!(insert(r"'it\'s current_date, isn\'t it'")?, "it's current_date, isn't it");

    log.execute(&servers, 0, "DROP SCHEMA public CASCADE")?;
    for sql in ["CREATE TABLE lost (n int)", "CREATE FUNCTION lost() RETURNS int RETURN 1"] {
        assert_eq!(log.error(&servers, 0, sql)?.code().code(), "3F000", "{sql}");
    }
    log.execute(&servers, 0, "CREATE SCHEMA other CREATE TABLE t (n int)")
}
