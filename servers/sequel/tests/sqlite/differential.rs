//! Interleaves random sessions on two servers and on one plain SQLite file, and compares every answer.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use rusqlite::{Connection, TransactionState, ffi};
use tokio_postgres::Client;

use crate::conversations::{answer, code, ensure_equal, start};
use crate::operator::Log;

const STEPS: usize = 500;

const SCHEMA: &str = "
    CREATE TABLE parent (id integer PRIMARY KEY, n integer DEFAULT 0);
    CREATE TABLE child (parent integer REFERENCES parent ON DELETE CASCADE);
    CREATE TABLE late (parent integer REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE trail (n integer);
    CREATE TRIGGER gone AFTER DELETE ON parent BEGIN INSERT INTO trail VALUES (old.id); END;
    CREATE TRIGGER down AFTER INSERT ON trail WHEN new.n > 0 BEGIN INSERT INTO trail VALUES (new.n - 1); END";

const CONTENTS: &str = "SELECT id * 1000 + n FROM parent UNION ALL SELECT parent + 100 FROM child
    UNION ALL SELECT parent + 200 FROM late UNION ALL SELECT count(*) FROM trail";

/// In these statements, `#` stands for a key and `?` for a boolean.
const WRITES: &[&str] = &[
    "INSERT INTO parent (id) VALUES (#) RETURNING id",
    "INSERT OR ROLLBACK INTO parent (id) VALUES (#)",
    "REPLACE INTO parent (id) VALUES (#)",
    "UPDATE parent SET n = n + 1 RETURNING n",
    "DELETE FROM parent WHERE id = # RETURNING n",
    "INSERT INTO child VALUES (#)",
    "INSERT INTO late VALUES (#)",
    "DELETE FROM late",
];
const PRAGMAS: &[&str] = &[
    "PRAGMA foreign_keys = ?",
    "PRAGMA recursive_triggers = ?",
    "PRAGMA foreign_keys",
    "PRAGMA recursive_triggers",
];
const OUTSIDE: &[&str] = &["BEGIN", "BEGIN", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE", "SAVEPOINT s?", "COMMIT"];
const INSIDE: &[&str] = &[
    "COMMIT",
    "COMMIT",
    "END",
    "ROLLBACK",
    "BEGIN",
    "SAVEPOINT s?",
    "RELEASE s?",
    "ROLLBACK TO s?",
    "PRAGMA defer_foreign_keys = ON",
];

/// The values of the first column, or a SQLSTATE.
type Answer = Result<Vec<String>, String>;

/// One session, on both sides.
struct Twin {
    client: Client,
    plain: Connection,
    /// Whether another session has written during its transaction.
    is_overtaken: bool,
    has_written: bool,
}

impl Twin {
    fn choose(&self, random: &mut Rng) -> String {
        let is_fresh = !self.plain.is_autocommit()
            && self.plain.transaction_state(Some("main")) == Ok(TransactionState::None);
        let statements = match random.u8(..10) {
            // A transaction that reads first can have a conflict.
            0..3 if is_fresh => &[CONTENTS],
            0..4 => WRITES,
            4..6 => &[CONTENTS],
            6 => PRAGMAS,
            _ if self.plain.is_autocommit() => OUTSIDE,
            _ => INSIDE,
        };
        let sql = statements[random.usize(..statements.len())];
        sql.replace('#', &random.u8(..6).to_string()).replace('?', &random.u8(..2).to_string())
    }

    fn has_lock(&self) -> bool {
        self.plain.transaction_state(Some("main")) == Ok(TransactionState::Write)
    }

    /// Compares the answers to a statement, and returns its SQLSTATE.
    fn step(&self, log: &Log, sql: &str, is_prepared: bool) -> Result<Option<String>> {
        let expected = plain_answer(&self.plain, sql);
        // The wait for a free lock may take any time on a loaded machine.
        let limit = if expected == Err("55P03".to_owned()) { 0 } else { i32::MAX };
        log.runtime.block_on(self.client.batch_execute(&format!("PRAGMA busy_timeout = {limit}")))?;
        if limit == 0 && self.plain.is_autocommit() {
            // A write can give up only once its server has learned of the turn, for which this waits.
            assert_eq!(answer(log, &self.client, "BEGIN IMMEDIATE"), expected);
        }
        let found = if is_prepared {
            let rows = log.runtime.block_on(self.client.query(sql, &[])).map_err(|error| code(&error));
            rows.map(|rows| rows.iter().map(|row| row.get::<_, i64>(0).to_string()).collect())
        } else {
            answer(log, &self.client, sql)
        };
        // SQLite does not count a write that has left all pages as they were.
        let is_conflict = self.is_overtaken && found == Err("40001".to_owned());
        assert!(found == expected || is_conflict, "{sql}: {found:?} instead of {expected:?}");
        if found.is_err() {
            log.runtime.block_on(self.client.batch_execute("ROLLBACK"))?;
            self.plain.execute_batch(if self.plain.is_autocommit() { "" } else { "ROLLBACK" })?;
        }
        if is_conflict {
            // Otherwise the next transaction would count as the retry, and take the lock for its reads.
            log.runtime.block_on(self.client.batch_execute("BEGIN IMMEDIATE; ROLLBACK"))?;
        }
        Ok(expected.err().or(found.err().map(|_| "needless conflict".to_owned())))
    }
}

fn plain_answer(connection: &Connection, sql: &str) -> Answer {
    let rows = || -> rusqlite::Result<Vec<String>> {
        connection.prepare(sql)?.query_map([], |row| Ok(row.get::<_, i64>(0)?.to_string()))?.collect()
    };
    rows().map_err(|error| {
        let text = error.to_string();
        let code = match error.sqlite_error().map(|error| error.extended_code.get()) {
            Some(ffi::SQLITE_BUSY) => "55P03",
            Some(ffi::SQLITE_BUSY_SNAPSHOT) => "40001",
            Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY) => "23505",
            Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => "23503",
            _ if text.contains("no transaction is active") => "25P01",
            _ if text.contains("within a transaction") => "25001",
            _ if text.contains("no such savepoint") => "3B001",
            _ => &text,
        };
        code.to_owned()
    })
}

#[test]
fn concurrent_sessions_get_the_answers_of_one_plain_sqlite() -> Result<()> {
    let (servers, log) = start()?;
    let twin = |at: usize| {
        let plain = Connection::open(servers.directory().join("plain.db"))?;
        plain.pragma_update(None, "journal_mode", "WAL")?;
        plain.execute_batch("PRAGMA synchronous = OFF; PRAGMA foreign_keys = ON")?;
        plain.busy_timeout(Duration::ZERO)?;
        anyhow::Ok(Twin { client: log.client(&servers, at)?, plain, is_overtaken: false, has_written: false })
    };
    let observers = [twin(0)?, twin(1)?];
    observers[0].plain.execute_batch(SCHEMA)?;
    log.execute(&servers, 0, SCHEMA)?;
    for observer in &observers {
        log.runtime.block_on(observer.client.batch_execute("SET sequel.reads = 'sync'"))?;
    }
    let mut twins = [twin(0)?, twin(0)?, twin(1)?];
    let (mut random, mut errors) = (Rng::with_seed(1), BTreeMap::<String, usize>::new());
    let mut is_settled = false;
    for _ in 0..STEPS {
        if !is_settled && !twins.iter().any(Twin::has_lock) {
            // This also waits until both servers have applied everything.
            for Twin { client, plain, .. } in &observers {
                assert_eq!(answer(&log, client, CONTENTS), plain_answer(plain, CONTENTS));
            }
            is_settled = true;
        }
        // The others can only read or fail while one has the lock.
        let holder = twins.iter().position(Twin::has_lock).filter(|_| random.u8(..4) > 0);
        let at = holder.unwrap_or_else(|| random.usize(..twins.len()));
        let twin = &mut twins[at];
        let sql = twin.choose(&mut random);
        println!("{at}: {sql}");
        let error = twin.step(&log, &sql, random.bool())?;
        twin.has_written |=
            ["INSERT", "REPLACE", "UPDATE", "DELETE"].iter().any(|verb| sql.starts_with(verb));
        is_settled &= !twin.has_written && !twin.has_lock();
        let has_committed = twin.plain.is_autocommit()
            && std::mem::take(&mut twin.has_written)
            && error.is_none()
            && sql != "ROLLBACK";
        for twin in &mut twins {
            twin.is_overtaken = !twin.plain.is_autocommit() && (twin.is_overtaken || has_committed);
        }
        *errors.entry(error.unwrap_or_default()).or_default() += 1;
    }
    println!("{errors:?}");
    for code in ["23503", "23505", "25001", "25P01", "3B001", "40001", "55P03"] {
        assert!(errors.contains_key(code), "no statement has failed with {code}");
    }
    drop(twins);
    ensure_equal(&servers)
}
