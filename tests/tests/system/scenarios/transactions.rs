//! Transactions are atomic at every node, and a retry at the next leader gets the first result.

use anyhow::{Context, Result, bail, ensure};
use quorumkv_client::{
    Client, Compare, LeaseId, Op, ReadPoint, Rejection, RequestError, Retention, Span, Txn, Version,
};
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::scenarios::wire::Connection;

/// The reason for which a request was rejected; `None` if it succeeded or failed.
pub(crate) fn rejection<T>(result: Result<T, RequestError>) -> Option<Rejection> {
    result.err()?.rejection()
}

#[tokio::test(flavor = "multi_thread")]
async fn tests_writes_and_gets_follow_the_rules_of_etcd() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client_of(&[(cluster.leader().await? + 1) % 3]);
    for needs_history in [
        Txn::new().then([Op::put("k", "")]).otherwise([Op::get("k")]),
        Txn::new().when([Compare::count("k").equals(1_u64)]).then([Op::put("k", "")]),
        Txn::new().when([Compare::created("k").equals(Version::new(1))]),
    ] {
        ensure!(rejection(client.txn(needs_history).await) == Some(Rejection::HistoryOff));
    }
    client.enable_history(Retention::default()).await?;
    check_tests(&client).await?;
    check_writes(&client).await?;
    check_gets(&client).await?;
    Ok(cluster.end().await?)
}

/// Each test has the same result in a query, which any node evaluates, and in a write, which the leader does.
async fn check_tests(client: &Client) -> Result<()> {
    client.txn(Txn::new().then([Op::put("t/1", "a"), Op::put("t/2", "b")])).await?;
    let (all, none) = (|| Span::prefix("t/"), || Span::prefix("none/"));
    for (test, holds) in [
        (Compare::value("absent").differs_from("x"), false),
        (Compare::value("absent").equals(""), false),
        (Compare::version("absent").equals(Version::ZERO), true),
        (Compare::created("absent").equals(Version::ZERO), true),
        (Compare::count("absent").equals(0_u64), true),
        (Compare::lease("absent").equals(None), true),
        (Compare::count(all()).equals(1_u64), true),
        (Compare::value(all()).equals("a"), false),
        (Compare::value(all()).less_than("c"), true),
        (Compare::count(none()).equals(0_u64), true),
        (Compare::count(none()).greater_than(0_u64), false),
    ] {
        let query = Txn::new().when([test.clone()]);
        ensure!(client.txn(query.clone()).await?.succeeded == holds, "{test:?} in a query");
        ensure!(
            client.txn(query.then([Op::put("held", "")])).await?.succeeded == holds,
            "{test:?} in a write"
        );
    }
    ensure!(client.txn(Txn::new()).await?.succeeded);
    Ok(())
}

async fn check_writes(client: &Client) -> Result<()> {
    let overlapping = Txn::new().then([Op::delete(Span::prefix("t/")), Op::delete("t/1")]);
    ensure!(client.txn(overlapping).await?.deleted == 2);

    // The nested test sees the state before the transaction, and not the put that precedes it.
    let nested = Txn::new()
        .when([Compare::exists("outer")])
        .then([Op::put("inner", "seen")])
        .otherwise([Op::put("inner", "unseen")]);
    let written = client.txn(Txn::new().then([Op::put("outer", ""), nested.into()])).await?.version;
    let items = client.get_many(["outer", "inner", "t/2"], ReadPoint::Quorum).await?.items;
    let [Some(outer), Some(inner), None] = items.as_slice() else { bail!("{items:?}") };
    ensure!(inner.value == "unseen" && outer.version == written && inner.version == written, "{items:?}");

    let unknown = LeaseId::new(7);
    let partly_leased = Txn::new().then([Op::put("first", ""), Op::put_with_lease("second", "", unknown)]);
    ensure!(rejection(client.txn(partly_leased).await) == Some(Rejection::LeaseNotFound(unknown)));
    ensure!(client.get_at("first", ReadPoint::Quorum).await?.is_none());
    Ok(())
}

async fn check_gets(client: &Client) -> Result<()> {
    let created = client.put("g/1", "old").await?.version;
    client.put("g/2", "doomed").await?;
    let steps = [Op::get("g/1"), Op::put("g/1", "new"), Op::delete("g/2"), Op::get(Span::prefix("g/"))];
    let response = client.txn(Txn::new().then(steps)).await?;
    let [before, after] = response.reads.as_slice() else { bail!("{response:?}") };
    ensure!(before.items[0].value == "old" && after.items.len() == 1, "{response:?}");
    let item = &after.items[0];
    ensure!(
        item.value == "new" && (item.version, item.created, item.count) == (response.version, created, 2)
    );

    let stale = Txn::new().when([Compare::version("g/1").equals(created)]).then([Op::put("g/1", "lost")]);
    let failed = client.txn(stale.otherwise([Op::get("g/1")])).await?;
    ensure!(!failed.succeeded && failed.reads[0].items == after.items, "{failed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_has_the_same_branch_and_reads_at_any_node_and_after_a_takeover() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let (client, leader) = (cluster.client(), cluster.leader().await?);
    client.enable_history(Retention::default()).await?;
    client.put("job/state", "idle").await?;
    let claim = Txn::new()
        .when([Compare::absent("job/owner")])
        .then([Op::put("job/owner", "me"), Op::get(Span::prefix("job/"))]);
    let mut follower = Connection::open(cluster.endpoint((leader + 1) % 3)).await?;
    let request = follower.command(Command::Transaction(claim.into()));
    let first = follower.execute(request.clone()).await?;
    ensure!(first.path.held(0) && first.reads[0].count == 2 && first.leader.is_some(), "{first:?}");

    client.put("job/state", "running").await?;
    cluster.kill(leader)?;
    cluster.leader().await?;
    let retry_at = async |node| {
        let retry = async || Connection::open(cluster.endpoint(node)).await?.execute(request.clone()).await;
        let result = wait_until(WAIT_TIMEOUT, "the retry is answered", retry).await?;
        anyhow::Ok(CommandResult { leader: first.leader.clone(), ..result })
    };
    for node in cluster.running() {
        ensure!(retry_at(node).await? == first, "node {node} answers otherwise");
    }
    let owner = client.get_at("job/owner", ReadPoint::Quorum).await?.context("the key is absent")?;
    ensure!((owner.version, owner.count) == (first.version, 1), "{owner:?}");

    // Once the history is gone, the retry still says that the transaction is committed.
    client.disable_history().await?;
    let lost = CommandResult { reads: Vec::new(), reads_lost: true, ..first.clone() };
    let loses_reads = async || {
        let result = retry_at(cluster.running()[0]).await?;
        ensure!(result == lost, "{result:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the reads are lost", loses_reads).await?;
    Ok(cluster.end().await?)
}
