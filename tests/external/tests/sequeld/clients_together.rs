//! Tests with clients of several servers, and of the differences from one database.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, unbounded};
use quorumkv_tests::sequeld::{Kind, Servers, WAIT_TIMEOUT};
use tokio::time::{sleep, timeout};
use tokio_postgres::{AsyncMessage, Client, Config, Error, NoTls, SimpleQueryMessage};

/// A session, and its asynchronous messages.
async fn connect(url: &str) -> Result<(Client, UnboundedReceiver<AsyncMessage>)> {
    let (client, mut connection) = tokio_postgres::connect(url, NoTls).await?;
    let (sender, messages) = unbounded();
    tokio::spawn(async move {
        while let Some(Ok(message)) =
            futures::future::poll_fn(|context| connection.poll_message(context)).await
        {
            if sender.unbounded_send(message).is_err() {
                return;
            }
        }
    });
    Ok((client, messages))
}

fn code(error: &Error) -> &str {
    error.code().map_or("", |code| code.code())
}

async fn count(client: &Client) -> Result<i64, Error> {
    client.query_one("SELECT count(*) FROM t", &[]).await.map(|row| row.get(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_and_writes_reach_clients_of_another_server() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let (one, _) = connect(&servers.url(0)).await?;
    let (other, mut heard) = connect(&servers.url(1)).await?;
    one.batch_execute("CREATE TABLE t (id serial PRIMARY KEY, name text)").await?;
    other.batch_execute("LISTEN a; SET sequel.reads = 'sync'").await?;
    for number in 1..=20 {
        one.execute("INSERT INTO t (name) VALUES ($1)", &[&format!("{number}")]).await?;
        ensure!(count(&other).await? == number);
    }
    one.batch_execute("NOTIFY a, '1'").await?;
    one.execute("SELECT pg_notify('a', $1)", &[&"2"]).await?;
    // PostgreSQL would merge these if they shared a transaction.
    let many =
        futures::future::try_join_all((0..8).map(|_| async { connect(&servers.url(0)).await })).await?;
    futures::future::try_join_all(many.iter().map(|(client, _)| client.batch_execute("NOTIFY a, '3'")))
        .await?;
    for expected in ["1", "2"].into_iter().chain(["3"; 8]) {
        let message = timeout(WAIT_TIMEOUT, heard.next()).await?.context("the connection was closed")?;
        ensure!(
            matches!(&message, AsyncMessage::Notification(one) if one.payload() == expected),
            "{message:?}"
        );
    }
    // A client that has lost its server retries on another.
    let insert = "INSERT INTO t (name) VALUES ('once') RETURNING id";
    one.batch_execute("SET sequel.request = 'order 7'").await?;
    let first: i32 = one.query_one(insert, &[]).await?.get(0);
    servers.kill(0)?;
    other.batch_execute("SET sequel.request = 'order 7'").await?;
    ensure!(other.query_one(insert, &[]).await?.get::<_, i32>(0) == first);
    ensure!(count(&other).await? == 21);
    servers.restart(0)?;
    let (one, _) = connect(&servers.url(0)).await?;
    ensure!(count(&one).await? == 21);
    // A name counts for one write, and a retry without one is another write.
    other.query_one(insert, &[]).await?;
    ensure!(count(&other).await? == 22);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_turns_a_write_has_to_be_one_message() -> Result<()> {
    let servers = Servers::start_with(1, Kind::Postgres, &["--turn-timeout", "0s"])?;
    let (one, _) = connect(&servers.url(0)).await?;
    one.batch_execute("CREATE TABLE t (id serial PRIMARY KEY, name text)").await?;
    // A transaction that is held open reads, and its first write ends it.
    one.batch_execute("BEGIN").await?;
    ensure!(count(&one).await? == 0);
    let error = one.execute("INSERT INTO t (name) VALUES ($1)", &[&"a"]).await.expect_err("this is refused");
    ensure!(code(&error) == "0A000", "{error:?}");
    ensure!(
        error.as_db_error().and_then(|error| error.hint()).is_some_and(|hint| hint.contains("autocommit"))
    );
    one.batch_execute("ROLLBACK").await?;
    // A transaction in one message is atomic.
    let whole =
        "BEGIN; INSERT INTO t (name) VALUES ('a'); INSERT INTO t VALUES (99, 'b') RETURNING id; COMMIT";
    let found = one.simple_query(whole).await?;
    ensure!(found.iter().any(|one| matches!(one, SimpleQueryMessage::Row(row) if row.get(0) == Some("99"))));
    let error = one.simple_query(whole).await.expect_err("the number is there already");
    ensure!(code(&error) == "23505" && count(&one).await? == 2, "{error:?}");
    let error = one.execute("INSERT INTO t (name) VALUES ($1)", &[&"x".repeat(70_000_000)]).await;
    let error = error.expect_err("this is too long");
    ensure!(code(&error) == "54000", "{error:?}");
    let cancel = one.cancel_token();
    let (directly, _) = connect(&servers.database(0)).await?;
    let cancel_when_running = async {
        let running = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        while directly.query(running, &[]).await?.is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
        cancel.cancel_query(NoTls).await
    };
    let (ended, cancelled) =
        tokio::join!(one.batch_execute("SELECT pg_sleep(60)"), timeout(WAIT_TIMEOUT, cancel_when_running));
    cancelled??;
    ensure!(ended.is_err_and(|error| code(&error) == "57014"));
    ensure!(count(&one).await? == 2, "the session continues");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_requires_the_correct_password() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), "\"ann\" \"open sésame\"\n")?;
    let users = file.path().to_str().context("a path")?;
    let servers = Servers::start_with(1, Kind::Sqlite, &["--users", users])?;
    for (user, password, expected) in
        [("ann", "open sésame", ""), ("ann", "open sesame", "28P01"), ("eve", "open sésame", "28P01")]
    {
        let mut config = Config::new();
        config.host("127.0.0.1").port(servers.port(0)).dbname("shop").user(user).password(password);
        let found = config.connect(NoTls).await.err();
        ensure!(found.as_ref().map_or("", code) == expected, "{user} {password}: {found:?}");
    }
    Ok(())
}
