//! What the processes of the test do, one after another. The seed decides keys, values and the later actions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Control, Effect, KeyMeta};
use quorumkv_protocol::peer::{Digest, SnapshotChunk};
use quorumkv_protocol::{LeaseId, Version};

use super::disk::Disk;
use super::image::Image;
use super::model::Model;
use super::process::{DIRECTORY, chunks, options};
use crate::tests::delete;
use crate::{FILE_BYTES, Options, SnapshotSource, State};

const KEYS: u8 = 48;
const LEASE: LeaseId = LeaseId::new(7);

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Entries: so many transactions of puts and deletes.
    Write(usize),
    Grant,
    Revoke,
    History(bool),
    Compact,
    /// Entries: put or delete the keys of a queue, from one number and before another.
    Enqueue(u8, u8),
    Dequeue(u8, u8),
    Seal,
    Flush,
    Expire,
    /// Merges and cleans until nothing is due.
    Maintain,
    /// The same, but stops within a merge.
    BeginMerge,
    Checkpoint,
    Persist,
    Read,
    Scan,
    /// Takes a view, and later reads and drops it.
    Hold,
    Release,
    Send,
    /// Installs the snapshot of a node that is some entries ahead.
    Install,
}

/// Each process is killed at its end. They are short because each is run again for each of its operations.
const PROCESSES: &[&[Action]] = {
    use Action::*;
    &[
        &[Write(2), Persist, Install, Write(1), Persist],
        &[Grant, Write(16), Flush, Write(16), Persist, Maintain, Checkpoint],
        &[Enqueue(0, 38), Flush, Maintain, Persist],
        &[Dequeue(0, 36), Flush, Scan, Enqueue(18, 19), Flush, Scan, Persist],
        &[Maintain, Write(24), Flush, BeginMerge, Checkpoint],
        &[History(true), Write(4), Seal, Write(3), Hold, Persist, Maintain, Checkpoint, Release],
        &[Revoke, Flush, Write(1), Flush, Maintain, Persist, Write(2), Flush],
        &[Write(4), Flush, Compact, Expire, Maintain, Checkpoint],
        &[Grant, Write(2), Flush, Expire, BeginMerge, Persist, Maintain],
        &[Write(1), Send, Write(1), Read],
        &[Hold, Install, Release],
        &[History(false), Write(4), Flush, Expire, Maintain, Persist],
        &[History(true), Write(3), Persist],
    ]
};

/// Further processes do some of these in a random order. The history is on between them.
const PHRASES: &[&[Action]] = {
    use Action::*;
    &[
        &[Write(1), Flush],
        &[Write(6), Flush],
        &[Write(3), Persist],
        &[Write(2), Seal, Write(2), Read, Flush],
        &[Revoke, Grant, Write(2)],
        &[Write(2), Compact],
        &[Write(2), Compact, Flush, Expire],
        &[History(false), Write(3), History(true)],
        &[Expire, BeginMerge, Checkpoint],
        &[Hold, Write(2), Flush, Maintain, Checkpoint, Release],
        &[Maintain],
        &[Send],
        &[Install],
    ]
};
const RANDOM_PROCESSES: usize = 8;
const PHRASES_PER_PROCESS: usize = 4;

/// The actions of one process, each with the end of the log after it.
pub(super) type Script = Vec<(Action, Version)>;

pub(super) struct Workload {
    pub(super) options: Options,
    pub(super) model: Model,
    pub(super) scripts: Vec<Script>,
    /// The digests and snapshots of a node that has no faults, never merges, and keeps its values in its rows.
    pub(super) peer: BTreeMap<Version, (Digest, Vec<SnapshotChunk>)>,
}

impl Workload {
    pub(super) fn new(seed: u64, cache_bytes: u64) -> Self {
        let mut author = Author { model: Model::new(), random: Rng::with_seed(seed) };
        let mut scripts = Vec::from_iter(PROCESSES.iter().map(|actions| author.script(actions)));
        for _ in 0..RANDOM_PROCESSES {
            let phrases = [(); PHRASES_PER_PROCESS].map(|()| PHRASES[author.random.usize(..PHRASES.len())]);
            scripts.push(author.script(&phrases.concat()));
        }
        let (model, mut peer) = (author.model, BTreeMap::new());
        let options = options(cache_bytes);
        let plain = Options { large_value_bytes: usize::MAX, ..options.with_file_bytes(FILE_BYTES) };
        let disk = Arc::new(Disk::new(Image::default(), None));
        let state = State::open_on(disk, Path::new(DIRECTORY), plain).expect("open");
        for version in [Version::ZERO].into_iter().chain(scripts.iter().flatten().map(|(_, end)| *end)) {
            peer.entry(version).or_insert_with(|| {
                model.replay(&state, version);
                let (digest, _) = state.view().expect("view").digest(&[], usize::MAX).expect("digest");
                (digest, chunks(&SnapshotSource::open(&state).expect("snapshot")).expect("chunks"))
            });
        }
        Self { options, model, scripts, peer }
    }
}

/// Writes the log.
struct Author {
    model: Model,
    random: Rng,
}

impl Author {
    fn script(&mut self, actions: &[Action]) -> Script {
        actions.iter().map(|&action| (action, self.add(action))).collect()
    }

    /// Adds the entries of an action, and returns the end of the log.
    fn add(&mut self, action: Action) -> Version {
        let (settings, next) = (self.model.last().settings, self.model.end().next());
        match action {
            Action::Write(count) => (0..count).for_each(|_| self.transaction()),
            Action::Install => self.transaction(),
            Action::Grant => {
                self.control(Control::PutLease(Lease {
                    id: LEASE,
                    ttl_ms: next.get(),
                    phase: LeasePhase::Fresh,
                }));
            }
            Action::Revoke => {
                let deletes = self.model.last().attached(LEASE).into_iter().map(delete).collect();
                self.model.push(deletes, vec![Control::RemoveLease(LEASE)]);
            }
            Action::History(is_on) => {
                let history = is_on.then(Retention::default);
                self.control(Control::Settings(ClusterSettings { protocol: 4, history, compacted: next }));
            }
            Action::Compact => {
                let compacted = Version::new(next.get() - 2);
                self.control(Control::Settings(ClusterSettings { compacted, ..settings }));
            }
            Action::Enqueue(from, to) => {
                let puts = queue(from..to).map(|key| self.put(key, 20, None)).collect();
                self.model.push(puts, Vec::new());
            }
            Action::Dequeue(from, to) => self.model.push(queue(from..to).map(delete).collect(), Vec::new()),
            _ => {}
        }
        self.model.end()
    }

    fn control(&mut self, control: Control) {
        self.model.push(Vec::new(), vec![control]);
    }

    fn transaction(&mut self) {
        let (mut numbers, mut effects) = (Vec::from_iter(0..KEYS), Vec::new());
        self.random.shuffle(&mut numbers);
        for number in &numbers[..self.random.usize(1..=4)] {
            let (key, now) = (Bytes::from(format!("/registry/pods/default/{number:02}")), self.model.last());
            let lease = (now.leases.contains_key(&LEASE) && self.random.u8(..5) == 0).then_some(LEASE);
            let length = self.random.usize(..140);
            let is_delete = now.keys.contains_key(&key) && self.random.u8(..5) == 0;
            effects.push(if is_delete { delete(key) } else { self.put(key, length, lease) });
        }
        self.model.push(effects, Vec::new());
    }

    fn put(&mut self, key: Bytes, length: usize, lease: Option<LeaseId>) -> Effect {
        let (now, mut value) = (self.model.last(), vec![self.random.u8(..); length]);
        // The others are compressed.
        if self.random.u8(..4) > 0 {
            self.random.fill(&mut value);
        }
        let meta = KeyMeta::after(now.keys.get(&key).filter(|_| now.settings.history.is_some()), lease);
        Effect::Put { key, value: value.into(), meta }
    }
}

fn queue(numbers: Range<u8>) -> impl Iterator<Item = Bytes> {
    numbers.map(|number| format!("/q/{number:02}").into())
}
