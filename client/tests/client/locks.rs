//! Locks: which key a contender takes for its own, and how it withdraws.

use std::time::Duration;

use quorumkv_client::{ErrorCode, KeyValue, LeaseId, Lock, Path, RangeResult, Step, Version};
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::transaction::TransactionResult;
use quorumkv_protocol::{Request, Response};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;

use crate::commands::renewed;
use crate::fake::{FakeNode, client, failed};

const LEASE: LeaseId = LeaseId::new(1);

fn is_put(request: &CommandRequest) -> bool {
    let Command::Transaction(transaction) = &request.command else { panic!("{request:?}") };
    transaction.steps.iter().any(|step| matches!(step, Step::Put { .. }))
}

fn condition_failed() -> Response {
    let (version, path, reads) = (Version::new(700), Path(0), Vec::new());
    Response::Executed(CommandResult { version, path, deleted: 0, reads, reads_lost: false, leader: None })
}

/// A node on which the key of [`LEASE`] exists, and the commands that it receives.
async fn occupied(answer_put: fn() -> Response) -> (FakeNode, Receiver<CommandRequest>) {
    let (sender, commands) = channel(1024);
    let node = FakeNode::responding(move |request| match request {
        Request::Command(command) => {
            let response = if is_put(&command) { answer_put() } else { condition_failed() };
            sender.try_send(command).ok().map(|()| response)
        }
        Request::Query { .. } => {
            let (key, at) = (format!("lock/{LEASE}").into(), Version::new(600));
            let item =
                KeyValue { key, value: "".into(), version: at, created: at, count: 1, lease: Some(LEASE) };
            let reads = vec![RangeResult { items: vec![item], count: 1, more: false }];
            Some(Response::Queried(TransactionResult { at, path: Path(0), reads }))
        }
        request => renewed(request, 600_000),
    })
    .await;
    (node, commands)
}

#[tokio::test]
async fn the_key_of_another_client_with_the_same_lease_is_neither_adopted_nor_deleted() {
    let (node, mut commands) = occupied(condition_failed).await;
    let session = client(&[&node]).keep_alive(LEASE).await.unwrap();
    assert!(Lock::try_acquire(&session, "lock").await.unwrap().is_none());
    assert!(is_put(&commands.try_recv().unwrap()));
    assert!(commands.is_empty());
}

#[tokio::test]
async fn sessions_of_one_client_with_the_same_lease_exclude_each_other() {
    let (node, mut commands) = occupied(|| failed(ErrorCode::NotLeader, None)).await;
    let client = client(&[&node]);
    let (first, second) = (client.keep_alive(LEASE).await.unwrap(), client.keep_alive(LEASE).await.unwrap());
    let contender = tokio::spawn(async move { Lock::acquire(&first, "lock").await });
    commands.recv().await.unwrap();
    assert!(Lock::try_acquire(&second, "lock").await.unwrap().is_none());
    contender.abort();
}

#[tokio::test]
async fn a_cancelled_put_is_followed_by_a_delete_whose_floor_expires_it() {
    let (node, mut commands) = occupied(|| failed(ErrorCode::NotLeader, None)).await;
    let client = client(&[&node]);
    let session = client.keep_alive(LEASE).await.unwrap();
    // This write is never answered, and so holds the floor back.
    let older = tokio::spawn(async move { client.put("other", "value").await });
    node.until_seen(1).await;
    let contender = tokio::spawn(async move { Lock::acquire(&session, "lock").await });
    let put = commands.recv().await.unwrap();
    contender.abort();
    sleep(Duration::from_millis(300)).await;
    older.abort();
    let delete = loop {
        let command = commands.recv().await.unwrap();
        if command.request != put.request {
            break command;
        }
    };
    assert!(!is_put(&delete) && delete.floor > put.request.sequence, "{delete:?}");
}
