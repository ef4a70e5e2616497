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
    let etcd = ReservedPort::reserve()?;
    let address = format!("127.0.0.1:{}", port.port());
    let child = Command::new("sh")
        .args(["-c", &format!("ulimit -n {FILES}; exec \"$0\" \"$@\"")])
        .arg(kvd_binary()?)
        .arg(format!("--data-dir={}", directory.path().join("data").display()))
        .arg(format!("--port={}", port.port()))
        .arg(format!("--admin-port={}", admin.port()))
        .arg(format!("--etcd-listen=127.0.0.1:{}", etcd.port()))
        .arg(format!("--zookeeper={}/few-files", zookeeper.connect_string()))
        .args(["--cluster-size=1", "--log=warn"])
        .stdin(Stdio::null())
        .spawn()?;
    let mut node = KillOnDrop(child);
    let client = Client::builder([&address]).timeout(quorumkv_tests::cluster::WAIT_TIMEOUT).connect()?;
    client.put("key", "value").await?;

    // This waits until etcd's port is served.
    expect_page(etcd.port(), "/livez", 200)?;

    // Silent connections do not use up the client slots, at any port.
    let ports = [port.port(), admin.port(), etcd.port()].repeat(FILES / 2);
    let silent = ports.into_iter().map(|port| TcpStream::connect(("127.0.0.1", port)));
    let silent = silent.collect::<Result<Vec<_>, _>>()?;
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
    expect_page(admin.port(), "/health/live", 200)?;
    expect_page(etcd.port(), "/livez", 200)?;
    expect_page(etcd.port(), "/v3/kv/range", 503)?;
    let mut peer = Raw::connect(&address)?;
    peer.send(&Hello::new(None, Role::Client { name: "kvd, about to start".to_owned() }))?;
    ensure!(matches!(peer.receive()?, Some(HelloReply::Welcome(_))), "a node is kept out");
    ensure!(node.0.try_wait()?.is_none(), "the node has exited");
    drop(silent);
    Ok(())
}

fn expect_page(port: u16, path: &str, status: u16) -> Result<()> {
    let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port))?, String::new());
    stream.write_all(
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes(),
    )?;
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {answer}");
    Ok(())
}
