//! A summary of the cluster as this broker sees it, for the console and the metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_replica::Stall;

use crate::core::log::PartitionId;
use crate::core::{Broker, Core};

/// The cluster, as one broker sees it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct View {
    /// The name of the cluster.
    pub cluster: String,
    /// This broker's id.
    pub me: i32,
    /// All brokers, and whether each is registered.
    pub brokers: Vec<(Broker, bool)>,
    /// The URLs of the other brokers' consoles.
    pub other_pages: Vec<String>,
    /// The leader's id.
    pub leader: Option<i32>,
    /// Whether this broker leads or has recently heard from the leader, and is not receiving a checkpoint.
    pub is_ready: bool,
    /// Whether its disk is nearly full or, if it leads, no quorum has space.
    pub is_disk_full: bool,
    /// Whether its disk keeps it from following the leader.
    pub stall: Option<Stall>,
    /// Whether this view is still kept up to date.
    pub pulse: Pulse,
    /// All topics, by name.
    pub topics: Vec<Topic>,
    /// All groups, by name.
    pub groups: Vec<Group>,
    /// The groups that are rebalancing. Only the leader knows of any.
    pub rebalancing: BTreeSet<String>,
    /// The version of the last applied entry, so that a change of settings or members changes the view.
    pub applied: u64,
}

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its partitions, with their start and end offsets.
    pub partitions: Vec<(PartitionId, i64, i64)>,
}

/// A consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The name of each topic, and the group's lag in records. Empty if it has committed nothing.
    pub lag: Vec<(String, i64)>,
}

impl Topic {
    /// The number of retained records.
    #[must_use]
    pub fn records(&self) -> i64 {
        self.partitions.iter().map(|(_, start, end)| end - start).sum()
    }
}

impl Group {
    /// Its lag in one topic; `None` if it has committed no offset of that.
    #[must_use]
    pub fn lag_in(&self, topic: &str) -> Option<i64> {
        self.lag.iter().find(|(name, _)| name == topic).map(|(_, records)| *records)
    }

    /// Its lag in all topics.
    #[must_use]
    pub fn total_lag(&self) -> i64 {
        self.lag.iter().map(|(_, records)| records).sum()
    }
}

/// When the owner task last refreshed the view. That task writes the records, so a stalled disk blocks it. Clones
/// share their state, and are equal.
#[derive(Clone, Default, Debug)]
pub struct Pulse(Arc<Mutex<Option<Instant>>>);

impl Pulse {
    /// By then its keepalives have ended, and the other brokers consider this one down.
    const TIMEOUT: Duration = Duration::from_secs(10);

    pub(crate) fn beat(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() >= Self::TIMEOUT)
    }
}

impl PartialEq for Pulse {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Pulse {}

impl View {
    /// The topic with this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok()?)
    }

    /// Builds the view from a core and the URLs of the other consoles.
    #[must_use]
    pub fn of(core: &Core, other_pages: Vec<String>, is_ready: bool) -> Self {
        let state = core.state();
        let topics = state.names.iter().filter_map(|(name, id)| {
            let partitions = (0..).zip(&state.topics.get(id)?.partitions);
            let partitions = partitions.map(|(index, partition)| {
                (PartitionId { topic: *id, index }, partition.start, partition.end)
            });
            Some(Topic { name: name.clone(), partitions: partitions.collect() })
        });
        let groups = state.client_groups().map(|(name, group)| {
            let mut lag: Vec<(String, i64)> = Vec::new();
            for committed in group.committed() {
                let id = &committed.partition;
                let (Some(topic), Some(partition)) = (state.topics.get(&id.topic), state.partition(*id))
                else {
                    continue;
                };
                let left = (partition.end - committed.offset.max(partition.start)).max(0);
                match lag.last_mut().filter(|(name, _)| *name == topic.name) {
                    Some((_, all)) => *all += left,
                    None => lag.push((topic.name.clone(), left)),
                }
            }
            Group { name: name.clone(), lag }
        });
        let rebalancing: BTreeSet<String> = core.rebalancing_groups().cloned().collect();
        // A group is logged only after its first rebalance.
        let new = rebalancing.iter().filter(|name| !state.groups.contains_key(*name));
        let mut groups: Vec<Group> =
            groups.chain(new.map(|name| Group { name: name.clone(), lag: Vec::new() })).collect();
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            cluster: core.cluster().to_owned(),
            me: core.me().id,
            brokers: core
                .brokers()
                .iter()
                .map(|broker| (broker.clone(), core.is_registered(broker)))
                .collect(),
            other_pages,
            leader: core.leader().map(|leader| leader.id),
            is_ready,
            is_disk_full: core.is_disk_full(),
            stall: None,
            pulse: Pulse::default(),
            topics: topics.collect(),
            groups,
            rebalancing,
            applied: state.applied.index.get(),
        }
    }
}
