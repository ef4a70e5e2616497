//! `keeperd backup` and `keeperd restore`, and the request that they are built on.

use std::fs;
use std::path::Path;

use quorumkv_keeper::core::tree::Tree;
use quorumkv_keeper::wire::jute::{Decoder, Encoder};
use quorumkv_keeper::wire::{ErrorCode, op, permission};
use quorumkv_secure::Mode;
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::raw::Client;
use crate::secure::{PASSWORD, Secured};
use crate::{config, start};

const BACKUP: i32 = 0x6b62_0001;

/// Runs a command in a directory, and checks its exit status and that it prints these words.
async fn expect(dir: &Path, arguments: &str, status: i32, words: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keeperd"));
    let output = command.current_dir(dir).args(arguments.split(' ')).output().await.expect("it exits");
    let text = String::from_utf8_lossy(if status == 0 { &output.stdout } else { &output.stderr });
    assert!(output.status.code() == Some(status) && text.contains(words), "{arguments}: {output:?}");
}

async fn part(client: &mut Client<TcpStream>, offset: usize) -> Result<Vec<u8>, i32> {
    let reply = client.call(BACKUP, |out| _ = out.long(offset as i64)).await?;
    Ok(Decoder::new(&reply).slice().expect("a buffer").expect("not null").to_vec())
}

#[tokio::test]
async fn a_backup_has_neither_later_writes_nor_passwords_and_few_run_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start(config(dir.path())).await;
    let mut client = Client::connect(server.address()).await;
    client.create("/a", &vec![1; 600_000]).await.expect("created");
    client.create("/b", b"old").await.expect("created");
    let mut bytes = part(&mut client, 0).await.expect("a part");
    client.set("/b", b"new").await.expect("set");
    let mut others = Vec::new();
    for expected in [None, None, None, Some(ErrorCode::SystemError.number())] {
        let mut other = Client::connect(server.address()).await;
        assert_eq!(part(&mut other, 0).await.err(), expected);
        others.push(other);
    }
    while let next @ [_, ..] = &part(&mut client, bytes.len()).await.expect("a part")[..] {
        bytes.extend(next);
    }
    let tree = Tree::decode(&mut &bytes[..]).expect("a tree");
    assert_eq!(tree.get("/b").expect("it exists").data().expect("data"), "old");
    assert_eq!(tree.session(client.session).expect("it exists").password, [0; 16]);
    assert_eq!(part(&mut client, 7).await, Err(ErrorCode::BadArguments.number()));
    server.stop().await.expect("stopped");
}

#[tokio::test]
async fn no_other_data_is_overwritten_and_no_damaged_backup_is_restored() {
    let top = tempfile::tempdir().expect("a directory");
    let (dir, server) = (top.path(), start(config(top.path())).await);
    Client::connect(server.address()).await.create("/a", b"1").await.expect("created");
    let backup = format!("backup --server {}", server.address());
    expect(dir, &format!("{backup} data/format"), 1, "is not a backup").await;
    for _ in 0..2 {
        expect(dir, &format!("{backup} saved"), 0, "saved 5 znodes").await;
    }
    server.stop().await.expect("stopped");
    expect(dir, "restore --data-dir data saved", 1, "already holds data").await;
    let bytes = fs::read(dir.join("saved")).expect("read");
    fs::write(dir.join("cut"), &bytes[..bytes.len() - 1]).expect("written");
    expect(dir, "restore --data-dir new/data cut", 1, "cut: it is damaged").await;
    expect(dir, "restore --data-dir new/data saved", 0, "restored 5 znodes").await;
    let server = start(config(&dir.join("new"))).await;
    assert_eq!(Client::connect(server.address()).await.get("/a").await, Ok(b"1".to_vec()));
    server.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_backup_needs_the_login_and_the_permissions_to_read_everything() {
    let secured = Secured::start(Mode::Require, |config| config).await;
    let dir = secured.dir.path();
    fs::write(dir.join("password"), PASSWORD).expect("written");
    let plain = format!("backup saved --server {}", secured.server.address());
    let tls = format!("{plain} --tls-ca certs/ca.pem");
    let user = |name: &str| format!("{tls} --user {name} --password-file password");
    expect(dir, &plain, 1, "requires TLS").await;
    expect(dir, &tls, 1, "requires a login").await;
    expect(dir, &user("bob"), 0, "saved").await;
    // The first ACL hides the data, and the second a password's hash.
    for everyone in [permission::ADMIN, permission::READ] {
        let acl = |out: &mut Encoder<'_>| {
            out.string("/").length(2).int(everyone).string("world").string("anyone");
            out.int(permission::ALL).string("digest").string("ann:hash").int(-1);
        };
        secured.user("admin").await.call(op::SET_ACL, acl).await.expect("set");
        expect(dir, &user("bob"), 1, "ACLs hide some znodes").await;
    }
    expect(dir, "restore --data-dir new saved", 0, "restored").await;
    expect(dir, &user("admin"), 0, "saved").await;
    expect(dir, &format!("{plain} --secure certs/admin"), 0, "saved").await;
    let mut names = fs::read_dir(dir).expect("listed").flatten().map(|entry| entry.path());
    assert!(!names.any(|path| path.extension().is_some_and(|it| it == "partial")));
    assert_eq!(secured.stop().await.matches("backup").count(), 5, "three backups and two refusals");
}
