//! Fuzzes the reader of backups, and the client that fetches them.

use std::io::Cursor;

use bytes::BytesMut;
use quorumkv_fuzzing::{Case, fuzz, peak_of};
use quorumkv_secure::Secret;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::client::{Client, ClientError, Credentials};
use super::file::{FORMAT, MAGIC, decode};
use crate::core::tree::Tree;
use crate::core::tree::fuzz::{encoded, samples};
use crate::wire::{ErrorCode, MAX_PACKET, framed, xid};

const CHALLENGE: &[u8] = br#"realm="zk-sasl-md5",nonce="OA6MG9tEQGm2hh",qop="auth",charset=utf-8"#;

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

fn file_of(tree: &Tree) -> Vec<u8> {
    sealed([&MAGIC[..], &FORMAT.to_be_bytes(), &encoded(tree)].concat())
}

/// Only the exact file of a tree is accepted. Odd flavours get a correct checksum, to reach the code behind it.
#[test]
fn backup_file() {
    fuzz!(samples().iter().map(file_of).collect(), |case: &mut Case| {
        if case.flavour % 2 == 1 {
            case.bytes = sealed(case.bytes[..case.bytes.len().saturating_sub(4)].to_vec());
        }
        let (decoded, taken) = peak_of(|| decode(Cursor::new(&case.bytes)));
        assert!(taken <= 256 * case.bytes.len() + (128 << 10), "allocated {taken}");
        if let Ok(tree) = decoded {
            assert_eq!(file_of(&tree), case.bytes);
        }
    });
}

/// What a server sends in one session. Each reply is its xid, its error code and a buffer.
fn session(replies: &[(i32, i32, &[u8])]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    framed(&mut bytes, |out| _ = out.int(0).int(30_000).long(7).buffer(Some(&[0; 16])));
    for &(xid, code, buffer) in replies {
        framed(&mut bytes, |out| _ = out.int(xid).long(9).int(code).buffer(Some(buffer)));
    }
    bytes.to_vec()
}

async fn fetch(address: &str, credentials: &Credentials) -> Result<Vec<u8>, ClientError> {
    let (mut client, mut backup) = (Client::connect(address, credentials).await?, Vec::new());
    loop {
        let part = client.part(backup.len()).await?;
        if part.is_empty() {
            return Ok(backup);
        }
        backup.extend(part);
    }
}

/// Fetches a backup from a server that sends these bytes, whatever it is asked.
async fn fetch_from(listener: &TcpListener, bytes: &[u8], logs_in: bool) -> Result<Vec<u8>, ClientError> {
    let credentials = Credentials {
        tls: None,
        login: logs_in.then(|| ("bob".to_owned(), Secret::new("password"))),
        digests: logs_in.then(|| Secret::new("super:password")).into_iter().collect(),
    };
    // A test that runs in parallel may dial a port that it has freed, so the first connection can be another's.
    let serve = async {
        let mut streams = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            // These fail if the client has left.
            let _ = stream.write_all(bytes).await;
            let _ = stream.shutdown().await;
            streams.push(stream);
        }
    };
    let address = listener.local_addr().unwrap().to_string();
    tokio::select! {
        fetched = fetch(&address, &credentials) => fetched,
        never = serve => never,
    }
}

/// The client never waits for a server that has closed, and allocates at most one packet before it has arrived.
/// Odd flavours log in.
#[test]
fn server_replies() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let run = |bytes: &[u8], logs_in| runtime.block_on(fetch_from(&listener, bytes, logs_in));

    let login: [(i32, i32, &[u8]); 3] = [(1, 0, CHALLENGE), (1, 0, b"rspauth=0"), (xid::AUTH, 0, b"")];
    let parts: [(i32, i32, &[u8]); 4] = [(1, 0, b"/"), (1, 0, b"first, "), (1, 0, b"second"), (1, 0, b"")];
    let (plain, with_login) = (session(&parts), session(&[&login[..], &parts].concat()));
    let refused = session(&[parts[0], (1, ErrorCode::NoAuth.number(), b"")]);
    assert_eq!(run(&plain, false).unwrap(), b"first, second");
    assert_eq!(run(&with_login, true).unwrap(), b"first, second");
    assert!(matches!(run(&refused, false), Err(ClientError::Refused(_))));

    fuzz!(vec![plain, with_login, refused], |case: &mut Case| {
        let (fetched, taken) = peak_of(|| run(&case.bytes, case.flavour % 2 == 1));
        assert!(taken <= MAX_PACKET as usize + 64 * case.bytes.len() + (128 << 10), "allocated {taken}");
        match fetched {
            Ok(backup) => assert!(backup.len() < case.bytes.len()),
            Err(error) => assert!(!matches!(error, ClientError::Timeout(_)), "{error}"),
        }
    });
}
