//! The records on disk: for each partition a folder with files of batches, as their producers have sent them.
//!
//! One task appends, when batches are committed; everybody may read. Appends are not synced: the log has the
//! batches until a checkpoint says that these files do. Files that are not needed any more are removed when a
//! checkpoint does not name them.

pub mod checkpoint;
mod cleanup;
mod compaction;
mod damage;
pub mod data_dir;
mod partition;
pub mod records;
pub mod retention;
mod rewrite;
mod segment;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use bytes::Bytes;

pub(crate) use self::cleanup::{move_foreign, remove_folder};
pub use self::damage::{Replacement, Suspect};
pub use self::partition::Partition;
use self::records::Preview;
pub(crate) use self::retention::now_ms;
pub use self::segment::{Found, Kept, Rewritten};
use self::segment::{Position, Roll, Segment};
use crate::core::log::{Change, PartitionId};
use crate::core::settings::{self, Admission, Compaction, MIN_SEGMENT_BYTES};
use crate::core::state::State;
use crate::wire::batch::Batch;
use crate::wire::codec::Uuid;

/// The bytes of batches that are read at once to be opened.
const READ_BYTES: usize = 1 << 20;

/// The files of all partitions.
pub type Files = Vec<(PartitionId, Vec<Kept>)>;

/// The records of all partitions.
#[derive(Debug)]
pub struct Store {
    root: PathBuf,
    partitions: RwLock<BTreeMap<PartitionId, Arc<Partition>>>,
    /// The files that the next checkpoint will not name.
    condemned: Mutex<Vec<PathBuf>>,
    /// The partitions of which a read has failed.
    failed: Mutex<BTreeSet<PartitionId>>,
    /// How far the files that were last sent to other brokers are verified.
    verified: Mutex<VecDeque<(PathBuf, Position)>>,
    topics: RwLock<Topics>,
    /// Whether all brokers know rewritten segments.
    may_rewrite: AtomicBool,
    /// Held while a rewrite creates or installs files.
    rewriting: Mutex<()>,
}

/// The settings of the topics, for the tasks that do not own the state.
#[derive(Default, Debug)]
struct Topics {
    names: BTreeMap<String, Uuid>,
    settings: BTreeMap<Uuid, (Admission, Compaction)>,
}

impl Topics {
    fn configure(&mut self, id: Uuid, settings: &BTreeMap<String, String>) {
        self.settings.insert(id, (Admission::of(settings), Compaction::of(settings)));
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::CreateTopic { name, id, settings, .. } if !self.names.contains_key(name) => {
                self.names.insert(name.clone(), *id);
                self.configure(*id, &settings.iter().cloned().collect());
            }
            Change::Configure { id, settings } if self.settings.contains_key(id) => {
                self.configure(*id, &settings.iter().cloned().collect());
            }
            Change::DeleteTopic { id } => {
                self.names.retain(|_, named| named != id);
                self.settings.remove(id);
            }
            _ => {}
        }
    }
}

fn folder(id: PartitionId) -> String {
    format!("{:032x}-{}", id.topic.0, id.index)
}

/// The file of a partition, below the folder of all records.
pub(crate) fn file_name(id: PartitionId, kept: &Kept) -> PathBuf {
    PathBuf::from(folder(id)).join(kept.name())
}

/// Files that have to be durable. They may be given up meanwhile, and are removed later.
#[derive(Debug)]
pub struct Unsynced {
    segments: Vec<Arc<Segment>>,
    folders: Vec<PathBuf>,
}

impl Unsynced {
    /// Makes them durable. Blocks.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn sync(&self) -> io::Result<()> {
        self.segments.iter().try_for_each(|segment| segment.sync())?;
        self.folders.iter().try_for_each(|folder| fs::File::open(folder)?.sync_all())
    }
}

impl Store {
    /// Opens the files as a checkpoint has them. Later batches are removed, since the log has them.
    ///
    /// # Errors
    /// A file cannot be read. One that is missing or too short is among [`Store::take_suspects`] instead.
    pub fn open(root: &Path, state: &State, files: Files) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let mut kept: BTreeMap<PartitionId, Vec<Kept>> = files.into_iter().collect();
        let known: BTreeSet<String> = kept.keys().map(|id| folder(*id)).collect();
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            let name = entry.file_name();
            if name.to_str().is_some_and(|name| cleanup::is_folder(root, name) && !known.contains(name)) {
                remove_folder(&entry.path())?;
            }
        }
        let may_rewrite = kept.values().flatten().any(|kept| kept.rewritten.is_some()).into();
        let mut partitions = BTreeMap::new();
        let mut topics = Topics { names: state.names.clone(), ..Default::default() };
        for (&topic, known) in &state.topics {
            topics.configure(topic, &known.settings);
            for (index, partition) in (0..).zip(&known.partitions) {
                let id = PartitionId { topic, index };
                let files = kept.remove(&id).unwrap_or_default();
                let opened = Partition::open(root.join(folder(id)), files, partition.start..partition.end)?;
                partitions.insert(id, Arc::new(opened));
            }
        }
        Ok(Self {
            root: root.to_owned(),
            // Any of them may have found a file too short.
            failed: Mutex::new(partitions.keys().copied().collect()),
            partitions: RwLock::new(partitions),
            condemned: Mutex::default(),
            verified: Mutex::default(),
            topics: RwLock::new(topics),
            may_rewrite,
            rewriting: Mutex::default(),
        })
    }

    /// Another broker's files have taken the place of these.
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn reopen(&self, state: &State, files: Files) -> io::Result<()> {
        let opened = Self::open(&self.root, state, files)?;
        let partitions = opened.partitions.into_inner().unwrap_or_else(PoisonError::into_inner);
        *self.partitions.write().unwrap_or_else(PoisonError::into_inner) = partitions;
        let topics = opened.topics.into_inner().unwrap_or_else(PoisonError::into_inner);
        *self.topics.write().unwrap_or_else(PoisonError::into_inner) = topics;
        self.condemned.lock().unwrap_or_else(PoisonError::into_inner).clear();
        if opened.may_rewrite.into_inner() {
            self.allow_rewrites();
        }
        Ok(())
    }

    /// The conditions for batches of the topic with this name, or else with this identity.
    #[must_use]
    pub fn admission(&self, name: &str, id: Uuid) -> Option<Admission> {
        let topics = self.topics.read().unwrap_or_else(PoisonError::into_inner);
        topics.settings.get(topics.names.get(name).unwrap_or(&id)).map(|(admission, _)| *admission)
    }

    fn compaction(&self, topic: Uuid) -> Option<Compaction> {
        let topics = self.topics.read().unwrap_or_else(PoisonError::into_inner);
        topics.settings.get(&topic).map(|(_, compaction)| *compaction)
    }

    /// The records of a partition.
    #[must_use]
    pub fn partition(&self, id: PartitionId) -> Option<Arc<Partition>> {
        self.partitions.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }

    /// Carries out what a committed change means for the records. `state` is as it was before it.
    ///
    /// # Errors
    /// Something cannot be written.
    pub fn apply(&self, change: &Change, state: &State) -> io::Result<()> {
        if !matches!(change, Change::Append(_)) {
            self.topics.write().unwrap_or_else(PoisonError::into_inner).apply(change);
        }
        match change {
            Change::Append(parts) => {
                for part in parts {
                    let topic = state.topics.get(&part.partition.topic);
                    let (Some(topic), Some(partition)) = (topic, self.partition(part.partition)) else {
                        continue;
                    };
                    let batch = Batch::read(&part.batch).map_err(io::Error::other)?;
                    let bytes = settings::number(&topic.settings, "segment.bytes").unsigned_abs();
                    let span_ms = settings::number(&topic.settings, "segment.ms");
                    partition.append(
                        &part.batch,
                        &batch,
                        Roll { bytes: bytes.max(MIN_SEGMENT_BYTES), span_ms },
                    )?;
                }
            }
            Change::CreateTopic { id, partitions, name, .. } if !state.names.contains_key(name) => {
                self.add(*id, 0, *partitions)?;
            }
            Change::AddPartitions { id, partitions } => {
                let present = state.topics.get(id).map_or(0, |topic| topic.partitions.len());
                self.add(*id, i32::try_from(present).unwrap_or(i32::MAX), *partitions)?;
            }
            Change::DeleteTopic { id } => {
                let mut partitions = self.partitions.write().unwrap_or_else(PoisonError::into_inner);
                let gone: Vec<PartitionId> =
                    partitions.keys().copied().filter(|known| known.topic == *id).collect();
                for id in gone {
                    partitions.remove(&id);
                    self.condemn([self.root.join(folder(id))]);
                }
            }
            Change::Trim(trims) => {
                for (id, start) in trims {
                    let end = state.partition(*id).map_or(i64::MAX, |partition| partition.end);
                    if let Some(partition) = self.partition(*id) {
                        self.condemn(partition.trim(*start, end));
                    }
                }
            }
            Change::CreateTopic { .. }
            | Change::Configure { .. }
            | Change::Commit { .. }
            | Change::Brokers(_)
            | Change::DeleteGroup { .. } => {}
        }
        Ok(())
    }

    fn add(&self, topic: Uuid, from: i32, to: i32) -> io::Result<()> {
        for index in from..to {
            let id = PartitionId { topic, index };
            let partition = Partition::open(self.root.join(folder(id)), Vec::new(), 0..0)?;
            let mut partitions = self.partitions.write().unwrap_or_else(PoisonError::into_inner);
            partitions.insert(id, Arc::new(partition));
        }
        Ok(())
    }

    fn condemn(&self, paths: impl IntoIterator<Item = PathBuf>) {
        self.condemned.lock().unwrap_or_else(PoisonError::into_inner).extend(paths);
    }

    /// The folder of all records.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether there are files that can go with the next checkpoint.
    #[must_use]
    pub fn has_superfluous(&self) -> bool {
        !self.condemned.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// The files as they are now, what has to be durable before a checkpoint with them counts, and what can
    /// go once it does.
    #[must_use]
    pub fn files(&self) -> (Files, Unsynced, Vec<PathBuf>) {
        // First, or a rewrite could condemn a segment that is already listed.
        let condemned = std::mem::take(&mut *self.condemned.lock().unwrap_or_else(PoisonError::into_inner));
        let partitions = self.partitions.read().unwrap_or_else(PoisonError::into_inner);
        let (mut files, mut unsynced) =
            (Files::new(), Unsynced { segments: Vec::new(), folders: Vec::new() });
        for (&id, partition) in &*partitions {
            let segments = partition.segments();
            files.push((id, segments.iter().map(|segment| segment.kept()).collect()));
            let before = unsynced.segments.len();
            unsynced.segments.extend(segments.into_iter().filter(|segment| !segment.is_synced()));
            if unsynced.segments.len() > before {
                unsynced.folders.push(self.root.join(folder(id)));
            }
        }
        unsynced.folders.push(self.root.clone());
        (files, unsynced, condemned)
    }

    /// Partitions that are longer or older than their topics' settings permit, with the offsets where they
    /// may begin.
    #[must_use]
    pub fn expired(&self, state: &State, now_ms: i64) -> Vec<(PartitionId, i64)> {
        let partitions = self.partitions.read().unwrap_or_else(PoisonError::into_inner);
        let expired = partitions.iter().filter_map(|(&id, partition)| {
            let topic = state.topics.get(&id.topic).filter(|topic| settings::removes_old(&topic.settings))?;
            let (bytes, age_ms) = (
                settings::number(&topic.settings, "retention.bytes"),
                settings::number(&topic.settings, "retention.ms"),
            );
            let crate::core::state::Partition { start, end, .. } = *state.partition(id)?;
            let oldest_ms = if age_ms < 0 { i64::MIN } else { now_ms.saturating_sub(age_ms) };
            partition
                .begins_at(u64::try_from(bytes).ok(), oldest_ms, end)
                .filter(|&begin| begin > start)
                .map(|begin| (id, begin))
        });
        expired.collect()
    }

    /// The first record of a partition at or after a time, or its newest one: offset and time.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn offset_at(
        &self,
        id: PartitionId,
        time_ms: Option<i64>,
        start: i64,
    ) -> io::Result<Option<(i64, i64)>> {
        let Some(partition) = self.partition(id) else { return Ok(None) };
        let Some(batch) = partition.batch_at(time_ms, start).inspect_err(|_| self.suspect(id))? else {
            return Ok(None);
        };
        let mut found: Option<(i64, i64)> = None;
        let read = records::read(&batch, |record| {
            let is_it = match time_ms {
                Some(time_ms) => record.time_ms >= time_ms,
                None => found.is_none_or(|(_, newest_ms)| record.time_ms > newest_ms),
            };
            if record.offset >= start && is_it {
                found = Some((record.offset, record.time_ms));
            }
            time_ms.is_none() || found.is_none()
        });
        read.map_err(io::Error::other)?;
        Ok(found)
    }

    /// The records with these offsets, which are the last few of a partition. Unreadable ones are left out.
    #[must_use]
    pub fn records(&self, id: PartitionId, offsets: Range<i64>) -> Vec<Preview> {
        let (mut found, mut next) = (Vec::new(), offsets.start);
        while next < offsets.end {
            let batches = self.read(id, next, READ_BYTES).unwrap_or_default();
            let (previews, end) = records::previews(&batches, &(next..offsets.end));
            if end <= next {
                break;
            }
            found.extend(previews);
            next = end;
        }
        found
    }

    /// Records from an offset on: whole batches of about so many bytes, and at least one if there is any.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn read(&self, id: PartitionId, offset: i64, max_bytes: usize) -> io::Result<Bytes> {
        let found = self.read_within(id, offset, max_bytes)?;
        if found.first_bytes <= max_bytes {
            return Ok(found.batches);
        }
        Ok(self.read_within(id, offset, found.first_bytes)?.batches)
    }

    /// Records from an offset on: whole batches of at most so many bytes.
    ///
    /// # Errors
    /// The batch with that offset is damaged, or cannot be read. [`Store::take_suspects`] names its segment.
    pub fn read_within(&self, id: PartitionId, offset: i64, max_bytes: usize) -> io::Result<Found> {
        let Some(partition) = self.partition(id) else { return Ok(Found::default()) };
        partition.read(offset, max_bytes).inspect_err(|_| self.suspect(id))
    }
}
