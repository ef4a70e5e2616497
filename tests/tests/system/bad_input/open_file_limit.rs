//! More connections than a node may have open files. Some are refused, and the node keeps the files that it
//! needs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use anyhow::{Result, bail, ensure};
use quorumkv_client::Client;
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::{ErrorCode, Response};
use quorumkv_tests::cluster::kvd_binary;
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::zookeeper::{ReservedPort, ZooKeeper};

use crate::bad_input::raw::{Raw, put};

/// Files that the node may open.
const FILES: usize = 256;

#[tokio::test(flavor = "multi_thread")]
async fn clients_never_take_the_files_that_a_node_needs() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let (directory, port, admin) = (tempfile::tempdir()?, ReservedPort::reserve()?, ReservedPort::reserve()?);
    let address = format!("127.0.0.1:{}", port.port());
    let child = Command::new("sh")
        .args(["-c", &format!("ulimit -n {FILES}; exec \"$0\" \"$@\"")])
        .arg(kvd_binary()?)
        .arg(format!("--data-dir={}", directory.path().join("data").display()))
        .arg(format!("--port={}", port.port()))
        .arg(format!("--admin-port={}", admin.port()))
        .arg(format!("--zookeeper={}/few-files", zookeeper.connect_string()))
        .args(["--cluster-size=1", "--log=warn"])
        .stdin(Stdio::null())
        .spawn()?;
    let mut node = KillOnDrop(child);
    let client = Client::builder([&address]).timeout(quorumkv_tests::cluster::WAIT_TIMEOUT).connect()?;
    client.put("key", "value").await?;

    // Silent connections do not use up the client slots.
    let silent = (0..FILES).map(|_| Raw::connect(&address)).collect::<Result<Vec<_>>>()?;
    let (mut welcome, mut refused) = (Vec::new(), 0);
    for _ in 0..2 * FILES {
        let mut raw = Raw::connect(&address)?;
        raw.send(&Hello::new(None, Role::Client { name: "one of many".to_owned() }))?;
        match raw.receive()? {
            Some(HelloReply::Welcome(_)) => welcome.push(raw),
            Some(HelloReply::Refused { code: ErrorCode::Overloaded, .. }) => refused += 1,
            other => bail!("answered {other:?}"),
        }
    }
    ensure!(welcome.len() > FILES / 8 && refused > 0, "{} of {} are welcome", welcome.len(), 2 * FILES);

    // This much data makes the log and the state open more files.
    let value = vec![7; 256 << 10];
    for number in 0..256 {
        let answer = welcome[0].ask(number + 1, put(format!("key {number}"), value.clone()))?;
        ensure!(matches!(answer, Response::Written(_)), "answered {answer:?}");
    }
    let mut health = TcpStream::connect(("127.0.0.1", admin.port()))?;
    health.write_all(b"GET /health/live HTTP/1.1\r\nHost: kvd\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    health.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    ensure!(node.0.try_wait()?.is_none(), "the node has exited");
    drop(silent);
    Ok(())
}
