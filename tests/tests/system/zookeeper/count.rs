//! Keys are counted and listed at every node, and a count in several steps shows one version.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use quorumkv_client::{Consistency, ScanOptions};
use quorumkv_protocol::{Request, Response};
use quorumkv_tests::cluster::Cluster;

use crate::scenarios::wire::Connection;

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_counted_at_one_version_while_they_change() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    for key in ["user", "user/1", "user/2", "user/3", "user/4", "user/5", "user0"] {
        client.put(key, vec![7; 20_000]).await?;
    }
    let deleted = client.delete("user/2").await?;
    for node in 0..3 {
        let client = cluster.client_of(&[node]);
        let count = client.count("user/", Consistency::Quorum).await?;
        ensure!(count.keys == 4 && count.at >= deleted.version, "{count:?}");
        ensure!(client.count("", Consistency::Local).await?.keys == 6);
        let options = ScanOptions { after: Some("user/1".into()), limit: 2, ..ScanOptions::default() };
        let page = client.scan_keys("user/", options).await?;
        ensure!(page.more && page.items.iter().map(|item| &item.key).eq(["user/3", "user/4"]), "{page:?}");
        ensure!(cluster.http(node, "/metrics").await?.body.contains("operation=\"count\""));
    }

    // The client library lets the node choose the size of a step, so this speaks the protocol itself.
    let mut connection = Connection::open(cluster.endpoint(0)).await?;
    let (mut cursor, mut steps) = (None, Vec::new());
    loop {
        let (prefix, consistency) = (Bytes::from("user/"), Consistency::Quorum);
        let response = connection.request(Request::Count { prefix, cursor, limit: 3, consistency }).await?;
        let Response::Counted(step) = response else { bail!("answered {response:?}") };
        steps.push((step.keys, step.at));
        cursor = step.next;
        if cursor.is_none() {
            break;
        }
        client.put(format!("user/9{}", steps.len()), "late").await?;
        cluster.client_of(&[0]).count("", Consistency::Quorum).await?;
    }
    ensure!(steps.len() > 1 && steps.iter().all(|(_, at)| *at == steps[0].1), "{steps:?}");
    ensure!(steps.iter().map(|(keys, _)| keys).sum::<u64>() == 4, "{steps:?}");
    Ok(cluster.end().await?)
}
