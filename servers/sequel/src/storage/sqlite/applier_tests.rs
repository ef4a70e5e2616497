//! Two databases that execute the same requests.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::Applier;
use super::client::describe_frame;
use crate::core::request::{Request, Work};
use crate::core::{Done, Failure, Moment, Outcome, Progress, Reply, Step};
use crate::sql::Statement;
use crate::storage::{Database as _, DatabaseError};
use crate::wire::Frame;

fn request(sql: &str) -> Arc<Request> {
    let statement = |sql: &str| Statement { sql: sql.to_owned(), describe: true, ..Statement::default() };
    let statements = crate::sql::split(crate::sql::Dialect::Sqlite, sql).into_iter().map(statement).collect();
    Arc::new(Request { work: Work::Statements(statements), ..Request::default() })
}

fn execute(position: u64, sql: &str) -> Step {
    let time = 1_700_000_000_123_456 + i64::try_from(position).expect("small");
    Step::Execute { request: request(sql), moment: Moment { position, time, seed: position }, wanted: true }
}

const BEGIN: Step =
    Step::Begin { durable: false, restore: false, evicts: None, executes: false, savepoints: true };

fn finish(previous: u64, position: u64) -> [Step; 2] {
    let progress = Progress { position, time: 5, senders: BTreeMap::from([(u64::MAX, position)]) };
    [Step::Finish { previous, progress, named: Vec::new() }, Step::Commit]
}

async fn open(path: &Path) -> Applier {
    let mut applier = Applier::new(path.to_owned());
    let identity = applier.connect().await.expect("a database");
    if identity.log.is_none() {
        applier.adopt("log").await.expect("tables");
    }
    applier
}

/// The frames of a reply as text.
fn answers(reply: &Reply) -> Vec<String> {
    let mut bytes = bytes::BytesMut::new();
    reply.frames.iter().for_each(|frame| bytes.extend_from_slice(frame));
    std::iter::from_fn(|| Frame::take(&mut bytes).expect("frames"))
        .map(|frame| describe_frame(&frame))
        .collect()
}

/// Executes one request in a transaction of its own, as the core does.
async fn alone(applier: &mut Applier, position: u64, sql: &str) -> Vec<String> {
    let mut steps = vec![BEGIN, execute(position, sql)];
    steps.extend(finish(position, position + 1));
    let Outcome { results, failure, .. } = applier.run(steps).await;
    match failure {
        None => match &results[..] {
            [Done::Executed(reply)] => answers(reply),
            other => panic!("{other:?}"),
        },
        Some(Failure::Error { reply, .. }) => {
            let mut steps = vec![Step::Undo];
            steps.extend(finish(position, position + 1));
            assert_eq!(applier.run(steps).await.failure, None);
            answers(&reply)
        }
        Some(other) => panic!("{sql}: {other:?}"),
    }
}

#[tokio::test]
async fn a_request_is_atomic_and_checks_its_position() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("a.db");
    let mut applier = open(&path).await;
    assert_eq!(
        alone(&mut applier, 0, "CREATE TABLE t (id INTEGER PRIMARY KEY, n INT UNIQUE)").await,
        ["n", "C CREATE TABLE"]
    );
    assert_eq!(
        alone(&mut applier, 1, "INSERT INTO t (n) VALUES (1), (2) RETURNING id, n").await,
        ["T id:20 n:20", "D 1|1", "D 2|2", "C INSERT 0 2"]
    );
    assert_eq!(
        alone(&mut applier, 2, "INSERT INTO t (n) VALUES (3); INSERT INTO t (n) VALUES (1)").await,
        ["n", "C INSERT 0 1", "E 23505"]
    );
    assert_eq!(alone(&mut applier, 3, "SELECT count(*) FROM t").await[1], "D 2");
    let mut steps = vec![BEGIN, execute(4, "DELETE FROM t")];
    steps.extend(finish(3, 5));
    assert_eq!(applier.run(steps).await.failure, Some(Failure::Misplaced));
    let identity = applier.connect().await.expect("a database");
    assert_eq!((identity.log.as_deref(), identity.empty), (Some("log"), false));
    let progress = applier.progress().await.expect("a place");
    assert_eq!((progress.position, progress.time, progress.senders), (4, 5, BTreeMap::from([(u64::MAX, 4)])));
    assert_eq!(alone(&mut applier, 4, "SELECT count(*) FROM t").await[1], "D 2");
    let second = Applier::new(path).connect().await;
    let Err(DatabaseError::Refused(reason)) = second else { panic!("{second:?}") };
    assert!(reason.contains(&std::process::id().to_string()), "{reason}");
}

#[tokio::test]
async fn time_and_randomness_come_from_the_request() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut seen = Vec::new();
    for name in ["a.db", "b.db"] {
        let mut applier = open(&directory.path().join(name)).await;
        let mut answers = Vec::new();
        for (position, sql) in (0..).zip([
            "CREATE TABLE t (id INTEGER PRIMARY KEY, at TEXT DEFAULT CURRENT_TIMESTAMP, day TEXT DEFAULT (date('now')),
                 r INT DEFAULT (random()), year TEXT GENERATED ALWAYS AS (strftime('%Y', at)) STORED,
                 CHECK (at <= datetime('now', '+1 second')))",
            "CREATE INDEX i ON t (date(at))",
            "CREATE TABLE log (id INTEGER, at TEXT DEFAULT (now()), of INT, u TEXT DEFAULT (gen_random_uuid()))",
            "CREATE TRIGGER a AFTER INSERT ON t BEGIN INSERT INTO log (id, of) VALUES (last_insert_rowid(), changes()); END",
            "INSERT INTO t DEFAULT VALUES RETURNING *",
            "INSERT INTO t DEFAULT VALUES; SELECT last_insert_rowid(), changes(), total_changes()",
            "SELECT last_insert_rowid(), changes(), total_changes()",
            "SELECT * FROM log",
            "SELECT id FROM t WHERE date(at) = '2023-11-14'",
            "SELECT time(), time('NOW'), datetime('subsec'), unixepoch(), julianday('now'), strftime('%s'), strftime('%s', 'now', '+1 day'),
                 timediff('now', '2023-11-14'), current_date, current_time, hex(randomblob(3)), random() = random(), date('2024-01-31', '+1 month')",
        ]) {
            answers.push(alone(&mut applier, position, sql).await);
            // The earlier work of one server makes no difference.
            if name == "a.db" {
                applier.connect().await.expect("a database");
            }
        }
        seen.push(answers);
    }
    assert_eq!(seen[0], seen[1]);
    let seen = &seen[0];
    assert!(seen[4][1].starts_with("D 1|2023-11-14 22:13:20|2023-11-14|"), "{:?}", seen[4]);
    assert!(seen[4][1].ends_with("|2023"), "{:?}", seen[4]);
    assert_eq!(seen[5].last_chunk(), Some(&["D 2|1|2".to_owned(), "C SELECT 1".to_owned()]));
    assert_eq!(seen[6][1], "D 0|0|0");
    assert!(seen[7][2].starts_with("D 2|2023-11-14 22:13:20.123461|0|"), "{:?}", seen[7]);
    assert_eq!(seen[8][1..], ["D 1", "D 2", "C SELECT 2"]);
    assert!(
        seen[9][1].starts_with("D 22:13:20|22:13:20|2023-11-14 22:13:20.123|1700000000|2460263.42592"),
        "{:?}",
        seen[9]
    );
    assert!(seen[9][1].ends_with("|f|2024-03-02"), "{:?}", seen[9]);
}

#[tokio::test]
async fn values_come_in_the_formats_of_the_client() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = open(&directory.path().join("a.db")).await;
    alone(&mut applier, 0, "CREATE TABLE t (id INTEGER PRIMARY KEY, ok BOOLEAN, data BLOB, at TIMESTAMP)")
        .await;
    // A session has described these types to the client earlier.
    let statement = Statement {
        sql: "INSERT INTO t VALUES ($1, $2, $3, $4) RETURNING at, ok, data, id".to_owned(),
        types: vec![0, 0, 0, 1114],
        formats: vec![1, 0, 1, 1],
        values: vec![
            Some(7_i64.to_be_bytes().to_vec()),
            Some(b"true".to_vec()),
            Some(b"\xff".to_vec()),
            Some(1_000_000_i64.to_be_bytes().to_vec()),
        ],
        results: vec![0, 0, 0, 1],
        describe: false,
    };
    let request = Arc::new(Request { work: Work::Statements(vec![statement]), ..Request::default() });
    let moment = Moment { position: 1, time: 0, seed: 0 };
    let outcome = applier.run(vec![BEGIN, Step::Execute { request, moment, wanted: true }]).await;
    let [Done::Executed(reply)] = &outcome.results[..] else { panic!("{outcome:?}") };
    let row = "D 2000-01-01 00:00:01|t|\\\\xff|\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x07";
    assert_eq!(answers(reply), [row, "C INSERT 0 1"]);
    let outcome =
        applier.run(vec![execute(1, "SELECT typeof(id), typeof(ok), typeof(data), typeof(at) FROM t")]).await;
    let [Done::Executed(reply)] = &outcome.results[..] else { panic!("{outcome:?}") };
    assert_eq!(answers(reply)[1], "D integer|integer|blob|text");
}

#[tokio::test]
async fn non_deterministic_features_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = open(&directory.path().join("a.db")).await;
    alone(&mut applier, 0, "CREATE TABLE t (a TEXT NOT NULL CHECK (a <> ''))").await;
    for (position, (sql, code)) in (1..).zip([
        ("INSERT INTO t VALUES (sqlite_version())", "0A000"),
        ("INSERT INTO t VALUES (datetime('now', 'LocalTime'))", "0A000"),
        ("INSERT INTO t SELECT name FROM dbstat", "0A000"),
        ("INSERT INTO t SELECT page_count FROM pragma_page_count", "0A000"),
        ("CREATE TEMP TABLE u (a)", "0A000"),
        ("CREATE TABLE [Temp].u (a)", "0A000"),
        ("CREATE VIRTUAL TABLE 'temp'.u USING fts5(a)", "0A000"),
        ("CREATE VIRTUAL TABLE u USING dbstat", "0A000"),
        ("ATTACH 'other' AS o", "0A000"),
        ("DETACH _sequel_brake", "0A000"),
        ("COMMIT", "0A000"),
        ("SAVEPOINT a", "0A000"),
        ("PRAGMA foreign_keys = OFF", "0A000"),
        ("PRAGMA writable_schema = ON", "0A000"),
        ("UPDATE _sequel_log SET position = 0", "42501"),
        ("INSERT INTO t SELECT name FROM _sequel_named", "42501"),
        ("DROP TABLE _Sequel_senders", "42501"),
        ("CREATE TRIGGER x AFTER INSERT ON t BEGIN DELETE FROM _sequel_log; END; INSERT INTO t VALUES ('a')", "42501"),
        ("INSERT INTO _sequel_brake VALUES (1)", "42501"),
        ("VACUUM", "42000"),
        ("INSERT INTO t VALUES (NULL)", "23502"),
        ("INSERT INTO t VALUES ('')", "23514"),
        ("INSERT INTO t VALUES (\"a\")", "42703"),
        ("INSERT INTO t VALUES (zeroblob(1000000001))", "54000"),
        ("INSERT INTO absent VALUES (1)", "42P01"),
    ]) {
        let earlier: &[&str] = if sql.contains("END; INSERT") { &["n", "C CREATE TRIGGER"] } else { &[] };
        let error = format!("E {code}");
        assert_eq!(alone(&mut applier, position, sql).await, [earlier, &[error.as_str()]].concat(), "{sql}");
    }
    let position = applier.progress().await.expect("a place").position;
    for (position, sql) in (position..).zip([
        "ALTER TABLE t ADD COLUMN b INT NOT NULL DEFAULT 1 CHECK (b > 0)",
        "ALTER TABLE t RENAME COLUMN b TO c",
        "ALTER TABLE t RENAME TO u",
        "ALTER TABLE u DROP COLUMN c",
        "PRAGMA user_version = 5",
        "CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('word')",
        "ANALYZE; REINDEX",
    ]) {
        let answers = alone(&mut applier, position, sql).await;
        assert!(!answers.iter().any(|answer| answer.starts_with('E')), "{sql}: {answers:?}");
    }
    let position = applier.progress().await.expect("a place").position;
    assert_eq!(alone(&mut applier, position, "PRAGMA user_version").await[1], "D 5");
}

#[tokio::test]
async fn a_failed_request_does_not_abort_others() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = open(&directory.path().join("a.db")).await;
    let tables = "CREATE TABLE p (id INTEGER PRIMARY KEY);
        CREATE TABLE c (p INT REFERENCES p DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE u (a INT UNIQUE ON CONFLICT ROLLBACK);";
    alone(&mut applier, 0, tables).await;
    let mut steps = vec![BEGIN, execute(1, "INSERT INTO u VALUES (1)")];
    steps.push(execute(1, "INSERT INTO c VALUES (7); INSERT INTO p VALUES (7)"));
    steps.push(execute(1, "INSERT INTO c VALUES (8)"));
    let outcome = applier.run(steps).await;
    assert_eq!((outcome.steps, outcome.results.len()), (3, 2));
    assert!(matches!(&outcome.failure, Some(Failure::Error { code, .. }) if code == "23503"), "{outcome:?}");
    let outcome = applier.run(vec![Step::Undo, execute(1, "INSERT INTO u VALUES (2), (1)")]).await;
    assert_eq!(outcome.steps, 1);
    assert!(matches!(&outcome.failure, Some(Failure::Error { code, .. }) if code == "23505"), "{outcome:?}");
    let mut steps = vec![Step::Undo, execute(1, "INSERT INTO u VALUES (3)")];
    steps.extend(finish(1, 2));
    assert_eq!(applier.run(steps).await.failure, None);
    // Rolled-back DDL has no effect here either.
    assert_eq!(
        alone(&mut applier, 2, "DROP TABLE c; SELECT nonsense").await,
        ["n", "C DROP TABLE", "E 42703"]
    );
    assert_eq!(alone(&mut applier, 3, "INSERT INTO c VALUES (9)").await, ["E 23503"]);
    let sql = "SELECT (SELECT group_concat(a) FROM u), (SELECT group_concat(p) FROM c), (SELECT group_concat(id) FROM p)";
    assert_eq!(alone(&mut applier, 4, sql).await[1], "D 1,3|7|7");
}

#[tokio::test]
async fn results_of_named_requests_are_kept() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = open(&directory.path().join("a.db")).await;
    let reply = Reply { failed: false, frames: vec![bytes::Bytes::from_static(b"done")] };
    let progress = Progress { position: 1, ..Progress::default() };
    applier.progress().await.expect("a position");
    let recall = |since| Step::Recall { name: "order 7".to_owned(), since };
    let named = vec![crate::core::Named { name: "order 7".to_owned(), position: 0, reply: reply.clone() }];
    let steps = vec![BEGIN, recall(0), Step::Finish { previous: 0, progress, named }, Step::Commit];
    assert_eq!(applier.run(steps).await.results, [Done::Recalled(None)]);
    applier.connect().await.expect("a database");
    let outcome = applier.run(vec![BEGIN, recall(0), recall(1), Step::Rollback]).await;
    assert_eq!(outcome.results, [Done::Recalled(Some(reply)), Done::Recalled(None)]);
}

#[tokio::test]
async fn too_many_rows_are_not_sent_and_the_statement_is_done() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut applier = open(&directory.path().join("a.db")).await;
    alone(&mut applier, 0, "CREATE TABLE t (a BLOB)").await;
    let sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 70) INSERT INTO t SELECT zeroblob(1000000) FROM n RETURNING a";
    assert_eq!(alone(&mut applier, 1, sql).await, ["E 54000", "C INSERT 0 70"]);
    assert_eq!(alone(&mut applier, 2, "SELECT count(*) FROM t").await[1], "D 70");
}

#[tokio::test]
async fn a_file_that_is_gone_is_not_written() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("a.db");
    let mut applier = open(&path).await;
    std::fs::rename(&path, directory.path().join("b.db")).expect("a file");
    let outcome = applier
        .run(vec![Step::Begin {
            durable: true,
            restore: false,
            evicts: None,
            executes: false,
            savepoints: true,
        }])
        .await;
    assert!(matches!(outcome.failure, Some(Failure::Lost(_))), "{outcome:?}");
}

#[tokio::test]
async fn a_damaged_database_stops_the_server() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("a.db");
    let mut applier = open(&path).await;
    alone(&mut applier, 0, "CREATE TABLE t (a); INSERT INTO t SELECT zeroblob(100000)").await;
    // The last connection checkpoints the WAL on close.
    drop(applier);
    while directory.path().join("a.db-wal").exists() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let mut bytes = std::fs::read(&path).expect("a file");
    let end = bytes.len() - 10 * 4096;
    bytes[end..].fill(0xee);
    std::fs::write(&path, bytes).expect("a file");
    let mut applier = Applier::new(path);
    applier.connect().await.expect("the beginning is whole");
    let outcome = applier.run(vec![BEGIN, execute(1, "UPDATE t SET a = a || 'x'")]).await;
    let Some(Failure::Error { code, .. }) = outcome.failure else { panic!("{outcome:?}") };
    assert_eq!(code, "XX001");
    assert!(!crate::core::errors::is_result(&code));
}

const RANDOM_TABLES: &str = "CREATE TABLE a (id INTEGER PRIMARY KEY, n INT UNIQUE, r INT DEFAULT (random()), at TEXT DEFAULT CURRENT_TIMESTAMP);
    CREATE TABLE b (a INT REFERENCES a ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED, u TEXT DEFAULT (gen_random_uuid()));
    CREATE TABLE c (n INT UNIQUE ON CONFLICT ROLLBACK, t INT);
    CREATE TRIGGER t AFTER DELETE ON a BEGIN INSERT OR IGNORE INTO c VALUES (old.n, unixepoch()); END";

/// A request that may fail.
fn any(position: u64) -> String {
    let mut random = fastrand::Rng::with_seed(position);
    let n = random.u32(..40);
    match random.u32(..8) {
        0 | 1 => format!("INSERT INTO a (n) VALUES ({n})"),
        2 => format!("INSERT INTO a (n) VALUES ({n}), (abs(random()) % 40)"),
        3 => format!("INSERT INTO b (a) VALUES ({n})"),
        4 => format!(
            "INSERT INTO b (a) SELECT id FROM a ORDER BY random() LIMIT 2; DELETE FROM a WHERE n = {n}"
        ),
        5 => format!("INSERT INTO c VALUES ({n}, last_insert_rowid() + changes() + total_changes())"),
        6 => format!("UPDATE a SET r = random(), n = n + 1 WHERE id > {n}"),
        _ => format!("INSERT INTO b VALUES ({n}, hex(randomblob(4))); INSERT INTO a (id) VALUES ({n})"),
    }
}

/// Executes up to `count` requests in one transaction. Stops without a commit before the step `until`.
async fn some(applier: &mut Applier, first: u64, count: u64, until: usize) -> bool {
    let mut steps = vec![BEGIN];
    steps.extend((first..first + count).map(|position| execute(position, &any(position))));
    steps.extend(finish(first, first + count));
    steps.truncate(until);
    while !steps.is_empty() {
        let outcome = applier.run(steps.clone()).await;
        steps.drain(..outcome.steps);
        match outcome.failure {
            None => {}
            Some(Failure::Error { code, message, .. }) => {
                assert!(code.starts_with("23"), "{message}");
                steps[0] = Step::Undo;
            }
            Some(other) => panic!("{other:?}"),
        }
    }
    until == usize::MAX
}

/// The content of a database, in its order.
fn dump(path: &Path) -> String {
    let connection = rusqlite::Connection::open(path).expect("a database");
    let mut text = String::new();
    for table in ["a", "b", "c", "_sequel_log", "_sequel_senders"] {
        let mut statement = connection.prepare(&format!("SELECT rowid, * FROM {table}")).expect("a table");
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next().expect("a row") {
            text += &format!("{table} {:?}\n", super::rows::values(row));
        }
    }
    text
}

#[tokio::test]
async fn two_databases_are_equal_whatever_happens_to_one() {
    const REQUESTS: u64 = 600;
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    let mut clock_step = open(&file("calm.db")).await;
    alone(&mut clock_step, 0, RANDOM_TABLES).await;
    for position in 1..REQUESTS {
        some(&mut clock_step, position, 1, usize::MAX).await;
    }
    let mut random = fastrand::Rng::with_seed(7);
    let (mut path, mut copies) = (file("0.db"), 0);
    let mut restless = open(&path).await;
    alone(&mut restless, 0, RANDOM_TABLES).await;
    loop {
        let position = restless.progress().await.expect("a place").position;
        if position == REQUESTS {
            break;
        }
        let count = random.u64(1..20).min(REQUESTS - position);
        let until = if random.u32(..3) == 0 { random.usize(1..6) } else { usize::MAX };
        if some(&mut restless, position, count, until).await {
            continue;
        }
        if random.bool() {
            restless.connect().await.expect("a database");
            continue;
        }
        // A killed process leaves the files as they are at this moment.
        copies += 1;
        let next = file(&format!("{copies}.db"));
        for end in ["", "-wal"] {
            let name = |path: &Path| std::path::PathBuf::from(format!("{}{end}", path.display()));
            std::fs::copy(name(&path), name(&next)).expect("a copy");
        }
        path = next;
        restless = open(&path).await;
    }
    assert!(copies > 5, "{copies}");
    drop((clock_step, restless));
    assert_eq!(dump(&file("calm.db")), dump(&path));
}
