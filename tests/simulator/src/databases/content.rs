//! The content of a database.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorumkv_sequel::core::{Moment, Named, Progress, Reply};

/// Counters that requests add to.
pub(super) const COUNTERS: usize = 4;

/// An executed request, and its result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ran {
    pub(super) id: u64,
    pub(super) moment: Moment,
    /// The number that it got from the sequence, or the counter's new value.
    pub(super) value: i64,
    pub(super) failed: bool,
}

/// The changes of a transaction.
#[derive(Clone, Default, Debug)]
pub(super) struct Changes {
    pub(super) ran: Vec<Ran>,
    pub(super) added: Vec<(usize, i64)>,
    /// Results of requests that clients have named.
    pub(super) named: Vec<Named>,
    pub(super) noted: Option<CommitMetadata>,
}

/// The metadata stored at the end of a transaction.
#[derive(Clone, Debug)]
pub(super) struct CommitMetadata {
    pub(super) progress: Progress,
    pub(super) sequence: i64,
}

/// The content that is the same in all databases at the same position.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Content {
    pub(super) progress: Progress,
    pub(super) counters: [i64; COUNTERS],
    /// The value of the sequence at the last commit.
    pub(super) sequence: i64,
    pub(super) names: BTreeMap<String, Reply>,
    pub(super) executed: BTreeMap<u64, i64>,
    /// After the last request that was executed.
    pub(super) end: u64,
    /// A hash of all that was executed, in its order, and of the named results.
    digest: (u64, u64),
}

/// The part of the content that is compared at every position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fingerprint {
    progress: Progress,
    counters: [i64; COUNTERS],
    sequence: i64,
    digest: (u64, u64),
}

fn mixed(digest: u64, thing: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (digest, thing).hash(&mut hasher);
    hasher.finish()
}

impl Content {
    pub(super) fn new(first: u64) -> Self {
        let progress = Progress { position: first, ..Progress::default() };
        Self { progress, end: first, ..Self::default() }
    }

    pub(super) fn apply(&mut self, changes: &Changes) {
        for &Ran { id, moment: Moment { position, time, seed }, value, failed } in &changes.ran {
            assert!(self.executed.insert(id, value).is_none(), "request {id} is executed twice");
            self.end = position + 1;
            self.digest.0 = mixed(self.digest.0, (id, position, time, seed, value, failed));
        }
        for &(counter, amount) in &changes.added {
            self.counters[counter] += amount;
        }
        if let Some(CommitMetadata { progress, sequence }) = &changes.noted {
            self.progress.position = progress.position;
            self.progress.time = progress.time;
            self.progress.senders.extend(&progress.senders);
            self.sequence = *sequence;
            for Named { name, position, reply } in &changes.named {
                self.digest.1 ^= mixed(0, (name, position, reply.failed, &reply.frames));
                let before = self.names.insert(name.clone(), reply.clone());
                assert!(before.is_none(), "{name} has two results");
            }
        }
    }

    pub(super) fn print(&self) -> Fingerprint {
        let Self { progress, counters, sequence, digest, .. } = self;
        Fingerprint { progress: progress.clone(), counters: *counters, sequence: *sequence, digest: *digest }
    }
}
