//! A node rejects a request beyond a limit, or one that a member or the connection may not support, and says why.

use anyhow::{Result, bail, ensure};
use quorumkv_client::{Compare, LeaseId, Limit, Op, ReadPoint, Rejection, Retention, Span, Txn};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::transaction::{Step, Transaction};
use quorumkv_protocol::{ErrorCode, Request};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::scenarios::transactions::rejection;
use crate::scenarios::wire::Connection;

const LEASE: LeaseId = LeaseId::new(1);

/// The smallest amount that exceeds a limit.
fn over(limit: Limit) -> usize {
    usize::try_from(limit.value()).expect("a limit fits in memory") + 1
}

/// Commands that no state permits.
fn invalid_commands() -> Vec<(Command, Rejection)> {
    let of = |txn: Txn| Command::Transaction(txn.into());
    let all = |operations: Vec<Op>| of(Txn::new().then(operations));
    let (put, condition) = (|| Op::put("k", ""), || Txn::new().when([Compare::exists("k")]));
    let nested = (1..over(Limit::Nesting)).fold(condition(), |inner, _| condition().then([inner.into()]));
    let half = vec![0; over(Limit::TransactionBytes) / 2];
    let beyond_limits = [
        (all(vec![Op::put("", "")]), Limit::KeyBytes),
        (
            all(vec![Op::put_with_lease(vec![0; over(Limit::TrackedKeyBytes)], "", LEASE)]),
            Limit::TrackedKeyBytes,
        ),
        (all(vec![Op::put("k", vec![0; over(Limit::ValueBytes)])]), Limit::ValueBytes),
        (all(vec![Op::delete("k"); over(Limit::Steps)]), Limit::Steps),
        (of(Txn::new().when(vec![Compare::exists("k"); over(Limit::Tests)])), Limit::Tests),
        (of(nested), Limit::Nesting),
        (all(vec![condition().into(); over(Limit::Conditions)]), Limit::Conditions),
        (all(vec![Op::put("a", half.clone()), Op::put("b", half)]), Limit::TransactionBytes),
        (Command::Grant { lease: LEASE, ttl_ms: Limit::MinTtl.value() - 1 }, Limit::MinTtl),
        (Command::Grant { lease: LEASE, ttl_ms: Limit::MaxTtl.value() + 1 }, Limit::MaxTtl),
    ];
    let open_ended = Transaction { steps: vec![Step::If { tests: Vec::new(), then: 1, otherwise: 0 }] };
    let others = [
        (Command::Transaction(open_ended), Rejection::MalformedTransaction),
        (all(vec![put(), put()]), Rejection::DuplicateKey { step: 1 }),
        (all(vec![put(), condition().then([put()]).into()]), Rejection::DuplicateKey { step: 2 }),
        (of(Txn::new().otherwise([put(), Op::delete(Span::ALL)])), Rejection::DuplicateKey { step: 1 }),
    ];
    beyond_limits
        .map(|(command, limit)| (command, Rejection::LimitExceeded(limit)))
        .into_iter()
        .chain(others)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_is_rejected_with_its_reason_and_is_not_logged() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let (mut connection, last) =
        (Connection::open(cluster.endpoint(0)).await?, cluster.status(0).await?.last);
    let query = |operation| Request::Query {
        transaction: Txn::new().then([operation]).into(),
        at: ReadPoint::Quorum,
    };
    let renewal = LeaseQuery::Renew { leases: vec![LEASE; over(Limit::LeasesPerRequest)] };
    let mut requests = vec![
        (query(Op::put("k", "")), Rejection::MalformedTransaction),
        (query(Op::get(vec![0; over(Limit::KeyBytes)])), Rejection::LimitExceeded(Limit::KeyBytes)),
        (Request::Lease(renewal), Rejection::LimitExceeded(Limit::LeasesPerRequest)),
    ];
    requests.extend(
        invalid_commands().into_iter().map(|(command, reason)| (connection.command(command), reason)),
    );
    for (request, reason) in requests {
        let answer = connection.rejection(request).await?;
        ensure!(answer == (reason, reason.to_string()), "{answer:?} instead of {reason:?}");
    }
    ensure!(cluster.status(0).await?.last == last && cluster.metric(0, "kvd_rejections_total").await? > 0.0);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_would_touch_too_much_of_the_state_changes_nothing() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    let (client, all) = (cluster.client(), || Span::prefix("k/"));
    let puts: Vec<Op> = (0..over(Limit::ChangedKeys)).map(|i| Op::put(format!("k/{i}"), "")).collect();
    for batch in puts.chunks(1024) {
        client.txn(Txn::new().then(batch.to_vec())).await?;
    }
    client.put("large", vec![1; 1 << 20]).await?;
    for (txn, limit) in [
        (Txn::new().then([Op::delete(all())]), Limit::ChangedKeys),
        (Txn::new().when([Compare::exists(all())]).then([Op::delete("k/0")]), Limit::TestedKeys),
        (Txn::new().when(vec![Compare::value("large").differs_from(""); 65]), Limit::TestedBytes),
    ] {
        ensure!(rejection(client.txn(txn).await) == Some(Rejection::LimitExceeded(limit)), "{limit}");
    }
    ensure!(client.range(all()).count().await?.keys == puts.len() as u64);

    // The clients of plain writes know no rejections.
    client.enable_history(Retention::default()).await?;
    let Err(error) = client.put(vec![0; over(Limit::TrackedKeyBytes)], "").await else {
        bail!("it was written")
    };
    ensure!(error.code() == Some(ErrorCode::TooLarge) && error.to_string().contains("32000"), "{error}");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_enables_its_protocol_unasked_so_the_first_command_needs_only_a_majority() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let is_enabled = async || {
        ensure!(cluster.client().history_status().await?.settings.protocol == VERSIONS.highest);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the protocol is enabled", is_enabled).await?;
    // After this restart, no node knows the release of node 2.
    for node in cluster.running() {
        cluster.kill(node)?;
    }
    (0..2).try_for_each(|node| cluster.start_node(node))?;
    cluster.client().put("plain", "").await?;
    cluster.client().txn(Txn::new().then([Op::put("new", "")])).await?;
    Ok(cluster.end().await?)
}
