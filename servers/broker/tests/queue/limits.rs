//! Silent connections, and malformed requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorumkv_tests::brokerd::goals::{all_list, match_of, play};
use quorumkv_tests::brokerd::{Cluster, WAIT_TIMEOUT};

#[test]
fn ten_thousand_silent_connections_do_no_harm() -> Result<()> {
    const CONNECTIONS: usize = 10_000;
    let cluster = Cluster::start(3)?;
    quorumkv_server::open_files::raise_file_limit();
    let before = cluster.memory(0)?;
    let silent = (0..CONNECTIONS).map(|_| TcpStream::connect(cluster.address(0)));
    let silent = silent.collect::<Result<Vec<_>, _>>()?;
    match_of(&cluster, 0, 20)?;
    all_list(&cluster, &[0, 1, 2], 20)?;
    let taken = cluster.memory(0)?.saturating_sub(before);
    ensure!(taken < 20_000 * CONNECTIONS, "{taken} bytes for {} connections", silent.len());
    Ok(())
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
fn a_malformed_request_closes_only_its_own_connection() -> Result<()> {
    let cluster = Cluster::start(3)?;
    match_of(&cluster, 0, 5)?;
    let before = cluster.memory(0)?;
    let request = |key: i16, version: i16, rest: &[u8]| -> Result<Vec<u8>> {
        // The API key, the version, a correlation id, and a null client id.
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
    // An unsupported version gets the list of supported ones.
    let (mut stream, mut answer) = (TcpStream::connect(cluster.address(0))?, [0; 10]);
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.write_all(&request(18, 99, &[])?)?;
    stream.read_exact(&mut answer)?;
    ensure!(answer[4..10] == [0, 0, 0, 7, 0, 35], "{answer:?}");
    let taken = cluster.memory(0)?.saturating_sub(before);
    ensure!(taken < 20 << 20, "{taken} bytes are left of it");
    play(&[&cluster.address(0)], 5, &["--first", "6"])?;
    all_list(&cluster, &[0, 1, 2], 10)
}
