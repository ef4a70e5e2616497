//! Clients that write during all failures, and record what was acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use quorumkv_client::{Client, Outcome, Version, Versioned, WriteError};
use tokio::task::JoinSet;

use super::compare_states::Contents;
use crate::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

/// The pause between a writer's writes, to keep the load light.
const PAUSE: Duration = Duration::from_millis(2);

/// Writers that put new keys until stopped.
pub struct Load {
    shared: Arc<Shared>,
    writers: JoinSet<Result<Record>>,
}

struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
}

/// The outcomes of the writes of a [`Load`].
#[derive(Default)]
pub struct Record {
    /// Keys with the values and versions that were acknowledged.
    acknowledged: Contents,
    /// Writes with an unknown outcome.
    unknown: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Keys that certainly were not written.
    refused: BTreeSet<Vec<u8>>,
}

impl Load {
    /// Starts writers with separate clients. Keys start with `name`, and values have about `bytes` bytes.
    pub fn start(cluster: &Cluster, name: &str, writers: usize, bytes: usize) -> Self {
        let shared = Arc::new(Shared { stop: AtomicBool::new(false), acknowledged: AtomicU64::new(0) });
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let prefix = format!("{name}/{writer}/");
            tasks.spawn(write_loop(cluster.client(), prefix, bytes, Arc::clone(&shared)));
        }
        Self { shared, writers: tasks }
    }

    /// How many writes were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until that many more writes were acknowledged than have been by now.
    pub async fn progress(&self, more: u64) -> Result<()> {
        self.reach(self.acknowledged() + more).await
    }

    /// Waits until that many writes were acknowledged altogether.
    pub async fn reach(&self, target: u64) -> Result<()> {
        let reached = async || {
            let now = self.acknowledged();
            if now >= target { Ok(()) } else { Err(format!("{now} of {target}")) }
        };
        // One timeout for any number of writes would assert a rate.
        let thousands = u32::try_from(target.saturating_sub(self.acknowledged()).div_ceil(1000))?;
        wait_until(WAIT_TIMEOUT * 2 * thousands.max(1), "writes are acknowledged", reached).await?;
        Ok(())
    }

    /// Stops the writers after their pending writes.
    pub async fn stop(mut self) -> Result<Record> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut all = Record::default();
        while let Some(record) = self.writers.join_next().await {
            all.merge(record??);
        }
        Ok(all)
    }
}

async fn write_loop(client: Client, prefix: String, bytes: usize, shared: Arc<Shared>) -> Result<Record> {
    let mut record = Record::default();
    for i in 0.. {
        if shared.stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("{prefix}{i:06}").into_bytes();
        // `format!` pads one character at a time.
        let number = i.to_string();
        let value = ("0".repeat(bytes.saturating_sub(number.len())) + &number).into_bytes();
        match client.put(key.clone(), value.clone()).await {
            Ok(written) if written.outcome == Outcome::Applied => {
                let value = Versioned { version: written.version, value: value.into() };
                record.acknowledged.insert(key, value);
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Ok(written) => bail!("a put came to {:?}", written.outcome),
            Err(WriteError::Unknown { .. }) => drop(record.unknown.insert(key, value)),
            Err(WriteError::NotApplied { .. } | WriteError::Unreachable(_)) => {
                record.refused.insert(key);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    client.close().await;
    Ok(record)
}

impl Record {
    /// Adds the outcomes of another load.
    pub fn merge(&mut self, other: Self) {
        self.acknowledged.extend(other.acknowledged);
        self.unknown.extend(other.unknown);
        self.refused.extend(other.refused);
    }

    /// Counts the acknowledged writes up to this version that are present, and those after it that are
    /// missing.
    pub fn kept_to(&self, last: Version, contents: &Contents) -> (usize, usize) {
        let (before, after): (Vec<_>, Vec<_>) =
            self.acknowledged.iter().partition(|(_, value)| value.version <= last);
        let is_kept = |(key, value): &&(&Vec<u8>, &Versioned)| contents.get(*key) == Some(*value);
        let is_missing = |(key, _): &&(&Vec<u8>, &Versioned)| !contents.contains_key(*key);
        let kept = before.iter().filter(is_kept).count();
        let missing = after.iter().filter(is_missing).count();
        assert_eq!((kept, missing), (before.len(), after.len()), "all of the first, and none of the others");
        (kept, missing)
    }

    /// Like `verify`, and also checks that the client library masked every fault.
    pub fn verify_without_failures(&self, contents: &Contents) -> Result<()> {
        let failed: Vec<_> = self.unknown.keys().chain(&self.refused).collect();
        ensure!(failed.is_empty(), "{} writes failed, the first of {:?}", failed.len(), failed.first());
        self.verify(contents)
    }

    /// Checks that acknowledged writes are present, unknown ones are atomic, and refused ones are absent.
    pub fn verify(&self, contents: &Contents) -> Result<()> {
        ensure!(!self.acknowledged.is_empty(), "nothing was acknowledged, so nothing is tested");
        let mut versions = BTreeSet::new();
        for (key, expected) in &self.acknowledged {
            let name = String::from_utf8_lossy(key);
            let Some(found) = contents.get(key) else { bail!("{name} was acknowledged and is lost") };
            ensure!(found == expected, "{name} is at {}, not at {}", found.version, expected.version);
            ensure!(versions.insert(found.version), "two writes have version {}", found.version);
        }
        for key in &self.refused {
            ensure!(!contents.contains_key(key), "{} is there", String::from_utf8_lossy(key));
        }
        for (key, value) in &self.unknown {
            if let Some(found) = contents.get(key) {
                ensure!(found.value == value, "{} has another value", String::from_utf8_lossy(key));
            }
        }
        Ok(())
    }
}

/// A counter that several tasks increment by compare-and-set.
pub struct Counter {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<Increments>>,
}

/// Number of increments, by the outcome that the client saw.
#[derive(Clone, Copy, Default, Debug)]
pub struct Increments {
    acknowledged: u64,
    unknown: u64,
}

/// The counter's key.
const COUNTER: &str = "counter";

impl Counter {
    /// Starts `tasks` tasks, each with a client of its own.
    pub fn start(cluster: &Cluster, tasks: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut set = JoinSet::new();
        for _ in 0..tasks {
            set.spawn(increment_loop(cluster.client(), Arc::clone(&stop)));
        }
        Self { stop, tasks: set }
    }

    /// Stops the tasks, and checks that each increment was applied at most once, and at least once if
    /// acknowledged.
    pub async fn stop_and_check(mut self, client: &Client) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let mut sum = Increments::default();
        while let Some(increments) = self.tasks.join_next().await {
            let Increments { acknowledged, unknown } = increments??;
            sum.acknowledged += acknowledged;
            sum.unknown += unknown;
        }
        let (_, count) = read_counter(client).await?;
        ensure!(sum.acknowledged > 0, "nothing was counted");
        ensure!(
            (sum.acknowledged..=sum.acknowledged + sum.unknown).contains(&count),
            "the counter is {count} after {sum:?}"
        );
        Ok(())
    }
}

async fn increment_loop(client: Client, stop: Arc<AtomicBool>) -> Result<Increments> {
    let mut increments = Increments::default();
    while !stop.load(Ordering::Relaxed) {
        let (version, count) = read_counter(&client).await?;
        let next = (count + 1).to_string();
        match client.compare_and_set(COUNTER, version, next).await {
            Ok(written) => match written.outcome {
                Outcome::Applied => increments.acknowledged += 1,
                Outcome::Mismatch { actual } => {
                    ensure!(actual > version, "the counter went back from {version} to {actual}");
                }
                Outcome::NotFound => bail!("a compare-and-set came to NotFound"),
            },
            Err(WriteError::Unknown { .. }) => increments.unknown += 1,
            Err(WriteError::NotApplied { .. } | WriteError::Unreachable(_)) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
    client.close().await;
    Ok(increments)
}

async fn read_counter(client: &Client) -> Result<(Version, u64)> {
    Ok(match client.get(COUNTER).await?.value {
        None => (Version::ZERO, 0),
        Some(value) => (value.version, std::str::from_utf8(&value.value)?.parse()?),
    })
}
