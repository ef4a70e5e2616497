//! Tests of the steps of a transaction on a PostgreSQL server.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use quorumkv_sequel::core::request::{Request, Work};
use quorumkv_sequel::core::{Done, Failure, Moment, Outcome, Progress, Step};
use quorumkv_sequel::sql::Statement;
use quorumkv_sequel::storage::postgres::{Address, Applier};
use quorumkv_sequel::storage::{Database, DatabaseError};
use quorumkv_tests::postgres::Postgres;

pub(super) fn execute(position: u64, sql: &str) -> Step {
    let statement = Statement { sql: sql.to_owned(), ..Statement::default() };
    let request = Request { work: Work::Statements(vec![statement]), ..Request::default() };
    let moment = Moment { position, time: 1_700_000_000_123_456, seed: 42 + position };
    Step::Execute { request: Arc::new(request), moment, wanted: true }
}

pub(super) fn finish(previous: u64, position: u64) -> [Step; 2] {
    let progress = Progress { position, time: 5, senders: BTreeMap::from([(u64::MAX, position)]) };
    [Step::Finish { previous, progress, named: Vec::new() }, Step::Commit]
}

pub(super) const BEGIN: Step =
    Step::Begin { durable: false, restore: true, evicts: None, executes: false, savepoints: true };

/// The texts of all values, and errors.
pub(super) fn texts(outcome: &Outcome) -> String {
    let frames = outcome.results.iter().flat_map(|done| match done {
        Done::Executed(reply) => reply.frames.clone(),
        Done::Recalled(_) | Done::Collected(_) => Vec::new(),
    });
    frames.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_atomic_deterministic_and_checks_its_position() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    let mut appliers = Vec::new();
    for name in ["a", "b"] {
        server.create_database(name)?;
        let mut applier = Applier::new(Address::parse(&server.url(name))?, "sequeld test".to_owned());
        let identity = applier.connect().await?;
        assert!(identity.empty && identity.log.is_none());
        applier.adopt("log 1").await?;
        assert_eq!(applier.progress().await?.position, 0);
        appliers.push(applier);
    }
    let mut seen = Vec::new();
    for applier in &mut appliers {
        let mut steps = vec![
            BEGIN,
            execute(
                0,
                "CREATE TABLE t (id serial PRIMARY KEY, at timestamptz DEFAULT now(), r float8 DEFAULT random(), u uuid DEFAULT gen_random_uuid())",
            ),
            execute(0, "INSERT INTO t DEFAULT VALUES RETURNING *"),
            execute(0, "INSERT INTO t VALUES (1)"),
            execute(0, "INSERT INTO t DEFAULT VALUES RETURNING *"),
        ];
        steps.extend(finish(0, 4));
        let outcome = applier.run(steps).await;
        assert_eq!((outcome.steps, outcome.results.len()), (3, 2), "{outcome:?}");
        assert!(
            matches!(&outcome.failure, Some(Failure::Error { code, .. }) if code == "23505"),
            "{outcome:?}"
        );
        let first = texts(&outcome);
        let mut steps = vec![Step::Undo, execute(0, "INSERT INTO t DEFAULT VALUES RETURNING *")];
        steps.extend(finish(0, 4));
        let outcome = applier.run(steps).await;
        assert_eq!((outcome.steps, &outcome.failure), (4, &None));
        // A commit fails unless the database is at the expected position.
        let mut steps = vec![BEGIN, execute(4, "INSERT INTO t DEFAULT VALUES")];
        steps.extend(finish(0, 5));
        assert_eq!(applier.run(steps).await.failure, Some(Failure::Misplaced));
        applier.run(vec![Step::Rollback]).await;
        let mut steps = vec![BEGIN, execute(4, "INSERT INTO t DEFAULT VALUES RETURNING id")];
        steps.extend(finish(4, 5));
        let last = applier.run(steps).await;
        assert_eq!(last.failure, None);
        seen.push(first + &texts(&outcome) + &texts(&last));
        assert_eq!(applier.connect().await?.log.as_deref(), Some("log 1"));
        assert_eq!(applier.progress().await?.senders, BTreeMap::from([(u64::MAX, 5)]));
    }
    assert_eq!(seen[0], seen[1]);
    assert!(seen[0].contains("2023-11-14 22:13:20.123456+00"), "{}", seen[0]);
    Ok(())
}

/// After a long outage, each attempt of a write follows a reconnection and a transaction without requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_learns_from_the_first_attempt_although_a_sync_precedes_it() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    server.create_database("shop")?;
    let mut applier = Applier::new(Address::parse(&server.url("shop"))?, "sequeld test".to_owned());
    applier.connect().await?;
    applier.adopt("log 1").await?;
    let run = execute(0, "CREATE PROCEDURE run(text) LANGUAGE plpgsql AS $$BEGIN EXECUTE $1; END$$");
    assert_eq!(applier.run([&[BEGIN, run], &finish(0, 1)[..]].concat()).await.failure, None);
    let mut attempt = async |sql: &str| -> Result<Outcome> {
        applier.connect().await?;
        applier.progress().await?;
        assert_eq!(applier.run([&[BEGIN], &finish(1, 1)[..]].concat()).await.failure, None);
        let call = execute(1, &format!("CALL run('{sql}')"));
        Ok(applier.run([&[BEGIN, call], &finish(1, 2)[..]].concat()).await)
    };
    assert_eq!(attempt("EXECUTE missing").await?.failure, Some(Failure::Repeat));
    let retry = attempt("EXECUTE missing").await?;
    assert!(matches!(&retry.failure, Some(Failure::Error { code, .. }) if code == "26000"), "{retry:?}");
    assert_eq!(attempt("DEALLOCATE ALL").await?.failure, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_database_may_belong_to_an_ordinary_role() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    server.create_database("shop")?;
    let url = server.url("shop");
    let owner = ["-c", "CREATE ROLE app LOGIN", "-c", "ALTER DATABASE shop OWNER TO app"];
    server.run("psql", &[&owner[..], &[url.as_str()]].concat())?;
    let migrator = "GRANT SET ON PARAMETER session_replication_role TO app; \
        ALTER ROLE app NOINHERIT; CREATE ROLE migrator ROLE app; GRANT CREATE ON SCHEMA public TO app, migrator";
    server.run("psql", &["-c", migrator, &url])?;
    let address = Address::parse(&url.replace("postgres@", "app@"))?;
    let mut applier = Applier::new(address, "sequeld test".to_owned());
    applier.connect().await?;
    applier.adopt("log 1").await?;
    assert_eq!(applier.progress().await?.position, 0);
    let mut steps = vec![BEGIN, execute(0, "CREATE TABLE t (id serial PRIMARY KEY)")];
    steps.extend(finish(0, 1));
    assert_eq!(applier.run(steps).await.failure, None);
    // The sequence of a role whose privileges are not inherited is saved, and restored by the next
    // transaction.
    for position in 1..3 {
        let sql = format!("DO $$BEGIN SET LOCAL ROLE migrator; CREATE TABLE t{position} (id serial); END$$");
        let mut steps = vec![BEGIN, execute(position, &sql)];
        steps.extend(finish(position, position + 1));
        assert_eq!(applier.run(steps).await.failure, None);
    }
    // The session that should follow a definition cannot be opened. The current one stays usable.
    let alter = |change: &str| server.run("psql", &["-c", &format!("ALTER ROLE app {change}"), &url]);
    let steps = [&[BEGIN, execute(3, "INSERT INTO t DEFAULT VALUES")][..], &finish(3, 4)].concat();
    alter("CONNECTION LIMIT 1")?;
    let failure = applier.run(steps.clone()).await.failure;
    assert!(
        matches!(&failure, Some(Failure::Error { message, .. }) if message.contains("53300")),
        "{failure:?}"
    );
    assert_eq!(applier.run(vec![Step::Rollback]).await.failure, None);
    alter("CONNECTION LIMIT -1")?;
    assert_eq!(applier.run(steps).await.failure, None);
    alter("NOLOGIN")?;
    assert!(matches!(applier.connect().await, Err(DatabaseError::Unavailable(_))), "it is retried");
    Ok(())
}
