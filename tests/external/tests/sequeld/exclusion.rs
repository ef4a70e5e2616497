//! The lock that keeps a second server out of a PostgreSQL database.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use quorumkv_sequel::core::Failure;
use quorumkv_sequel::storage::postgres::{Address, Applier};
use quorumkv_sequel::storage::{Database, DatabaseError};
use quorumkv_tests::postgres::Postgres;
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_postgres::{Client, NoTls};

use super::applier::{BEGIN, execute, finish, texts};
use super::operator::{sequeld, text};

/// A second server at its luckiest: it tries the lock before every message of the first.
struct Rival {
    client: Client,
    wins: AtomicUsize,
}

impl Rival {
    async fn connect(url: &str) -> Result<Arc<Self>> {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
        tokio::spawn(connection);
        Ok(Arc::new(Self { client, wins: AtomicUsize::new(0) }))
    }

    /// Returns a port that leads to PostgreSQL's.
    async fn intercept(self: Arc<Self>, postgres: u16) -> Result<u16> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        tokio::spawn(async move {
            while let Ok((applier, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&self).relay(applier, postgres));
            }
        });
        Ok(port)
    }

    async fn relay(self: Arc<Self>, applier: TcpStream, postgres: u16) -> Result<()> {
        let (mut requests, mut to_applier) = applier.into_split();
        let (mut responses, mut to_postgres) =
            TcpStream::connect(("127.0.0.1", postgres)).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_applier).await });
        let mut buffer = vec![0; 1 << 20];
        while let length @ 1.. = requests.read(&mut buffer).await? {
            // The key of every released version. The lock ends with the statement.
            let lock = "SELECT pg_try_advisory_xact_lock(1936028021)";
            if self.client.query_one(lock, &[]).await?.get(0) {
                self.wins.fetch_add(1, Ordering::SeqCst);
            }
            to_postgres.write_all(&buffer[..length]).await?;
        }
        Ok(())
    }

    fn take_wins(&self) -> usize {
        self.wins.swap(0, Ordering::SeqCst)
    }

    /// The process of the only session that has the lock.
    async fn holder(&self) -> Result<i32> {
        let holders = "SELECT pid, mode FROM pg_locks WHERE locktype = 'advisory' AND objid = 1936028021";
        let row = self.client.query_one(holders, &[]).await?;
        assert_eq!(row.get::<_, &str>(1), "ExclusiveLock");
        Ok(row.get(0))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lock_is_never_free_while_a_server_changes_its_session() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    server.create_database("shop")?;
    let rival = Rival::connect(&server.url("shop")).await?;
    let port = Arc::clone(&rival).intercept(server.port()).await?;
    let address = Address::parse(&format!("postgres://postgres@127.0.0.1:{port}/shop"))?;
    let mut applier = Applier::new(address, "sequeld test".to_owned());
    applier.connect().await?;
    assert!(rival.take_wins() > 0, "the lock is free before the first session takes it");
    applier.adopt("log 1").await?;
    applier.progress().await?;
    let first = rival.holder().await?;

    let steps = [&[BEGIN, execute(0, "CREATE TABLE t (id int)")][..], &finish(0, 1)].concat();
    assert_eq!(applier.run(steps).await.failure, None);
    let second = rival.holder().await?;
    assert_ne!(first, second);
    let during_definition = rival.take_wins();

    // A server reopens its database after a skip, and in the failed transaction that finds it at another position.
    applier.connect().await?;
    applier.progress().await?;
    assert_ne!(rival.holder().await?, second);
    let while_idle = rival.take_wins();
    assert!(applier.run(vec![BEGIN, execute(1, "INSERT INTO t VALUES (1 / 0)")]).await.failure.is_some());
    applier.connect().await?;
    assert_eq!((during_definition, while_idle, rival.take_wins()), (0, 0, 0));

    // The next session cannot prepare its statements, so the current one stays.
    applier.progress().await?;
    let insert = [&[BEGIN, execute(1, "INSERT INTO t VALUES (1)")][..], &finish(1, 2)].concat();
    assert_eq!(applier.run(insert).await.failure, None);
    let third = rival.holder().await?;
    rival.client.batch_execute("BEGIN; LOCK sequel.named").await?;
    let failure = applier.run(vec![BEGIN, execute(2, "DROP TABLE t")]).await.failure;
    assert!(
        matches!(&failure, Some(Failure::Error { message, .. }) if message.contains("lock timeout")),
        "{failure:?}"
    );
    rival.client.batch_execute("ROLLBACK").await?;
    assert_eq!((rival.holder().await?, rival.take_wins()), (third, 0));

    // A session that has ended hands nothing over.
    let terminate = "SELECT pg_terminate_backend($1, 60000)";
    rival.client.execute(terminate, &[&rival.holder().await?]).await?;
    assert_eq!(applier.connect().await?.log.as_deref(), Some("log 1"));
    rival.holder().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_drops_a_session_that_is_cut_off_before_its_server_does() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    let mut applier = Applier::new(Address::parse(&server.url("postgres"))?, "sequeld test".to_owned());
    applier.connect().await?;
    applier.adopt("log 1").await?;
    applier.progress().await?;
    // PostgreSQL shows the values of the socket. The server's own keepalive takes 120 s.
    let seconds = |name| format!("pg_catalog.current_setting('tcp_keepalives_{name}')::int");
    let [idle, interval, count] = ["idle", "interval", "count"].map(seconds);
    let outcome = applier
        .run(vec![BEGIN, execute(0, &format!("SELECT 'after ' || {idle} + {interval} * {count} || ' s'"))])
        .await;
    assert!(texts(&outcome).contains("after 90 s"), "{outcome:?}");
    let outcome = applier.run(vec![execute(1, "SHOW tcp_user_timeout")]).await;
    assert!(texts(&outcome).contains("90000"), "{outcome:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_waits_for_its_own_orphaned_session() -> Result<()> {
    let server = Postgres::start(&["fsync=off"])?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = Address::parse(&format!("postgres://postgres@{}/postgres", listener.local_addr()?))?;
    let (cut, is_cut) = watch::channel(false);
    let port = server.port();
    // While the first connection is cut, only the applier's side of it is closed.
    tokio::spawn(async move {
        while let Ok((mut applier, _)) = listener.accept().await {
            let (mut is_cut, is_first) = (is_cut.clone(), !*is_cut.borrow());
            tokio::spawn(async move {
                let mut postgres = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut applier, &mut postgres) => return Ok(()),
                    _ = is_cut.wait_for(|is_cut| *is_cut), if is_first => {}
                }
                drop(applier);
                is_cut.wait_for(|is_cut| !is_cut).await?;
                anyhow::Ok(())
            });
        }
    });
    let mut applier = Applier::new(address, "sequeld test".to_owned());
    applier.connect().await?;
    cut.send_replace(true);
    applier.lost().await;
    let waited = applier.connect().await;
    assert!(
        matches!(&waited, Err(DatabaseError::Unavailable(text)) if text.contains("last session")),
        "{waited:?}"
    );
    cut.send_replace(false);
    applier.connect().await?;
    Ok(())
}

#[test]
fn a_copy_needs_the_lock_of_its_target() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let postgres = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?;
    postgres.create_database("second")?;
    let (from, target) = (servers.url(0), postgres.url("second"));
    let runtime = tokio::runtime::Runtime::new()?;
    let mut starting = Applier::new(Address::parse(&target)?, "sequeld starting".to_owned());
    runtime.block_on(starting.connect())?;
    let copy =
        ["copy", "--from", &from, "--database", &target, "--zookeeper", &servers.zookeeper, "--name=second"];
    let refused = sequeld(&copy)?;
    assert_eq!(refused.status.code(), Some(1));
    ensure!(text(&refused).contains("serves this database already: sequeld starting"), "{}", text(&refused));
    drop(starting);
    let copied = sequeld(&copy)?;
    ensure!(copied.status.success(), "{}", text(&copied));
    Ok(())
}
