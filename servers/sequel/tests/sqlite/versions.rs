//! What a server publishes for other versions, and which of them it refuses.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use serde_json::Value;

use crate::operator::{Log, until};

/// The znode of a server that has no feature level.
const UNSUPPORTED: &[u8] = br#"{"address": "127.0.0.1:1", "sender": 7, "version": "0.2.0"}"#;

#[test]
fn a_server_publishes_the_fields_that_0_3_0_requires_for_its_features() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    let read = |path| log.runtime.block_on(log.session.read(path));
    until("the server is registered", || Ok(read("/sequel/up/server0")?.is_some()))?;
    let (data, _) = read("/sequel/servers/server0")?.context("it is registered before it has a state")?;
    let about: Value = serde_json::from_slice(&data)?;
    assert_eq!(about["verifies_outcomes"], true);
    assert_eq!(about["knows_turns"], true);
    assert_eq!(about["feature_level"], 2);
    Ok(())
}

#[test]
fn a_server_starts_only_once_an_unsupported_one_has_stopped() -> Result<()> {
    let mut servers = Servers::start(1, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n integer)")?;
    servers.kill(0)?;
    log.runtime.block_on(async {
        log.session.create("/sequel/servers/old", UNSUPPORTED).await?;
        log.session.create("/sequel/up/old", b"").await
    })?;
    let batches = || log.runtime.block_on(log.session.children("/sequel/requests"));
    let before = batches()?.context("the log has no batches")?.len();
    let refusal = servers.restart(0).err().context("it serves")?.to_string();
    ensure!(refusal.contains("the server old runs a release before 0.3.0"), "{refusal}");
    assert_eq!(batches()?.map(|names| names.len()), Some(before), "a batch would stop the other server");

    // A killed server appears to run until its session expires, and its state stays behind.
    servers.spawn(0)?;
    until("the server has connected", || Ok(servers.log(0).contains("connected to ZooKeeper")))?;
    log.runtime.block_on(log.session.delete("/sequel/up/old"))?;
    servers.wait_until_serving(0)?;
    log.execute(&servers, 0, "PRAGMA foreign_keys = OFF; INSERT INTO t VALUES (1)")?;
    let client = log.client(&servers, 0)?;
    for sql in ["BEGIN", "INSERT INTO t VALUES (2)", "COMMIT"] {
        log.runtime.block_on(client.batch_execute(sql))?;
    }
    assert_eq!(log.rows(&servers, 0)?, 2);
    Ok(())
}
