//! Warnings based on PostgreSQL's catalog: they appear where databases would diverge, and not for safe
//! writes.

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use rustix::process::{Pid, Signal, kill_process};

use super::operator::{Log, directly, sequeld, status, text, until};

const SHOP: &str = "
    CREATE TABLE items (sku text PRIMARY KEY, place int UNIQUE, weight float8, price numeric, note text);
    CREATE TABLE lines (bill int, number int, sku text, PRIMARY KEY (bill, number));
    CREATE TABLE archive (sku text, price numeric);
    CREATE TABLE tickets (id serial PRIMARY KEY, sku text);
    CREATE TABLE queue (id int PRIMARY KEY, rank int, UNIQUE (rank) DEFERRABLE);
    CREATE TABLE bins (id int PRIMARY KEY, total int, last int);
    CREATE TABLE parts (id int PRIMARY KEY, bin int REFERENCES bins ON DELETE CASCADE, n int);
    CREATE TABLE counted (id int PRIMARY KEY, n int);
    CREATE TABLE latest (id int PRIMARY KEY, n int);
    CREATE FUNCTION ticket(text) RETURNS int LANGUAGE sql AS 'INSERT INTO tickets (sku) VALUES ($1) RETURNING id';
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM ticket(OLD.id::text); RETURN NULL; END$$;
    CREATE TRIGGER audited AFTER UPDATE OR DELETE ON parts FOR EACH ROW EXECUTE FUNCTION audit();
    CREATE FUNCTION add() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN UPDATE bins SET total = total + NEW.n; RETURN NULL; END$$;
    CREATE TRIGGER added AFTER UPDATE ON counted FOR EACH ROW EXECUTE FUNCTION add();
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN UPDATE bins SET last = NEW.n; RETURN NULL; END$$;
    CREATE TRIGGER kept AFTER UPDATE ON latest FOR EACH ROW EXECUTE FUNCTION keep();
    CREATE TABLE users (email text, org int, deleted timestamptz);
    CREATE UNIQUE INDEX ON users (email) WHERE deleted IS NULL;
    CREATE DOMAIN token AS uuid DEFAULT gen_random_uuid();
    CREATE TABLE tokens (sku text, value token);
    CREATE TABLE events (id int) PARTITION BY RANGE (id);
    CREATE TABLE all_events PARTITION OF events DEFAULT;
    CREATE TRIGGER of_partition AFTER DELETE ON all_events FOR EACH ROW EXECUTE FUNCTION audit();
    CREATE FUNCTION counter() RETURNS int LANGUAGE sql AS 'UPDATE bins SET total = total + 1 WHERE id = 1 RETURNING total';
    CREATE FUNCTION first_wins(text) RETURNS void LANGUAGE sql AS 'INSERT INTO items (sku) VALUES ($1) ON CONFLICT DO NOTHING';
    CREATE FUNCTION weigh(int) RETURNS void LANGUAGE sql AS 'UPDATE items SET weight = weight + $1 / 7.0';
    CREATE FUNCTION highest() RETURNS numeric LANGUAGE sql AS 'SELECT max(price) FROM archive';
    CREATE FUNCTION highest_before() RETURNS numeric LANGUAGE sql STABLE AS 'SELECT max(price) FROM archive';
    CREATE TABLE list (id int PRIMARY KEY, place int);
    CREATE FUNCTION append() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.place := (SELECT count(*) FROM list); RETURN NEW; END$$;
    CREATE TRIGGER appended BEFORE INSERT ON list FOR EACH ROW EXECUTE FUNCTION append();
    CREATE VIEW sold AS SELECT t.id, l.bill FROM tickets t JOIN lines l USING (sku);
    CREATE VIEW open_tickets AS TABLE tickets;
    CREATE FUNCTION who() RETURNS int LANGUAGE sql AS $$SELECT pg_backend_pid()$$;
    CREATE FUNCTION asker() RETURNS int RETURN who()";

/// Writes, each with what its warning names.
const UNSAFE: &[(&str, &str)] = &[
    ("UPDATE items SET place = place + 1", "place is unique"),
    ("INSERT INTO archive (price) SELECT sum(weight * 2) FROM items", "floating-point"),
    ("INSERT INTO tickets (sku) SELECT sku FROM items", "INSERT … SELECT"),
    ("INSERT INTO tickets (sku) SELECT sku FROM items ORDER BY place", "INSERT … SELECT"),
    (
        "INSERT INTO tickets (sku) SELECT sku FROM items i JOIN lines l USING (sku) ORDER BY i.sku",
        "INSERT … SELECT",
    ),
    (
        "INSERT INTO items (sku, place) SELECT sku, number FROM lines ON CONFLICT DO NOTHING",
        "INSERT … SELECT",
    ),
    ("DELETE FROM lines WHERE bill = (SELECT bill FROM lines ORDER BY number LIMIT 1)", "LIMIT"),
    ("UPDATE items SET note = l.bill FROM lines l WHERE l.sku = items.sku", "UPDATE … FROM"),
    ("UPDATE archive SET price = ticket(sku)", "from a function"),
    ("UPDATE parts SET n = 1 WHERE bin = 1", "the trigger audited"),
    ("DELETE FROM bins WHERE id = 1", "the trigger audited"),
    ("DELETE FROM events", "the trigger of_partition"),
    ("UPDATE items SET (note, place) = ('a', place + 1)", "place is unique"),
    ("INSERT INTO tokens (sku) SELECT sku FROM items", "INSERT … SELECT"),
    (
        "MERGE INTO archive a USING items i ON a.sku = i.note WHEN MATCHED THEN UPDATE SET price = random()",
        "MERGE",
    ),
    ("ALTER TABLE archive ADD asked int DEFAULT who()", "who() uses pg_backend_pid()"),
    (
        "MERGE INTO tickets t USING items i ON t.sku = i.sku WHEN NOT MATCHED THEN INSERT (sku) VALUES (i.sku)",
        "MERGE",
    ),
    ("UPDATE archive SET price = counter()", "from a function"),
    ("UPDATE archive SET price = highest() + 1", "from a function"),
    ("SELECT first_wins(sku) FROM archive; DELETE FROM queue", "from a function"),
    ("SELECT weigh(rank) FROM queue; DELETE FROM queue", "from a function"),
    ("INSERT INTO list SELECT id FROM queue", "INSERT … SELECT"),
    (
        "CREATE FUNCTION any_item() RETURNS text LANGUAGE sql AS 'SELECT sku FROM items;'",
        "the first of its rows",
    ),
    ("INSERT INTO archive (price) SELECT bill FROM sold ORDER BY id LIMIT 1", "LIMIT"),
    ("INSERT INTO open_tickets (sku) SELECT sku FROM items", "INSERT … SELECT"),
    ("CREATE RULE noted AS ON UPDATE TO queue DO ALSO INSERT INTO tickets DEFAULT VALUES", "a rule"),
    ("UPDATE latest SET n = id", "the trigger kept"),
    ("INSERT INTO archive (price) VALUES (asker())", "asker() uses pg_backend_pid()"),
    ("INSERT INTO old (at) VALUES (DEFAULT)", "the default of at"),
    ("INSERT INTO old DEFAULT VALUES", "the default of at uses pg_catalog.now()"),
    ("INSERT INTO archive (sku) VALUES (stamp())", "stamp() uses current_date"),
];

const SAFE: &[&str] = &[
    "UPDATE items SET place = place + 1 WHERE sku = 'a'",
    "UPDATE items SET place = NULL, note = note || 'x'",
    "UPDATE users SET deleted = now() WHERE org = 1",
    "UPDATE archive SET price = highest_before() + 1",
    "CREATE FUNCTION note_of(wanted text) RETURNS text LANGUAGE sql AS 'SELECT note FROM items WHERE sku = wanted'",
    "UPDATE queue SET rank = rank + 1",
    "INSERT INTO archive (price) SELECT sum(weight::numeric) + sum(price) FROM items",
    "INSERT INTO archive SELECT sku, price FROM items",
    "INSERT INTO tickets (id, sku) SELECT place, sku FROM items",
    "INSERT INTO tickets (sku) SELECT sku FROM items ORDER BY price DESC, sku",
    "INSERT INTO tickets (sku) SELECT i.note FROM lines l JOIN items i ON i.sku = l.sku WHERE l.bill = 1 ORDER BY l.number",
    "INSERT INTO archive SELECT sku, row_number() OVER (PARTITION BY bill ORDER BY number) FROM lines",
    "UPDATE lines SET sku = i.note FROM items i WHERE i.sku = lines.sku",
    "UPDATE lines SET sku = random() WHERE (\"lines\".\"bill\" = 1 AND \"lines\".\"number\" = 2)",
    "UPDATE parts SET n = 1 WHERE id = 1",
    "UPDATE counted SET n = n + 1",
    "INSERT INTO old (at) VALUES (now())",
    "CREATE OR REPLACE FUNCTION stamp() RETURNS text LANGUAGE sql AS 'SELECT current_date::text'",
    "INSERT INTO archive (sku) VALUES (stamp())",
];

#[test]
fn warnings_follow_keys_defaults_triggers_and_functions() -> Result<()> {
    let servers = Servers::start_with(1, Kind::Postgres, &["--strict"])?;
    let log = Log::open(&servers)?;
    directly(&servers, 0, "CREATE TABLE old (at timestamptz DEFAULT now())")?;
    directly(
        &servers,
        0,
        "CREATE FUNCTION stamp() RETURNS text LANGUAGE sql AS 'SELECT current_date::text'",
    )?;
    let lenient = log.client(&servers, 0)?;
    log.runtime.block_on(lenient.batch_execute("SET sequel.strict = off"))?;
    log.runtime.block_on(lenient.batch_execute(SHOP))?;
    for (sql, name) in UNSAFE {
        let refused = log.error(&servers, 0, sql)?;
        ensure!(refused.code().code() == "0A000" && refused.message().contains(name), "{sql}: {refused}");
    }
    for sql in SAFE {
        log.execute(&servers, 0, sql).map_err(|error| error.context(*sql))?;
    }

    let checked = text(&sequeld(&["check", "--database", &servers.database(0)])?);
    ensure!(checked.contains("asker() uses pg_backend_pid()") && !checked.contains("stamp()"), "{checked}");

    // A prepared statement is checked again when a definition has changed.
    let strict = log.client(&servers, 0)?;
    let prepared = log.runtime.block_on(strict.prepare("UPDATE archive SET price = price + $1::int"))?;
    log.runtime.block_on(strict.execute(&prepared, &[&1]))?;
    log.execute(&servers, 0, "TRUNCATE archive; ALTER TABLE archive ADD UNIQUE (price)")?;
    let refused = log.runtime.block_on(strict.execute(&prepared, &[&1])).expect_err("price is unique now");
    ensure!(format!("{refused:?}").contains("price is unique"), "{refused:?}");
    Ok(())
}

/// The warning is a true positive: with a different physical row order on one server, only the write without
/// a warning leaves the databases equal.
#[test]
fn rows_in_another_order_make_databases_differ_only_after_a_warning() -> Result<()> {
    let servers = Servers::start_with(2, Kind::Postgres, &["--strict"])?;
    let log = Log::open(&servers)?;
    let tables = "CREATE TABLE t (code int PRIMARY KEY); CREATE INDEX backwards ON t (code DESC); CREATE TABLE u (id serial, code int)";
    log.execute(&servers, 0, tables)?;
    log.execute(&servers, 0, "INSERT INTO t SELECT generate_series(1, 9)")?;
    assert_eq!(log.rows(&servers, 1)?, 9);
    directly(&servers, 1, "CLUSTER t USING backwards")?;
    let are_equal =
        || Ok::<_, anyhow::Error>(sequeld(&["compare", "--zookeeper", &servers.zookeeper])?.status.success());
    log.execute(&servers, 0, "INSERT INTO u (code) SELECT code FROM t ORDER BY code")?;
    ensure!(are_equal()?);

    let unordered = "INSERT INTO u (code) SELECT code FROM t";
    assert_eq!(log.error(&servers, 0, unordered)?.code().code(), "0A000");
    let lenient = log.client(&servers, 0)?;
    log.runtime.block_on(lenient.batch_execute("SET sequel.strict = off"))?;
    log.runtime.block_on(lenient.batch_execute(unordered))?;
    ensure!(!are_equal()?);
    Ok(())
}

#[test]
fn another_installation_is_named_and_another_kind_of_database_refused() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    until("both are known", || Ok(status(&servers)?.matches("serves").count() == 2))?;
    ensure!(!status(&servers)?.contains("the servers differ in"));
    servers.kill(1)?;
    let postgres = servers.servers[1].postgres.as_ref().expect("a PostgreSQL server");
    let other = "CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'";
    postgres
        .run("psql", &["-d", &postgres.url("postgres"), "-c", "DROP DATABASE shop (FORCE)", "-c", other])?;
    servers.restart(1)?;
    until("the server logs the difference", || {
        Ok(servers.log(1).contains("the servers differ in collation"))
    })?;
    until("the list of servers says so too", || {
        Ok(status(&servers)?.contains("the servers differ in collation"))
    })?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("shop.db").display().to_string();
    let refused =
        sequeld(&["--port", "0", "--name", "other", "--database", &file, "--zookeeper", &servers.zookeeper])?;
    ensure!(text(&refused).contains("are for PostgreSQL, and this database is SQLite"), "{}", text(&refused));
    Ok(())
}

#[test]
fn writes_continue_while_the_definitions_cannot_be_read() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int); INSERT INTO t VALUES (1)")?;
    let reader = "SELECT pid::text FROM pg_stat_activity WHERE application_name = 'sequeld definitions'";
    let pid: String = log.runtime.block_on(log.client(&servers, 0)?.query_one(reader, &[]))?.get(0);
    let pid = Pid::from_raw(pid.parse()?).expect("a process");
    kill_process(pid, Signal::STOP)?;
    let written = ["TRUNCATE t", "INSERT INTO t VALUES (2)"].map(|sql| log.execute(&servers, 0, sql));
    kill_process(pid, Signal::CONT)?;
    written.into_iter().collect::<Result<()>>()?;
    until("the server logs the failure", || Ok(servers.log(0).contains("cannot read the definitions")))
}
