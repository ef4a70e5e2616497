//! The test harness for ZooKeeper: real servers that keep their data and ports, and leave nothing behind.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::wait_until;
use quorumkv_tests::zookeeper::{ReservedPort, ZooKeeper};
use zookeeper_client::{Acls, Client, CreateMode, EventType};

/// A client that sees all that was written before, at whichever server.
///
/// A JVM that has just started on a busy machine can be silent for seconds, and the client gives up after two fifths
/// of its session's timeout. A paused server is silent for ever, so another attempt is made.
async fn connect(zookeeper: &ZooKeeper) -> Result<Client> {
    let attempt = async || {
        let connecting = Client::connector().with_session_timeout(Duration::from_secs(20));
        let client = connecting.connect(&zookeeper.connect_string()).await?;
        client.sync("/").await?;
        anyhow::Ok(client)
    };
    Ok(wait_until(Duration::from_secs(120), "a session begins", attempt).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_session_loses_its_ephemeral_znode() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let owner = connect(&zookeeper).await?;
    owner.create("/leader", b"a", &CreateMode::Ephemeral.with_acls(Acls::anyone_all())).await?;
    let watcher = connect(&zookeeper).await?;
    let (data, _, gone) = watcher.get_and_watch_data("/leader").await?;
    ensure!(data == b"a");
    drop(owner);
    ensure!(gone.changed().await.event_type == EventType::NodeDeleted);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_keeps_data_and_port_over_stop_kill_and_start() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let address = zookeeper.connect_string();
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    connect(&zookeeper).await?.create("/stopped", b"1", &persistent).await?;

    zookeeper.stop_all()?;
    ensure!(zookeeper.leader()?.is_none());
    zookeeper.start_all()?;
    ensure!(zookeeper.leader()?.is_some());
    let client = connect(&zookeeper).await?;
    ensure!(client.get_data("/stopped").await?.0 == b"1");
    client.create("/killed", b"2", &persistent).await?;

    zookeeper.kill_all()?;
    zookeeper.start_all()?;
    ensure!(connect(&zookeeper).await?.get_data("/killed").await?.0 == b"2");
    ensure!(zookeeper.connect_string() == address);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_zookeeper_is_left_as_it_was_and_cannot_be_stopped() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let existing = ZooKeeper::at(&zookeeper.connect_string())?;
    let client = connect(&existing).await?;
    client.create("/here", b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
    client.create("/here/below", b"", &CreateMode::Ephemeral.with_acls(Acls::anyone_all())).await?;
    let refused = existing.stop_all().err().context("stopping somebody's ZooKeeper must fail")?;
    ensure!(refused.to_string().contains("needs its own servers"), "{refused}");

    drop(existing);
    ensure!(connect(&zookeeper).await?.list_children("/quorumkv-tests").await?.is_empty());
    Ok(())
}

#[test]
fn reserved_ports_differ_and_are_free() -> Result<()> {
    let reserved = (0..50).map(|_| ReservedPort::reserve()).collect::<Result<Vec<_>, _>>()?;
    let distinct: HashSet<u16> = reserved.iter().map(ReservedPort::port).collect();
    ensure!(distinct.len() == reserved.len());
    for port in distinct {
        std::net::TcpListener::bind(("127.0.0.1", port))?;
    }
    Ok(())
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_ensemble_serves_while_one_server_is_stopped_or_paused() -> Result<()> {
        let zookeeper = ZooKeeper::start(3)?;
        let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let client = connect(&zookeeper).await?;
        client.create("/kept", b"1", &persistent).await?;

        let leader = zookeeper.leader()?.context("an ensemble that serves has a leader")?;
        zookeeper.kill(leader)?;
        zookeeper.start_server(leader)?;
        ensure!(connect(&zookeeper).await?.get_data("/kept").await?.0 == b"1");

        let follower = (zookeeper.leader()?.context("a new leader")? + 1) % 3;
        zookeeper.pause(follower)?;
        connect(&zookeeper).await?.set_data("/kept", b"2", None).await?;
        zookeeper.unpause(follower)?;

        zookeeper.stop_all()?;
        ensure!(zookeeper.leader()?.is_none());
        zookeeper.start_all()?;
        ensure!(connect(&zookeeper).await?.get_data("/kept").await?.0 == b"2");
        Ok(())
    }
}
