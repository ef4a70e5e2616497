//! A stopping server ends its sessions with PostgreSQL's 57P01, unless a retry would repeat a write.

use anyhow::Result;
use bytes::BytesMut;
use quorumkv_sequel::wire::{empty, error_field};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::client::{Client, bind_and_execute, parse};

#[test]
fn a_stopping_server_invites_no_retry_of_a_pipeline_that_has_committed() -> Result<()> {
    // Without turns, a write commits when its result is fetched.
    let mut servers = Servers::start_with(1, Kind::Sqlite, &["--turn-timeout", "0s"])?;
    let (mut idle, mut writer) = (Client::connect(servers.port(0))?, Client::connect(servers.port(0))?);
    idle.lines("CREATE TABLE t (n int)")?;
    let mut out = BytesMut::new();
    parse(&mut out, "", "INSERT INTO t VALUES (1)");
    bind_and_execute(&mut out, "", &[]);
    empty(&mut out, b'H');
    assert_eq!(writer.exchange_until(&out, b"CE")?.lines, ["INSERT 0 1"]);

    servers.stop(0)?;
    assert_eq!(error_field(idle.receive()?.body(), b'C'), Some("57P01"));
    assert_eq!(error_field(writer.receive()?.body(), b'C'), Some("08006"));
    servers.restart(0)?;
    assert_eq!(Client::connect(servers.port(0))?.lines("SELECT n FROM t")?, ["1", "SELECT 1"]);
    Ok(())
}
