//! The address of a database leads to another PostgreSQL, and no connection to the earlier one is closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Context, Result};
use quorumkv_tests::postgres::Postgres;
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_postgres::NoTls;

use super::super::operator::{Log, directly};
use super::{converse, start};

/// Stands between the first server and its PostgreSQL.
#[derive(Default)]
struct Relay {
    /// The port to which new connections lead.
    target: AtomicU16,
    /// Makes the open connections drop what they receive.
    silence: Notify,
    dropped: Notify,
}

impl Relay {
    /// Restarts the server behind a relay.
    fn insert(log: &Log, servers: &mut Servers) -> Result<Arc<Self>> {
        let first = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?.port();
        let relay = Arc::new(Self { target: AtomicU16::new(first), ..Self::default() });
        let listener = log.runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        servers.servers[0].address = Some(format!("postgres://postgres@{}/shop", listener.local_addr()?));
        let shared = Arc::clone(&relay);
        log.runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).serve(client));
            }
        });
        servers.stop(0)?;
        servers.restart(0)?;
        Ok(relay)
    }

    async fn serve(self: Arc<Self>, mut client: TcpStream) -> Result<()> {
        let mut database = TcpStream::connect(("127.0.0.1", self.target.load(Ordering::SeqCst))).await?;
        tokio::select! {
            biased;
            () = self.silence.notified() => {}
            copied = copy_bidirectional(&mut client, &mut database) => return Ok(copied.map(drop)?),
        }
        while client.read(&mut [0; 4096]).await? > 0 {
            self.dropped.notify_one();
        }
        Ok(())
    }

    /// Leads new connections to an empty database.
    fn replace(&self) -> Result<Postgres> {
        let replacement = Postgres::start(&["fsync=off"])?;
        replacement.create_database("shop")?;
        self.target.store(replacement.port(), Ordering::SeqCst);
        Ok(replacement)
    }
}

#[test]
fn no_session_misses_a_write_after_the_database_was_replaced() -> Result<()> {
    let (mut servers, log) = start(1, Kind::Postgres, &[])?;
    let relay = Relay::insert(&log, &mut servers)?;
    let earlier = log.client(&servers, 0)?;
    converse(&log, &earlier, &[("INSERT INTO t (v) VALUES ('before')", "")]);
    // The lock opens the connection that observes locks, which has to follow too.
    converse(&log, &earlier, &[("BEGIN", ""), ("SELECT pg_try_advisory_xact_lock(1)", "t")]);

    let _replacement = relay.replace()?;
    let later = log.client(&servers, 0)?;
    converse(&log, &later, &[("SELECT v FROM t", "before"), ("INSERT INTO t (v) VALUES ('after')", "")]);
    converse(&log, &later, &[("SELECT v FROM t ORDER BY id", "before,after")]);
    assert!(log.runtime.block_on(earlier.simple_query("SELECT v FROM t")).is_err());
    converse(&log, &later, &[("SELECT pg_advisory_lock(1)", ""), ("SELECT pg_advisory_unlock(1)", "t")]);
    Ok(())
}

#[test]
fn an_applier_that_waits_for_the_earlier_database_follows_too() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres, &[])?;
    let relay = Relay::insert(&log, &mut servers)?;
    converse(&log, &log.client(&servers, 0)?, &[("INSERT INTO t (v) VALUES ('before')", "")]);
    let _replacement = relay.replace()?;
    relay.silence.notify_waiters();
    converse(&log, &log.client(&servers, 1)?, &[("INSERT INTO t (v) VALUES ('meanwhile')", "")]);
    log.runtime.block_on(relay.dropped.notified());

    let read = [("SET sequel.reads = 'sync'", ""), ("SELECT v FROM t ORDER BY id", "before,meanwhile")];
    converse(&log, &log.client(&servers, 0)?, &read);
    Ok(())
}

#[test]
fn a_role_that_may_not_ask_for_the_start_time_logs_in() -> Result<()> {
    let (servers, log) = start(1, Kind::Postgres, &[])?;
    directly(&servers, 0, "CREATE ROLE plain; REVOKE ALL ON FUNCTION pg_postmaster_start_time FROM PUBLIC")?;
    let url = format!("{}?options=-c%20role%3Dplain", servers.url(0));
    let (client, connection) = log.runtime.block_on(tokio_postgres::connect(&url, NoTls))?;
    log.runtime.spawn(connection);
    converse(
        &log,
        &client,
        &[("SELECT current_user", "plain"), ("SELECT pg_postmaster_start_time()", "42501")],
    );
    Ok(())
}
