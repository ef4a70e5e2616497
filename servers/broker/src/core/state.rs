//! The applied state of a broker, without the records: topics, the ends of their partitions, producers, and
//! the offsets of groups.

use std::collections::{BTreeMap, VecDeque};

use quorumkv_protocol::EntryId;
use quorumkv_protocol::membership::Configuration;
use serde::{Deserialize, Serialize};

use crate::core::log::{Broker, Change, Committed, PartitionId};
use crate::wire::batch::{Batch, advance};
use crate::wire::codec::Uuid;

/// Batches of each producer that are remembered: as many as clients have in flight at most.
const BATCHES_PER_PRODUCER: usize = 5;

/// Producers that a partition remembers at most. The one that was silent for longest is forgotten first.
const MAX_PRODUCERS: usize = 1_000;

/// The partition under which a group holds a note instead of an offset. No topic has this identity.
///
/// A note is a text that the leader stores for its successors and followers. It travels as the metadata of a
/// committed offset, because brokers of every version log, apply and checkpoint those alike.
const NOTE: PartitionId = PartitionId { topic: Uuid(u128::MAX), index: 0 };

/// The group whose note names the brokers that lag. Clients cannot use it, and are not shown it.
pub const LAGGING: &str = "__brokerd_lagging";

/// The group whose note holds the client quotas. It is reserved in the same way.
pub const QUOTAS: &str = "__brokerd_quotas";

/// The group whose time is that of the first leader that expires groups. It is reserved in the same way.
pub const EXPIRY: &str = "__brokerd_expiry";

/// The group whose note names the members that an operator has removed. It is reserved in the same way.
pub const REMOVED: &str = "__brokerd_removed";

/// Whether the brokers use the group with this name for their own notes.
#[must_use]
pub fn is_reserved(group: &str) -> bool {
    [LAGGING, QUOTAS, EXPIRY, REMOVED].contains(&group)
}

/// The applied state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct State {
    /// The last applied entry.
    pub applied: EntryId,
    /// The members after it.
    pub members: Configuration,
    /// All topics.
    pub topics: BTreeMap<Uuid, Topic>,
    /// Their names.
    pub names: BTreeMap<String, Uuid>,
    /// Where clients reach the brokers, by their numbers.
    pub brokers: BTreeMap<i32, Broker>,
    /// The committed offsets of the groups, by their names.
    pub groups: BTreeMap<String, Group>,
    /// Whether a topic was ever deleted. Producers may go on in another one with its name.
    pub has_deleted: bool,
}

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its settings, as far as they are not the usual ones.
    pub settings: BTreeMap<String, String>,
    /// Its partitions.
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Partition {
    /// The first offset that it has.
    pub start: i64,
    /// The offset that comes next.
    pub end: i64,
    /// Producers that number their batches, by their identities.
    pub producers: BTreeMap<i64, Producer>,
    /// Whether producers may go on here that it does not know.
    pub has_forgotten: bool,
}

/// A producer's epoch and latest batches in one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Producer {
    /// The producer's epoch.
    pub epoch: i16,
    /// Its last batches.
    pub recent: VecDeque<Sent>,
}

/// A batch of a producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sent {
    /// The producer's numbers of its first and last record.
    pub first: i32,
    /// See `first`.
    pub last: i32,
    /// The offset of its first record.
    pub base: i64,
}

/// The committed offsets of a group.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Group {
    /// Where it goes on.
    pub offsets: BTreeMap<PartitionId, Committed>,
    /// When its retention begins, in milliseconds since 1970: at its last commit or change of members, or later
    /// if a client has asked for a longer retention.
    pub at_ms: i64,
}

/// The place of a numbered batch in its producer's sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Numbered {
    /// It is the next one.
    Next,
    /// It was appended before, from this offset on.
    Repeated(i64),
    /// Some before it are missing.
    Gap,
    /// A newer producer has the same identity.
    Fenced,
}

impl Group {
    /// The offsets that the group has committed. A deleted offset is stored as -1.
    pub fn committed(&self) -> impl Iterator<Item = &Committed> {
        self.offsets.values().filter(|committed| committed.partition != NOTE && committed.offset != -1)
    }

    /// The note that the leader has stored with the group, or an empty text.
    #[must_use]
    pub fn note(&self) -> &str {
        self.offsets.get(&NOTE).map_or("", |note| &note.metadata)
    }

    /// The change that replaces the note of a group.
    #[must_use]
    pub fn noted(group: &str, note: String, at_ms: i64) -> Change {
        let offsets = vec![Committed { partition: NOTE, offset: -1, leader_epoch: -1, metadata: note }];
        Change::Commit { group: group.to_owned(), offsets, at_ms }
    }
}

impl Partition {
    /// Notes a batch, whose place it knows.
    pub fn append(&mut self, batch: &Batch) {
        self.end = batch.end();
        if batch.producer < 0 {
            return;
        }
        let epoch = batch.epoch;
        let new = || Producer { epoch, recent: VecDeque::new() };
        let producer = self.producers.entry(batch.producer).or_insert_with(new);
        if producer.epoch != epoch {
            *producer = new();
        }
        if producer.recent.len() == BATCHES_PER_PRODUCER {
            producer.recent.pop_front();
        }
        let sent = Sent { first: batch.sequence, last: batch.last_sequence(), base: batch.base };
        producer.recent.push_back(sent);
        if self.producers.len() > MAX_PRODUCERS {
            let last = |producer: &Producer| producer.recent.back().map(|sent| sent.base);
            let silent = self.producers.iter().min_by_key(|(_, producer)| last(producer)).map(|(&id, _)| id);
            self.has_forgotten |= silent.and_then(|silent| self.producers.remove(&silent)).is_some();
        }
    }

    /// Forgets what comes before an offset. Its producers may still send it again.
    fn trim(&mut self, start: i64) {
        self.start = self.start.max(start.min(self.end));
    }

    /// Whether a producer's batch is the next one.
    #[must_use]
    pub fn numbered(&self, batch: &Batch) -> Numbered {
        if batch.producer < 0 {
            return Numbered::Next;
        }
        let Some(known) = self.producers.get(&batch.producer) else {
            // The last leader may have refused the first batch, and this one comes before that is sent again.
            let is_first = batch.sequence == 0 || self.has_forgotten;
            return if is_first { Numbered::Next } else { Numbered::Gap };
        };
        if batch.epoch != known.epoch {
            return match (batch.epoch < known.epoch, batch.sequence) {
                (true, _) => Numbered::Fenced,
                (false, 0) => Numbered::Next,
                (false, _) => Numbered::Gap,
            };
        }
        let is_same = |sent: &&Sent| (sent.first, sent.last) == (batch.sequence, batch.last_sequence());
        if let Some(sent) = known.recent.iter().find(is_same) {
            return Numbered::Repeated(sent.base);
        }
        let next = known.recent.back().map(|last| advance(last.last, 1));
        if next.is_none_or(|next| next == batch.sequence) { Numbered::Next } else { Numbered::Gap }
    }
}

impl State {
    /// That of brokers which begin with these members.
    #[must_use]
    pub const fn first(members: Configuration) -> Self {
        Self {
            applied: EntryId::ZERO,
            members,
            topics: BTreeMap::new(),
            names: BTreeMap::new(),
            brokers: BTreeMap::new(),
            groups: BTreeMap::new(),
            has_deleted: false,
        }
    }

    /// The topic with this name, and its identity.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<(Uuid, &Topic)> {
        let id = *self.names.get(name)?;
        Some((id, self.topics.get(&id)?))
    }

    /// The groups of clients, by their names.
    pub fn client_groups(&self) -> impl Iterator<Item = (&String, &Group)> {
        self.groups.iter().filter(|(name, _)| !is_reserved(name))
    }

    /// The partition with this identity.
    #[must_use]
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.topics.get(&id.topic)?.partitions.get(usize::try_from(id.index).ok()?)
    }

    fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.topics.get_mut(&id.topic)?.partitions.get_mut(usize::try_from(id.index).ok()?)
    }

    fn new_partition(&self) -> Partition {
        Partition { has_forgotten: self.has_deleted, ..Partition::default() }
    }

    /// Carries out a change. Topics and partitions that no longer exist are left out.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Append(parts) => {
                for part in parts {
                    if let (Some(partition), Ok(batch)) =
                        (self.partition_mut(part.partition), Batch::read(&part.batch))
                    {
                        partition.append(&batch);
                    }
                }
            }
            Change::CreateTopic { name, id, partitions, settings } => {
                let count = usize::try_from(*partitions).unwrap_or_default();
                let settings = settings.iter().cloned().collect();
                let partitions = vec![self.new_partition(); count];
                if !self.names.contains_key(name) {
                    self.names.insert(name.clone(), *id);
                    self.topics.insert(*id, Topic { name: name.clone(), settings, partitions });
                }
            }
            Change::DeleteTopic { id } => {
                if let Some(topic) = self.topics.remove(id) {
                    self.names.remove(&topic.name);
                    self.has_deleted = true;
                }
                for group in self.groups.values_mut() {
                    group.offsets.retain(|partition, _| partition.topic != *id);
                }
            }
            Change::AddPartitions { id, partitions } => {
                let new = self.new_partition();
                if let Some(topic) = self.topics.get_mut(id) {
                    let count = usize::try_from(*partitions).unwrap_or_default();
                    topic.partitions.resize(count.max(topic.partitions.len()), new);
                }
            }
            Change::Configure { id, settings } => {
                if let Some(topic) = self.topics.get_mut(id) {
                    topic.settings = settings.iter().cloned().collect();
                }
            }
            Change::Trim(trims) => {
                for (id, start) in trims {
                    if let Some(partition) = self.partition_mut(*id) {
                        partition.trim(*start);
                    }
                }
            }
            Change::Commit { group, offsets, at_ms } => {
                let group = self.groups.entry(group.clone()).or_default();
                group.at_ms = *at_ms;
                group.offsets.extend(offsets.iter().map(|commit| (commit.partition, commit.clone())));
            }
            Change::Brokers(brokers) => {
                self.brokers.extend(brokers.iter().map(|broker| (broker.id, broker.clone())));
            }
            Change::DeleteGroup { group } => {
                self.groups.remove(group);
            }
        }
    }
}
