//! Silent connections, nonsense, old records, and a disk that fills.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_chaos::disk::Disk;

use crate::clients::{newest, run};
use crate::cluster::Cluster;
use crate::goals::{all_list, match_of, play};

const RETENTION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/queue/retention.py");

/// The bytes of all files below a directory.
fn bytes(path: &Path) -> u64 {
    let Ok(found) = fs::read_dir(path) else { return fs::metadata(path).map_or(0, |file| file.len()) };
    found.flatten().map(|file| bytes(&file.path())).sum()
}

#[test]
fn ten_thousand_silent_connections_do_no_harm() -> Result<()> {
    const CONNECTIONS: usize = 10_000;
    let cluster = Cluster::start(3)?;
    quorumkv_keeper::process::raise_file_limit();
    let before = cluster.memory(0)?;
    let silent = (0..CONNECTIONS).map(|_| TcpStream::connect(cluster.address(0)));
    let silent = silent.collect::<Result<Vec<_>, _>>()?;
    match_of(&cluster, 0, 20)?;
    all_list(&cluster, &[0, 1, 2], 20)?;
    let taken = cluster.memory(0)?.saturating_sub(before);
    ensure!(taken < 20_000 * CONNECTIONS, "{taken} bytes for {} connections", silent.len());
    Ok(())
}

/// A script writes a hundred times as much as a topic may keep.
#[test]
fn old_records_go_and_their_room_with_them() -> Result<()> {
    let cluster = Cluster::start(3)?;
    let printed = run(Command::new(newest()?).args([RETENTION, &cluster.addresses()]))?;
    ensure!(printed.ends_with("all is well\n"), "{printed}");
    cluster.wait_until("little is left on the disk", |cluster| {
        // The limit covers the retained records, and a segment that is being written.
        let is_little = |data: &Path| bytes(&data.join("records")) < 8 << 20 && bytes(data) < 512 << 20;
        Ok((0..3).all(|at| is_little(&cluster.data(at))))
    })
}

#[test]
fn a_disk_that_is_nearly_full_takes_no_more_and_loses_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let disk =
        Disk::mount(&directory.path().join("disk")).context("a disk: that needs root and /dev/fuse")?;
    let cluster = Cluster::start_on(3, Some(disk.path().to_owned()))?;
    match_of(&cluster, 0, 10)?;
    disk.leave_free(200 << 20);
    // The next look at the disk finds it.
    let mut sent = 10;
    let refused = loop {
        match play(&[&cluster.address(0)], 1, &["--first", &(sent + 1).to_string()]) {
            Ok(()) => sent += 1,
            Err(refused) => break refused.to_string(),
        }
        ensure!(sent < 1000, "nothing is refused");
    };
    ensure!(refused.contains("disk"), "{refused}");
    all_list(&cluster, &[0, 1, 2], sent)?;
    disk.heal();
    cluster.wait_until("it takes more", |cluster| {
        Ok(play(&[&cluster.address(0)], 1, &["--first", &(sent + 1).to_string()]).is_ok())
    })?;
    all_list(&cluster, &[0, 1, 2], sent + 1)
}

/// Sends bytes, and returns what comes back until the broker closes the connection or falls silent.
fn answer_to(cluster: &Cluster, bytes: &[u8]) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(cluster.address(0))?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    stream.write_all(bytes)?;
    let mut answer = Vec::new();
    // A silent broker waits for the rest of a request.
    let _ = stream.read_to_end(&mut answer);
    Ok(answer)
}

#[test]
fn nonsense_ends_its_own_connection_and_nothing_else() -> Result<()> {
    let cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 5)?;
    let before = cluster.memory(0)?;
    let request = |key: i16, version: i16, rest: &[u8]| -> Result<Vec<u8>> {
        // The key, its version, a correlation id, and no name of the client.
        let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0xff, 0xff]].concat();
        let length = i32::try_from(head.len() + rest.len())?;
        Ok([&length.to_be_bytes()[..], &head, rest].concat())
    };
    let lies = [i32::MAX, i32::MIN, -1, 0, 1].map(|length| [&length.to_be_bytes()[..], &[0; 64]].concat());
    let mut sent = Vec::from(lies);
    sent.extend([request(9_999, 0, &[])?, request(3, 99, &[])?, request(3, 1, &[0x7f, 0xff, 0xff, 0xff])?]);
    sent.push(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec());
    for bytes in sent {
        let answer = answer_to(&cluster, &bytes)?;
        ensure!(answer.is_empty(), "{bytes:?} is answered: {answer:?}");
    }
    // Versions of the future are answered with those that there are.
    let answer = answer_to(&cluster, &request(18, 99, &[])?)?;
    ensure!(answer[4..10] == [0, 0, 0, 7, 0, 35], "{answer:?}");
    let taken = cluster.memory(0)?.saturating_sub(before);
    ensure!(taken < 20 << 20, "{taken} bytes are left of it");
    play(&[&cluster.address(0)], 5, &["--first", "6"])?;
    all_list(&cluster, &[0, 1, 2], 10)
}
