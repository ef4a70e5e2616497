//! Checks the outcome of a run.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use quorumkv_checker::{Action, Checked, Operation, Outcome};
use quorumkv_client::{Client, Consistency, ScanOptions};
use quorumkv_tests::cluster::wait_until;

use crate::clients::read;
use crate::cluster::{Cluster, without_names};
use crate::recorder::Recorder;
use crate::report::StateSummary;

/// The timeout of each final read.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout for all nodes to converge.
const IDENTICAL: Duration = Duration::from_secs(60);

/// The suffix of the log's segments.
const SEGMENT: &str = ".wal";

/// The client ids of the final reads, which no other client in the history has.
const LAST_CLIENTS: u32 = 1 << 31;

/// The number of final reads in flight.
const CONCURRENT_READS: usize = 256;

/// Reads every key on every node, and adds the reads to the history. Returns the problems.
///
/// # Errors
/// The history cannot be written.
pub(crate) async fn read_everything(
    cluster: &Arc<Cluster>,
    recorder: &Arc<Recorder>,
    keys: &[String],
) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for number in cluster.members() {
        let client = client_of(cluster, number)?;
        let final_read = async |(id, key): (u32, &String)| {
            let called = recorder.now();
            let outcome = read(&client, key).await;
            let returned = Some(recorder.now());
            Operation { client: id, key: key.clone(), called, returned, action: Action::Get, outcome }
        };
        for keys in keys.chunks(CONCURRENT_READS) {
            let reads = join_all((LAST_CLIENTS..).zip(keys).map(&final_read)).await;
            let failed =
                reads.iter().find(|read| read.outcome == Outcome::Failed).map(|read| read.key.clone());
            reads.into_iter().try_for_each(|read| recorder.add(read))?;
            if let Some(key) = failed {
                problems.push(format!("n{number} did not serve a read of {key} although no fault is active"));
                // The other keys would time out too.
                break;
            }
        }
        client.close().await;
    }
    Ok(problems)
}

/// Waits until all nodes have the same applied state.
pub(crate) async fn common_state(cluster: &Arc<Cluster>) -> Result<StateSummary> {
    let same = async || -> Result<StateSummary> {
        let mut first = None;
        for number in cluster.members() {
            let contents = contents(cluster, number).await?;
            let expected = first.get_or_insert_with(|| contents.clone());
            if let Some(key) =
                expected.keys().chain(contents.keys()).find(|&key| expected.get(key) != contents.get(key))
            {
                anyhow::bail!("n{number} differs at {key}");
            }
        }
        let (contents, history) =
            (first.unwrap_or_default(), cluster.client("last", TIMEOUT)?.history_status().await?);
        let bytes = contents.values().map(|(_, value)| value.len()).sum();
        Ok(StateSummary {
            keys: contents.len(),
            bytes,
            history_bytes: history.bytes,
            version: history.at.get(),
        })
    };
    Ok(wait_until(IDENTICAL, "all nodes have applied the same", same).await?)
}

/// The applied state of a node: keys with their versions and values.
async fn contents(cluster: &Cluster, number: usize) -> Result<BTreeMap<String, (u64, Vec<u8>)>> {
    let client = client_of(cluster, number)?;
    let mut pages =
        client.pages("", ScanOptions { consistency: Consistency::Local, ..ScanOptions::default() });
    let mut contents = BTreeMap::new();
    while let Some(page) = pages.next().await {
        for item in page?.items {
            let key = String::from_utf8_lossy(&item.key).into_owned();
            contents.insert(key, (item.value.version.get(), item.value.value.to_vec()));
        }
    }
    client.close().await;
    Ok(contents)
}

fn client_of(cluster: &Cluster, number: usize) -> Result<Client> {
    let builder = Client::builder([cluster.node(number).endpoint()]).name("chaos-last");
    Ok(builder.timeout(TIMEOUT).connect()?)
}

/// The panics that nodes have logged.
pub(crate) fn panics(cluster: &Cluster) -> Vec<String> {
    let panics = cluster.testbed().nodes().iter().flat_map(|node| {
        let log = node.logged();
        let lines: Vec<_> =
            log.lines().filter(|line| line.contains("panicked at")).map(str::to_owned).collect();
        lines.into_iter().map(move |line| format!("n{} panicked: {line}", node.number()))
    });
    panics.collect()
}

/// The first damage to its state that each node has logged, and that no fault explains. The automatic repair would
/// hide a bug of the store.
pub(crate) fn damaged_states(cluster: &Cluster) -> Vec<String> {
    const WORDS: [&str; 4] =
        ["the state is damaged", "state differs from", "states differ", "written again from memory"];
    let damaged = cluster.testbed().nodes().iter().filter_map(|node| {
        let log = node.logged_without_expected_damage();
        let line = log.lines().find(|line| WORDS.iter().any(|words| line.contains(words)))?;
        Some(format!("n{} found a damaged state: {line}", node.number()))
    });
    damaged.collect()
}

/// Why nodes have discarded their identities, with counts.
#[derive(Default, Debug)]
pub(crate) struct Losses {
    pub(crate) reasons: BTreeMap<String, u64>,
    /// The losses that no disk fault explains.
    pub(crate) problems: Vec<String>,
}

/// The losses that nodes have logged. A node cannot detect a wiped disk, so all of them come from flipped
/// bytes.
pub(crate) fn losses(cluster: &Cluster) -> Losses {
    let mut losses = Losses::default();
    for node in cluster.testbed().nodes() {
        let (log, number) = (node.logged_without_expected_damage(), node.number());
        let lost: Vec<&str> = lost(&log).collect();
        let unexplained = unexplained(&lost, &cluster.damaged(number));
        losses.problems.extend(
            unexplained.iter().map(|why| format!("n{number} discarded its identity without a reason: {why}")),
        );
        for why in lost {
            *losses.reasons.entry(without_names(why)).or_default() += 1;
        }
    }
    losses
}

/// The log lines that report data loss.
fn lost(log: &str) -> impl Iterator<Item = &str> {
    const WORDS: &str = "a part of this node's data is lost: ";
    log.lines().filter_map(|line| {
        let (why, _) = line.split_once(WORDS)?.1.split_once(". The node begins with a new identity")?;
        Some(why)
    })
}

/// The losses of a node that no flipped byte explains: in another file, or more than there were flips. A node
/// that dies while it discards its identity finds its log missing the next time, and has not logged the loss
/// before.
fn unexplained<'a>(lost: &[&'a str], flipped: &[String]) -> Vec<&'a str> {
    let mut left = flipped.len();
    let mut explains = |why: &str| {
        let segment = why.split(['/', ' ']).find(|word| word.ends_with(SEGMENT));
        let is_of_the_log =
            why.starts_with("the log") && segment.is_none_or(|segment| flipped.iter().any(|f| f == segment));
        if is_of_the_log && left > 0 {
            left -= 1;
            return true;
        }
        false
    };
    lost.iter().copied().filter(|why| !explains(why)).collect()
}

/// Checks a history. A violation is shown on its own page, and returned as text.
///
/// # Errors
/// The page cannot be written.
pub(crate) fn check(operations: &[Operation], page: &Path) -> Result<Result<Checked, String>> {
    match quorumkv_checker::check(operations) {
        Ok(checked) => Ok(Ok(checked)),
        Err(violation) => {
            let html = quorumkv_checker::html(&violation, operations);
            fs::write(page, html).with_context(|| format!("write {}", page.display()))?;
            Ok(Err(format!("{violation}\nThe timeline is in {}.", page.display())))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "2026-11-30T09:54:29Z ERROR a part of this node's data is lost: the log: the log is damaged in \
        /tmp/n0/data/log/0000000000000002.wal at offset 553168. The node begins with a new identity, to be restored from the other nodes";

    #[test]
    fn a_loss_is_explained_by_one_flip_of_the_file_that_it_names() {
        let log = format!("starts\n{LINE}\nleads\n");
        let lost: Vec<&str> = lost(&log).collect();
        assert_eq!(lost.len(), 1);
        let flips = |names: &[&str]| names.iter().map(|name| format!("{name:0>16}.wal")).collect::<Vec<_>>();
        assert_eq!(unexplained(&lost, &flips(&["1", "2"])), [""; 0]);
        assert_eq!(unexplained(&lost, &flips(&["1"])), lost);
        assert_eq!(unexplained(&lost, &[]), lost);
        assert_eq!(unexplained(&[lost[0], lost[0]], &flips(&["2"])), lost, "one flip, two losses");
        // It died after setting its log aside, but before removing its identity.
        assert_eq!(unexplained(&["the log: there is none"], &flips(&["2"])), [""; 0]);
        assert_eq!(unexplained(&["the state: it is damaged"], &flips(&["2"])), ["the state: it is damaged"]);
    }
}
