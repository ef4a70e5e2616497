//! Reads and compares the states of the nodes.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use quorumkv_client::{Client, Consistency, GetOptions, ReadError, ScanOptions, Version, Versioned};

use crate::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

/// The full contents of a node or of the cluster.
pub type Contents = BTreeMap<Vec<u8>, Versioned>;

/// A local read, without a quorum.
pub const LOCAL: GetOptions = GetOptions { consistency: Consistency::Local, evidence: false };

/// All keys, by pages.
pub async fn contents(client: &Client, consistency: Consistency) -> Result<Contents, ReadError> {
    let mut contents = Contents::new();
    let options = ScanOptions { consistency, limit: 5_000, ..ScanOptions::default() };
    let mut pages = client.pages("", options);
    while let Some(page) = pages.next().await {
        contents.extend(page?.items.into_iter().map(|item| (item.key.to_vec(), item.value)));
    }
    Ok(contents)
}

/// Waits until the local state of every running node equals the cluster's, and returns it. There must be no
/// concurrent writes.
pub async fn wait_identical(cluster: &Cluster) -> Result<Contents> {
    let expected = contents(&cluster.client_of(&cluster.running()), Consistency::Quorum).await?;
    for i in cluster.running() {
        let client = cluster.client_of(&[i]);
        let identical = async || -> Result<()> {
            let held = contents(&client, Consistency::Local).await?;
            ensure!(held == expected, "{}", difference(&expected, &held));
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, &format!("node {i} holds what the cluster does"), identical).await?;
    }
    Ok(expected)
}

/// Describes how many keys differ, and the first of them.
fn difference(expected: &Contents, held: &Contents) -> String {
    let keys = expected.keys().chain(held.keys());
    let different: Vec<_> = keys.filter(|key| expected.get(*key) != held.get(*key)).collect();
    let Some(key) = different.first() else { return "nothing differs".to_owned() };
    let version = |contents: &Contents| contents.get(*key).map(|value| value.version);
    format!(
        "{} of {} keys differ; the first, {}, is at {:?} and should be at {:?}",
        different.len(),
        expected.len(),
        String::from_utf8_lossy(key),
        version(held),
        version(expected),
    )
}

/// Checks that a client is answered with this value and version, linearizably.
pub async fn check(client: &Client, key: &str, value: &str, version: Version) -> Result<()> {
    let got = client.get(key.to_owned()).await?;
    let expected = Versioned { version, value: value.to_owned().into() };
    ensure!(got.value.as_ref() == Some(&expected), "{key} is {:?}, not {expected:?}", got.value);
    Ok(())
}

/// Checks that each of these nodes serves a write and a read, each through a client that knows only that
/// node.
pub async fn check_serving(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    for &i in nodes {
        let client = cluster.client_of(&[i]);
        let key = format!("served by {i}");
        let written = client.put(key.clone(), "yes").await?;
        check(&client, &key, "yes", written.version).await?;
        client.close().await;
    }
    Ok(())
}
