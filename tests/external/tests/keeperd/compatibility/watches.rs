//! Watches: their events, and who gets them.

use anyhow::{Result, ensure};
use quorumkv_zookeeper_wire::{Connection, Session, body, op, open_acl};

use super::event;
use crate::keeperd::servers::{Kind, Server};

pub(super) fn recursive(server: &Server) -> Result<()> {
    let path = "/recursive";
    let expected = [(1, path), (1, "/recursive/a"), (3, path), (2, "/recursive/a"), (2, path)];
    sees(server, path, 1, &expected.map(|(kind, path)| (kind, path.to_owned())))
}

pub(super) fn persistent(server: &Server) -> Result<()> {
    let path = "/persistent";
    sees(server, path, 0, &[1, 4, 3, 4, 2].map(|kind| (kind, path.to_owned())))
}

/// Whether a watch on a znode sees these events, when that and a child are created, it is set, and both are
/// deleted.
fn sees(server: &Server, path: &str, mode: i32, expected: &[(i32, String)]) -> Result<()> {
    let (mut watcher, mut writer) = (Session::start(&server.address)?, Session::start(&server.address)?);
    watcher.ok(op::ADD_WATCH, &body::numbered(path, mode))?;
    writer.create(path, b"", 0)?;
    writer.create(&format!("{path}/a"), b"", 0)?;
    writer.ok(op::SET_DATA, &body::set(path, None, -1))?;
    writer.ok(op::DELETE, &body::numbered(&format!("{path}/a"), -1))?;
    writer.ok(op::DELETE, &body::numbered(path, -1))?;
    let seen: Vec<(i32, String)> =
        watcher.drain()?.into_iter().map(|event| (event.kind, event.path)).collect();
    ensure!(seen == expected, "{seen:?}");
    watcher.close()?;
    writer.close()
}

pub(super) fn end_with_the_connection(server: &Server) -> Result<()> {
    let (mut watcher, mut writer) = (Session::start(&server.address)?, Session::start(&server.address)?);
    writer.create("/moved", b"", 0)?;
    watcher.ok(op::GET_DATA, &body::watched("/moved", true))?;
    watcher.ok(op::ADD_WATCH, &body::numbered("/moved", 0))?;
    watcher.reattach(&server.address)?;
    writer.ok(op::SET_DATA, &body::set("/moved", None, -1))?;
    let events = watcher.drain()?;
    ensure!(events.is_empty(), "{events:?}");
    // When the client re-registers them with `setWatches`, missed events are delivered immediately.
    let lists = ["/moved"].map(|path| vec![path.to_owned()]);
    let lists = [lists[0].clone(), Vec::new(), Vec::new(), lists[0].clone(), Vec::new()];
    let answer = watcher.call(op::SET_WATCHES2, &body::set_watches(0, &lists))?;
    let events: Vec<_> = answer.events.into_iter().map(|(_, event)| event).collect();
    ensure!(answer.reply.error == 0 && events == [event(3, "/moved")], "{events:?}");
    writer.ok(op::SET_DATA, &body::set("/moved", None, -1))?;
    ensure!(watcher.drain()? == [event(3, "/moved")]);
    watcher.close()?;
    writer.close()
}

pub(super) fn add_watch_has_a_body(server: &Server) -> Result<()> {
    let mut session = Session::start(&server.address)?;
    let body = session.ok(op::ADD_WATCH, &body::numbered("/nothing-here", 0))?;
    ensure!(body == [0; 4], "{body:?}");
    session.close()
}

pub(super) fn in_four_letter_words(server: &Server) -> Result<()> {
    let (mut first, mut second) = (Session::start(&server.address)?, Session::start(&server.address)?);
    first.create("/words", b"", 0)?;
    first.create("/words/a", b"", 0)?;
    first.ok(op::GET_CHILDREN, &body::watched("/words", true))?;
    first.ok(op::GET_DATA, &body::watched("/words/a", true))?;
    first.ok(op::ADD_WATCH, &body::numbered("/words", 0))?;
    second.ok(op::GET_CHILDREN, &body::watched("/words", true))?;
    let ask = |word: &str| -> Result<Vec<String>> {
        let mut connection = Connection::open(&server.address)?;
        connection.send_bytes(word.as_bytes())?;
        let mut lines: Vec<_> = String::from_utf8(connection.rest()?)?.lines().map(str::to_owned).collect();
        lines.sort();
        Ok(lines)
    };
    let me = format!("{:#x}", first.id);
    let wchs = ask("wchs")?;
    ensure!(wchs == ["1 connections watching 2 paths", "Total watches:2"], "{wchs:?}");
    let wchc = ask("wchc")?;
    ensure!(wchc == ["", "\t/words", "\t/words/a", &me], "{wchc:?}");
    let wchp = ask("wchp")?;
    ensure!(wchp == ["", &format!("\t{me}"), &format!("\t{me}"), "/words", "/words/a"], "{wchp:?}");
    // A connection that had a watch is still counted after the watch has fired.
    first.ok(op::REMOVE_WATCHES, &body::numbered("/words", 4))?;
    first.ok(op::SET_DATA, &body::set("/words/a", None, -1))?;
    let wchs = ask("wchs")?;
    ensure!(wchs == ["1 connections watching 0 paths", "Total watches:0"], "{wchs:?}");
    first.close()?;
    second.close()
}

pub(super) fn of_strangers(server: &Server) -> Result<()> {
    if server.kind != Kind::Keeper {
        // Before 3.9.6 they were told (CVE-2026-59739).
        return Ok(());
    }
    let (mut owner, mut stranger) = (Session::start(&server.address)?, Session::start(&server.address)?);
    owner.ok(op::AUTH, &body::auth("digest", Some(b"ann:one")))?;
    owner.create("/strangers", b"", 0)?;
    let secret = [(31, Some("auth".to_owned()), Some(String::new()))];
    owner.ok(op::CREATE, &body::create("/strangers/secret", None, &secret, 0))?;
    let path = vec!["/strangers/secret".to_owned()];
    for (op, lists) in [(op::SET_WATCHES, 3), (op::SET_WATCHES2, 5)] {
        for (list, kind) in [(0, 3), (1, 1), (2, 4)] {
            let mut brought = vec![Vec::new(); lists];
            brought[list].clone_from(&path);
            let brought = body::set_watches(0, &brought);
            let events = stranger.call(op, &brought)?.events;
            ensure!(events.is_empty(), "list {list} of operation {op} triggers {events:?}");
            let events = owner.call(op, &brought)?.events;
            ensure!(events.len() == 1 && events[0].1 == event(kind, &path[0]), "{events:?}");
        }
    }
    owner.ok(op::CREATE, &body::create("/strangers/secret/a", None, &open_acl(), 0))?;
    ensure!(stranger.drain()?.is_empty(), "a watch has been left");
    owner.close()?;
    stranger.close()
}
