//! Txn: etcd's edge cases, and transactions that are under way when the leader is killed.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::compare::{CompareResult, CompareTarget, TargetUnion};
use quorumkv_etcd::messages::response_op::Response;
use quorumkv_etcd::messages::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    TxnResponse,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};

use crate::etcd::requests::{get, keys, put, revision};
use crate::etcd::support::{client, start};

fn then(success: impl Into<Vec<RequestOp>>) -> TxnRequest {
    TxnRequest { success: success.into(), ..TxnRequest::default() }
}

/// A transaction that takes its second branch.
fn otherwise(success: impl Into<Vec<RequestOp>>, failure: impl Into<Vec<RequestOp>>) -> TxnRequest {
    TxnRequest { compare: vec![Compare::mod_revision("absent", 1)], failure: failure.into(), ..then(success) }
}

fn set(key: &'static str) -> RequestOp {
    PutRequest::new(key, "new").into()
}

fn read(prefix: &'static str) -> RequestOp {
    RangeRequest::prefix(prefix).into()
}

fn delete(from: &'static str, to: &'static str, prev_kv: bool) -> RequestOp {
    DeleteRangeRequest { key: from.into(), range_end: to.into(), prev_kv }.into()
}

/// The branch and the results, as one line.
fn summary(response: &TxnResponse) -> String {
    let results =
        response.responses.iter().map(|operation| match operation.response.as_ref().expect("a response") {
            Response::ResponseRange(range) => format!("range({})", keys(&range.kvs)),
            Response::ResponsePut(put) => format!("put({})", keys(put.prev_kv.as_slice())),
            Response::ResponseDeleteRange(delete) => {
                format!("deleted {}({})", delete.deleted, keys(&delete.prev_kvs))
            }
            Response::ResponseTxn(nested) => summary(nested),
        });
    format!("{}[{}]", response.succeeded, results.collect::<Vec<_>>().join(", "))
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_answer_as_in_etcd() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    invalid_requests(&client).await?;
    results(&client).await?;
    comparisons(&client).await?;
    rejections(&client).await?;
    many_conditions(&client).await?;
    overlooked_duplicates(&client).await?;
    Ok(cluster.end().await?)
}

async fn invalid_requests(client: &Client) -> Result<()> {
    for (request, status) in [
        (then([set("a"), set("a")]), Status::DUPLICATE_KEY),
        (then([set("a"), delete("a", "", false)]), Status::DUPLICATE_KEY),
        (then([delete("a", "c", false), set("b")]), Status::DUPLICATE_KEY),
        (TxnRequest { failure: vec![set("a"), set("a")], ..then([]) }, Status::DUPLICATE_KEY),
        (then([set("a"), then([set("a")]).into()]), Status::DUPLICATE_KEY),
        (then(vec![read("a"); 129]), Status::TOO_MANY_OPERATIONS),
        (
            TxnRequest { compare: vec![Compare::mod_revision("a", 0); 129], ..then([]) },
            Status::TOO_MANY_OPERATIONS,
        ),
        (then([RequestOp::default()]), Status::KEY_NOT_FOUND),
    ] {
        assert_eq!(client.call(request.clone()).await, Err(status), "{request:?}");
    }
    assert_eq!(client.call(then(vec![read("a"); 128])).await?.responses.len(), 128);
    assert_eq!(summary(&client.call(then([])).await?), "true[]");
    Ok(())
}

async fn results(client: &Client) -> Result<()> {
    let replace = PutRequest { prev_kv: true, ..PutRequest::new("k1", "newer") };
    let nested = otherwise([set("k5")], [set("k5"), then([read("k")]).into()]);
    for (request, expected) in [
        (then([set("k2"), set("k1"), set("k3"), set("k4")]), "true[put(), put(), put(), put()]"),
        (otherwise([set("k1")], [read("k1")]), "false[range(k1)]"),
        (
            then([replace.into(), nested.into(), read("k5")]),
            "true[put(k1), false[put(), true[range(k1 k2 k3 k4 k5)]], range(k5)]",
        ),
        (
            then([
                read("k"),
                delete("k2", "k4", false),
                delete("k1", "k5", true),
                delete("k1", "", false),
                read("k"),
            ]),
            "true[range(k1 k2 k3 k4 k5), deleted 2(), deleted 2(k1 k4), deleted 0(), range(k5)]",
        ),
        (then([delete("k", "l", true), read("k")]), "true[deleted 1(k5), range()]"),
    ] {
        assert_eq!(summary(&client.call(request).await?), expected);
    }

    let created = put(client, "own", "old").await?;
    let past = RangeRequest { revision: created, ..RangeRequest::key("own") };
    let response = client.call(then([set("own"), read("own"), past.into()])).await?;
    let results: Vec<_> = response.responses.into_iter().filter_map(|operation| operation.response).collect();
    let [Response::ResponsePut(put), Response::ResponseRange(new), Response::ResponseRange(old)] =
        &results[..]
    else {
        bail!("{results:?}");
    };
    let stored = get(client, "own").await?;
    assert_eq!(
        [&response.header, &put.header].map(|header| revision(header.as_ref())),
        [stored.mod_revision; 2]
    );
    assert_eq!((&new.kvs[0], &*old.kvs[0].value), (&stored, &b"old"[..]));
    Ok(())
}

async fn comparisons(client: &Client) -> Result<()> {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let (first, second) = (put(client, "c1", "v").await?, put(client, "c2", "w").await?);
    let value = |value: &'static str| (CompareTarget::Value, TargetUnion::Value(value.into()));
    let version = |version| (CompareTarget::Version, TargetUnion::Version(version));
    let created = |revision| (CompareTarget::Create, TargetUnion::CreateRevision(revision));
    for ((key, end), result, (target, operand), expected) in [
        (("absent", ""), NotEqual, value("v"), false),
        (("absent", ""), Equal, value(""), false),
        (("absent", ""), Equal, created(0), true),
        (("absent", ""), Equal, (CompareTarget::Lease, TargetUnion::Lease(0)), true),
        (("absent", ""), Greater, version(-1), true),
        (("c1", ""), Equal, created(first), true),
        (("c1", ""), Equal, version(-1), false),
        (("c", "d"), Equal, value("v"), false),
        (("c", "d"), Less, value("x"), true),
        (("c", "d"), Less, created(second), false),
        (("x", "y"), Equal, version(0), true),
        (("x", "y"), Greater, version(0), false),
    ] {
        let (result, target, target_union) = (result as i32, target as i32, Some(operand));
        let compare = Compare { result, target, key: key.into(), range_end: end.into(), target_union };
        // The leader decides one that writes, and the contacted node one that reads.
        for operation in [set("marker"), read("marker")] {
            let request = TxnRequest { compare: vec![compare.clone()], ..then([operation]) };
            assert_eq!(client.call(request.clone()).await?.succeeded, expected, "{request:?}");
        }
    }
    Ok(())
}

async fn many_conditions(client: &Client) -> Result<()> {
    let create = |number: usize| {
        let key = format!("job/{number:03}");
        TxnRequest {
            compare: vec![Compare::mod_revision(key.clone(), 0)],
            ..then([PutRequest::new(key, "").into()])
        }
    };
    for number in [3, 64, 99] {
        client.call(create(number)).await?;
    }
    let batch =
        client.call(then((0..100).map(|number| RequestOp::from(create(number))).collect::<Vec<_>>())).await?;
    let expected =
        (0..100).map(|number| if [3, 64, 99].contains(&number) { "false[]" } else { "true[put()]" });
    assert_eq!(summary(&batch), format!("true[{}]", expected.collect::<Vec<_>>().join(", ")));
    assert_eq!(client.call(RangeRequest::prefix("job/")).await?.count, 100);

    // A repetition changes nothing, and so has the same revision, but it has seen the keys of that revision.
    let again =
        client.call(then((0..100).map(|number| RequestOp::from(create(number))).collect::<Vec<_>>())).await?;
    assert_eq!(summary(&again), format!("true[{}]", ["false[]"; 100].join(", ")));
    assert_eq!(revision(again.header.as_ref()), revision(batch.header.as_ref()));

    let chain = (0..40).fold(then([set("deep")]), |inner, _| otherwise([], [inner.into()]));
    assert_eq!(summary(&client.call(chain).await?), "false[".repeat(40) + "true[put()]" + &"]".repeat(40));
    Ok(())
}

async fn overlooked_duplicates(client: &Client) -> Result<()> {
    client.call(then([set("z1"), set("z2")])).await?;
    let replace = PutRequest { prev_kv: true, ..PutRequest::new("z2", "") };
    let response = client.call(then([delete("z", "\0", false), replace.into(), read("z")])).await?;
    assert_eq!(summary(&response), "true[deleted 2(), put(), range(z2)]");
    let stored = get(client, "z2").await?;
    assert_eq!((stored.create_revision, stored.version), (revision(response.header.as_ref()), 1));
    ensure!(
        matches!(&response.responses[2].response, Some(Response::ResponseRange(range)) if range.kvs[0] == stored)
    );

    let exclusive = then([then([set("z3")]).into(), otherwise([delete("z3", "", false)], []).into()]);
    assert_eq!(summary(&client.call(exclusive).await?), "true[true[put()], false[]]");
    assert_eq!(client.call(then([set("z4"), delete("z", "\0", false)])).await, Err(Status::DUPLICATE_KEY));
    Ok(())
}

async fn rejections(client: &Client) -> Result<()> {
    let mark = put(client, "marker", "").await?;
    client.call(CompactionRequest { revision: mark, physical: false }).await?;
    let at = |revision| RequestOp::from(RangeRequest { revision, ..RangeRequest::key("marker") });
    for (operation, status) in [
        (at(mark + 1000), Status::FUTURE_REVISION),
        (at(mark - 1), Status::COMPACTED),
        (at(-1), Status::COMPACTED),
        (PutRequest { lease: 7, ..PutRequest::new("leased", "") }.into(), Status::LEASE_NOT_FOUND),
        (PutRequest { ignore_lease: true, ..PutRequest::new("absent", "") }.into(), Status::KEY_NOT_FOUND),
    ] {
        for other in [set("partial"), read("partial")] {
            assert_eq!(client.call(then([other, operation.clone()])).await, Err(status.clone()));
        }
        let untaken = client.call(otherwise([operation], [set("taken"), at(mark)])).await?;
        assert_eq!(summary(&untaken), "false[put(), range(marker)]");
    }
    assert_eq!(client.call(RangeRequest::key("partial")).await?.count, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_applied_once_with_its_own_reads_when_the_leader_is_killed() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let leader = cluster.leader().await?;
    let client = client(&cluster, (leader + 1) % 3).await.with_timeout(WAIT_TIMEOUT);
    let (acknowledged, is_over) = (AtomicI64::new(0), AtomicBool::new(false));
    let write = async |writer: u8| {
        let (key, mut last, mut count) = (format!("writer{writer}"), 0, 0);
        while !is_over.load(SeqCst) {
            let operations = [PutRequest::new(key.clone(), "").into(), RangeRequest::key(key.clone()).into()];
            let request =
                TxnRequest { compare: vec![Compare::mod_revision(key.clone(), last)], ..then(operations) };
            let response = client.call(request).await?;
            ensure!(response.succeeded, "a retry has seen its own put: {response:?}");
            let Some(Response::ResponseRange(range)) = &response.responses[1].response else {
                bail!("{response:?}")
            };
            (last, count) = (revision(response.header.as_ref()), count + 1);
            assert_eq!((range.kvs[0].mod_revision, range.kvs[0].version), (last, count));
            acknowledged.fetch_add(1, SeqCst);
        }
        Ok(())
    };
    let progress = async || {
        let target = acknowledged.load(SeqCst) + 200;
        let is_reached = async || if acknowledged.load(SeqCst) >= target { Ok(()) } else { Err("too few") };
        wait_until(WAIT_TIMEOUT, "transactions are acknowledged", is_reached).await
    };
    let kill = async {
        progress().await?;
        cluster.kill(leader)?;
        progress().await?;
        is_over.store(true, SeqCst);
        anyhow::Ok(())
    };
    tokio::try_join!(try_join_all((0..16).map(write)), kill)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_reads_one_key_thousands_of_times_is_cut_short() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    client.call(PutRequest::new("large", vec![7; 1 << 20])).await?;
    let nested = RequestOp::from(then(vec![read("large"); 64]));
    let refusal = client.call(then(vec![nested; 64])).await.map(drop).expect_err("4 GiB are too many");
    assert_eq!(refusal.message, "kvd: the response exceeds 256 MiB: read the keys in pages");
    Ok(cluster.end().await?)
}
