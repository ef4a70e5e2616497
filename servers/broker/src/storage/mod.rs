//! The data on disk: the data directory, checkpoints, and for each partition a directory of segment files
//! that hold batches in the wire format.
//!
//! One task appends committed batches; any task may read. Appends are not synced: the log holds the batches
//! until a checkpoint has made the segments durable. Obsolete files are deleted once a checkpoint no longer
//! lists them.

pub mod checkpoint;
mod cleanup;
mod compaction;
mod damage;
pub mod data_dir;
mod partition;
pub mod records;
pub mod rescue;
pub mod retention;
mod rewrite;
mod segment;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorumkv_files::await_descriptor;

pub(crate) use self::cleanup::{move_foreign, remove_partition_dir};
pub use self::damage::{Replacement, SuspectSegment};
pub use self::partition::Partition;
pub(crate) use self::retention::now_ms;
use self::segment::{Position, Roll, Segment};
pub use self::segment::{ReadResult, RewriteInfo, SegmentMeta};
use crate::core::log::{Change, PartitionId};
use crate::core::settings::{self, Admission, Compaction, MIN_SEGMENT_BYTES};
use crate::core::state::State;
use crate::wire::batch::Batch;
use crate::wire::codec::Uuid;

/// The read size when batches are decoded.
const READ_BYTES: usize = 1 << 20;

/// The files of all partitions.
pub type Files = Vec<(PartitionId, Vec<SegmentMeta>)>;

/// The records of all partitions.
#[derive(Debug)]
pub struct Store {
    root: PathBuf,
    partitions: RwLock<BTreeMap<PartitionId, Arc<Partition>>>,
    /// Obsolete files, deleted after the next checkpoint.
    obsolete: Mutex<Vec<PathBuf>>,
    /// The partitions with a failed read.
    failed: Mutex<BTreeSet<PartitionId>>,
    /// How far the files that were last sent to other brokers are verified.
    verified: Mutex<VecDeque<(PathBuf, Position)>>,
    /// The checkpoints that were last sent to other brokers.
    offers: Mutex<VecDeque<Arc<transfer::Offer>>>,
    topics: RwLock<Topics>,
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

fn directory(id: PartitionId) -> String {
    format!("{:032x}-{}", id.topic.0, id.index)
}

/// The path of a segment, relative to the records directory.
pub(crate) fn file_name(id: PartitionId, meta: &SegmentMeta) -> PathBuf {
    PathBuf::from(directory(id)).join(meta.name())
}

/// Files that a checkpoint must sync. Any that become obsolete meanwhile are deleted only later.
#[derive(Debug)]
pub struct UnsyncedFiles {
    segments: Vec<Arc<Segment>>,
    directories: Vec<PathBuf>,
}

impl UnsyncedFiles {
    /// Syncs the files. Blocks.
    ///
    /// # Errors
    /// A sync failed.
    pub fn sync(&self) -> io::Result<()> {
        self.segments.iter().try_for_each(|segment| segment.sync())?;
        self.directories.iter().try_for_each(|path| await_descriptor(|| fs::File::open(path))?.sync_all())
    }
}

impl Store {
    /// Opens the segments of a checkpoint. Later batches are truncated, since the log replays them.
    ///
    /// # Errors
    /// A file cannot be read. One that is missing or too short is among [`Store::take_suspects`] instead.
    pub fn open(root: &Path, state: &State, files: Files) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let mut meta: BTreeMap<PartitionId, Vec<SegmentMeta>> = files.into_iter().collect();
        let known: BTreeSet<String> = meta.keys().map(|id| directory(*id)).collect();
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            let name = entry.file_name();
            if name
                .to_str()
                .is_some_and(|name| cleanup::is_partition_dir(root, name) && !known.contains(name))
            {
                remove_partition_dir(&entry.path())?;
            }
        }
        let mut partitions = BTreeMap::new();
        let mut topics = Topics { names: state.names.clone(), ..Default::default() };
        for (&topic, known) in &state.topics {
            topics.configure(topic, &known.settings);
            for (index, partition) in (0..).zip(&known.partitions) {
                let id = PartitionId { topic, index };
                let files = meta.remove(&id).unwrap_or_default();
                let opened =
                    Partition::open(root.join(directory(id)), files, partition.start..partition.end)?;
                partitions.insert(id, Arc::new(opened));
            }
        }
        Ok(Self {
            root: root.to_owned(),
            // Any of them may have found a file too short.
            failed: Mutex::new(partitions.keys().copied().collect()),
            partitions: RwLock::new(partitions),
            obsolete: Mutex::default(),
            verified: Mutex::default(),
            offers: Mutex::default(),
            topics: RwLock::new(topics),
            rewriting: Mutex::default(),
        })
    }

    /// Reopens the store after a peer's checkpoint was installed.
    ///
    /// # Errors
    /// As for [`Store::open`].
    pub fn reopen(&self, state: &State, files: Files) -> io::Result<()> {
        let opened = Self::open(&self.root, state, files)?;
        let replaced = std::mem::replace(&mut *self.partitions.write(), opened.partitions.into_inner());
        self.failed.lock().extend(opened.failed.into_inner());
        // The transfer has kept this broker's files unverified.
        for (id, partition) in replaced {
            for segment in partition.segments().iter().filter(|segment| segment.take_suspicion()) {
                self.suspect_file(id, segment.path());
            }
        }
        let topics = opened.topics.into_inner();
        *self.topics.write() = topics;
        self.obsolete.lock().clear();
        Ok(())
    }

    /// The admission settings of the topic with this name, or else with this id.
    #[must_use]
    pub fn admission(&self, name: &str, id: Uuid) -> Option<Admission> {
        let topics = self.topics.read();
        topics.settings.get(topics.names.get(name).unwrap_or(&id)).map(|(admission, _)| *admission)
    }

    fn compaction(&self, topic: Uuid) -> Option<Compaction> {
        let topics = self.topics.read();
        topics.settings.get(&topic).map(|(_, compaction)| *compaction)
    }

    /// The records of a partition.
    #[must_use]
    pub fn partition(&self, id: PartitionId) -> Option<Arc<Partition>> {
        self.partitions.read().get(&id).cloned()
    }

    /// Applies a committed change to the segments. `state` is the state before the change.
    ///
    /// # Errors
    /// A write failed. If it lacked space, the call may be repeated, and continues where it stopped.
    pub fn apply(&self, change: &Change, state: &State) -> io::Result<()> {
        if !matches!(change, Change::Append(_)) {
            self.topics.write().apply(change);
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
                let mut partitions = self.partitions.write();
                let gone: Vec<PartitionId> =
                    partitions.keys().copied().filter(|known| known.topic == *id).collect();
                for id in gone {
                    partitions.remove(&id);
                    self.mark_obsolete([self.root.join(directory(id))]);
                }
            }
            Change::Trim(trims) => {
                for (id, start) in trims {
                    let end = state.partition(*id).map_or(i64::MAX, |partition| partition.end);
                    if let Some(partition) = self.partition(*id) {
                        self.mark_obsolete(partition.trim(*start, end));
                    }
                }
            }
            Change::CreateTopic { .. }
            | Change::Configure { .. }
            | Change::Commit { .. }
            | Change::Brokers(_)
            | Change::DeleteGroup { .. }
            | Change::Catalog(_) => {}
        }
        Ok(())
    }

    fn add(&self, topic: Uuid, from: i32, to: i32) -> io::Result<()> {
        for index in from..to {
            let id = PartitionId { topic, index };
            let partition = Partition::open(self.root.join(directory(id)), Vec::new(), 0..0)?;
            let mut partitions = self.partitions.write();
            partitions.insert(id, Arc::new(partition));
        }
        Ok(())
    }

    fn mark_obsolete(&self, paths: impl IntoIterator<Item = PathBuf>) {
        self.obsolete.lock().extend(paths);
    }

    /// The records directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether obsolete files await the next checkpoint.
    #[must_use]
    pub fn has_obsolete(&self) -> bool {
        !self.obsolete.lock().is_empty()
    }

    /// The current segments, the files to sync before a checkpoint of them is valid, and the files to delete
    /// after it.
    #[must_use]
    pub fn files(&self) -> (Files, UnsyncedFiles, Vec<PathBuf>) {
        // Taken first, or a rewrite could mark a segment that is already listed as obsolete.
        let obsolete = std::mem::take(&mut *self.obsolete.lock());
        let partitions = self.partitions.read();
        let (mut files, mut unsynced) =
            (Files::new(), UnsyncedFiles { segments: Vec::new(), directories: Vec::new() });
        for (&id, partition) in &*partitions {
            let segments = partition.segments();
            files.push((id, segments.iter().map(|segment| segment.meta()).collect()));
            let before = unsynced.segments.len();
            unsynced.segments.extend(segments.into_iter().filter(|segment| !segment.is_synced()));
            if unsynced.segments.len() > before {
                unsynced.directories.push(self.root.join(directory(id)));
            }
        }
        unsynced.directories.push(self.root.clone());
        (files, unsynced, obsolete)
    }

    /// The partitions that exceed their retention size or time, with their new start offsets.
    #[must_use]
    pub fn expired(&self, state: &State, now_ms: i64) -> Vec<(PartitionId, i64)> {
        let partitions = self.partitions.read();
        let expired = partitions.iter().filter_map(|(&id, partition)| {
            let topic =
                state.topics.get(&id.topic).filter(|topic| settings::has_delete_policy(&topic.settings))?;
            let (bytes, age_ms) = (
                settings::number(&topic.settings, "retention.bytes"),
                settings::number(&topic.settings, "retention.ms"),
            );
            let crate::core::state::Partition { start, end, .. } = *state.partition(id)?;
            let oldest_ms = if age_ms < 0 { i64::MIN } else { now_ms.saturating_sub(age_ms) };
            partition
                .retention_start(u64::try_from(bytes).ok(), oldest_ms, end)
                .filter(|&begin| begin > start)
                .map(|begin| (id, begin))
        });
        expired.collect()
    }

    /// The offset and timestamp of the first record at or after a time, or of the newest record.
    ///
    /// # Errors
    /// A read failed.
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

    /// Reads the last batch that begins before an offset, and up to 64 KiB of the batches before it.
    ///
    /// # Errors
    /// As for [`Store::read_within`].
    pub fn read_before(&self, id: PartitionId, offset: i64) -> io::Result<Bytes> {
        let Some(partition) = self.partition(id) else { return Ok(Bytes::new()) };
        partition.read_before(offset).inspect_err(|_| self.suspect(id))
    }

    /// Reads whole batches from an offset, up to `max_bytes`, but at least one if there is any.
    ///
    /// # Errors
    /// A read failed.
    pub fn read(&self, id: PartitionId, offset: i64, max_bytes: usize) -> io::Result<Bytes> {
        let found = self.read_within(id, offset, max_bytes)?;
        if found.first_bytes <= max_bytes {
            return Ok(found.batches);
        }
        Ok(self.read_within(id, offset, found.first_bytes)?.batches)
    }

    /// Reads whole batches from an offset, up to `max_bytes`.
    ///
    /// # Errors
    /// The batch with that offset is damaged, or cannot be read. [`Store::take_suspects`] names its segment.
    pub fn read_within(&self, id: PartitionId, offset: i64, max_bytes: usize) -> io::Result<ReadResult> {
        let Some(partition) = self.partition(id) else { return Ok(ReadResult::default()) };
        partition.read(offset, max_bytes).inspect_err(|_| self.suspect(id))
    }
}
