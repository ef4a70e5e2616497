//! Checkpoint transfer: a broker that lags beyond the retained log copies a peer's checkpoint and its
//! segments.
//!
//! They are sent in chunks: first the checkpoint, then each file in turn. The receiver stages them beside its
//! data, and swaps them in once all are durable.
//!
//! The receiver chooses the next chunk, and skips what it has: files with the same name hold the same bytes
//! on every broker. It hard-links such a file, and requests only the rest. So a transfer that restarts at a newer
//! checkpoint loses nothing that this still lists.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};

use crate::core::log::PartitionId;
use crate::storage::checkpoint::Checkpoint;
use crate::storage::{SegmentMeta, Store, file_name, move_foreign};

/// The size of a chunk.
const CHUNK_BYTES: u64 = 1 << 20;

/// The checkpoints that can be copied at the same time: one for each other broker.
const MAX_OFFERS: usize = 8;

/// The bytes of a cursor before its tag.
const POSITION_BYTES: usize = 12;

/// The staging directory, and its name once the transfer is complete.
const INCOMING: &str = "incoming";
const COMPLETE: &str = "complete";

/// The directory of the records, and the file of the checkpoint.
const RECORDS: &str = "records";
const CHECKPOINT: &str = "checkpoint";

fn malformed(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}

/// Decodes a cursor: the file number, 0 being the checkpoint, and the position in that file. A tag may
/// follow.
fn decode_cursor(mut cursor: &[u8]) -> io::Result<(u32, u64)> {
    match cursor.len() {
        0 => Ok((0, 0)),
        POSITION_BYTES.. => Ok((cursor.get_u32(), cursor.get_u64())),
        _ => Err(malformed("invalid checkpoint cursor")),
    }
}

fn cursor_at(file: u32, at: u64, tag: &[u8]) -> Bytes {
    let mut cursor = BytesMut::with_capacity(POSITION_BYTES + tag.len());
    cursor.put_u32(file);
    cursor.put_u64(at);
    cursor.put_slice(tag);
    cursor.freeze()
}

fn tag_of(cursor: &[u8]) -> &[u8] {
    cursor.get(POSITION_BYTES..).unwrap_or_default()
}

fn segments(checkpoint: &Checkpoint) -> impl Iterator<Item = (PartitionId, SegmentMeta)> {
    checkpoint.files.iter().flat_map(|(id, all)| all.iter().map(|meta| (*id, *meta)))
}

/// The files of a checkpoint, with their sizes.
fn files(checkpoint: &Checkpoint) -> Vec<(PathBuf, u64)> {
    segments(checkpoint).map(|(id, meta)| (file_name(id, &meta), meta.bytes)).collect()
}

/// Deletes what an earlier attempt has staged, and these files do not include.
fn prune(incoming: &Path, files: &[(PathBuf, u64)]) -> io::Result<()> {
    let listed: BTreeSet<_> = files.iter().map(|(name, _)| incoming.join(RECORDS).join(name)).collect();
    for directory in fs::read_dir(incoming.join(RECORDS))? {
        for file in fs::read_dir(directory?.path())? {
            let path = file?.path();
            if !listed.contains(&path) {
                fs::remove_file(path)?;
            }
        }
    }
    Ok(())
}

/// A checkpoint that is being sent. It holds no file back, so a slow copy costs its source no disk space.
#[derive(Debug)]
pub(super) struct Offer {
    snapshot: EntryId,
    whole: Vec<u8>,
    /// After a rewrite there may be another checkpoint of the same entry. Their checksums tell them apart.
    tag: Vec<u8>,
    files: Vec<(PartitionId, SegmentMeta)>,
}

impl Offer {
    fn latest(data_dir: &Path) -> io::Result<Option<Self>> {
        let Some((checkpoint, whole)) = Checkpoint::read_with_bytes(data_dir)? else { return Ok(None) };
        let tag = if checkpoint.has_rewritten() { whole[whole.len() - 4..].to_vec() } else { Vec::new() };
        Ok(Some(Self {
            snapshot: checkpoint.state.applied,
            tag,
            files: segments(&checkpoint).collect(),
            whole,
        }))
    }

    fn has(&self, position: &SnapshotPosition) -> bool {
        position.snapshot == self.snapshot && tag_of(&position.cursor) == self.tag
    }

    fn size(&self, file: u32) -> Option<u64> {
        match file.checked_sub(1) {
            None => Some(self.whole.len() as u64),
            Some(index) => self.files.get(index as usize).map(|(_, meta)| meta.bytes),
        }
    }

    fn chunk(&self, store: &Store, cursor: Bytes) -> io::Result<SnapshotChunk> {
        let (mut file, mut at) = decode_cursor(&cursor)?;
        let bytes = self.size(file).filter(|&bytes| at <= bytes);
        let bytes = bytes.ok_or_else(|| malformed("the cursor is beyond the files"))?;
        let end = bytes.min(at + CHUNK_BYTES);
        let index = |at: u64| usize::try_from(at).expect("it is below a length in memory");
        let data = match file.checked_sub(1) {
            None => self.whole[index(at)..index(end)].to_vec(),
            Some(number) => {
                let ((id, meta), mut data) = (self.files[number as usize], vec![0; index(end - at)]);
                store.verify(id, meta, at..end)?;
                File::open(store.root().join(file_name(id, &meta)))?.read_exact_at(&mut data, at)?;
                data
            }
        };
        at = end;
        if at >= bytes {
            (file, at) = (file + 1, 0);
            // Empty files have nothing to send.
            while self.size(file) == Some(0) {
                file += 1;
            }
        }
        let next = self.size(file).map(|_| cursor_at(file, at, &self.tag));
        let (position, checksum) =
            (SnapshotPosition { snapshot: self.snapshot, cursor }, crc32c::crc32c(&data));
        Ok(SnapshotChunk { position, next, data: data.into(), checksum })
    }
}

/// Reads the chunk at `resume`. Without that, or if its file is gone, reads the first chunk of the latest checkpoint.
/// `None` if there is no checkpoint. Damaged records are an `InvalidData` error. Blocks.
pub(crate) fn read_chunk(
    data_dir: &Path,
    store: &Store,
    resume: Option<&SnapshotPosition>,
) -> io::Result<Option<SnapshotChunk>> {
    let offered = resume.and_then(|resume| {
        let offer = store.offers.lock().iter().find(|offer| offer.has(resume)).cloned()?;
        offer.chunk(store, resume.cursor.clone()).ok()
    });
    if offered.is_some() {
        return Ok(offered);
    }
    let Some(latest) = Offer::latest(data_dir)?.map(Arc::new) else { return Ok(None) };
    let mut offers = store.offers.lock();
    offers.retain(|offer| offer.whole != latest.whole);
    offers.push_front(Arc::clone(&latest));
    offers.truncate(MAX_OFFERS);
    drop(offers);
    let resume = resume.filter(|resume| latest.has(resume));
    latest.chunk(store, resume.map(|resume| resume.cursor.clone()).unwrap_or_default()).map(Some)
}

/// Stores a chunk, and returns the cursor of the next one that this broker lacks. Blocks.
pub(crate) fn write_chunk(data_dir: &Path, chunk: &SnapshotChunk) -> io::Result<Option<Bytes>> {
    let incoming = data_dir.join(INCOMING);
    let (file, at) = decode_cursor(&chunk.position.cursor)?;
    if chunk.position.cursor.is_empty() {
        fs::create_dir_all(incoming.join(RECORDS))?;
        File::create(incoming.join(CHECKPOINT))?;
    }
    let listed = || {
        let checkpoint =
            Checkpoint::read(&incoming)?.ok_or_else(|| malformed("the checkpoint is missing"))?;
        Ok::<_, io::Error>(files(&checkpoint))
    };
    let files = if file == 0 { None } else { Some(listed()?) };
    let path = match &files {
        None => incoming.join(CHECKPOINT),
        Some(files) => {
            let (name, _) = files.get(file as usize - 1).ok_or_else(|| malformed("there is no such file"))?;
            incoming.join(RECORDS).join(name)
        }
    };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let out = OpenOptions::new().create(true).truncate(false).write(true).open(&path)?;
    if out.metadata()?.len() < at {
        return Err(malformed("a chunk is out of order"));
    }
    out.write_all_at(&chunk.data, at)?;
    match chunk.next.as_deref().map(decode_cursor).transpose()? {
        Some((next @ 1.., 0)) => {
            let tag = tag_of(chunk.next.as_deref().unwrap_or_default());
            let files = files.map_or_else(listed, Ok)?;
            if file == 0 {
                prune(&incoming, &files)?;
            }
            let missing = first_missing(data_dir, &files, next)?;
            Ok(missing.map(|(file, at)| cursor_at(file, at, tag)))
        }
        _ => Ok(chunk.next.clone()),
    }
}

/// Hard-links the local files from number `from`, up to the first incomplete one. Returns the position of the
/// first missing byte.
fn first_missing(data_dir: &Path, files: &[(PathBuf, u64)], from: u32) -> io::Result<Option<(u32, u64)>> {
    for (file, (name, bytes)) in (1..).zip(files).skip(from as usize - 1) {
        let linked = data_dir.join(INCOMING).join(RECORDS).join(name);
        if let Some(directory) = linked.parent() {
            fs::create_dir_all(directory)?;
        }
        // The file is copied if this broker has none, or if its file system has no hard links.
        let _ = fs::hard_link(data_dir.join(RECORDS).join(name), &linked);
        let present = fs::metadata(&linked).map_or(0, |metadata| metadata.len());
        if present < *bytes {
            return Ok(Some((file, present)));
        }
    }
    Ok(None)
}

/// Makes a fully received checkpoint durable, and commits it with a rename. Blocks.
pub(crate) fn complete(data_dir: &Path, snapshot: EntryId) -> io::Result<()> {
    let incoming = data_dir.join(INCOMING);
    let checkpoint = Checkpoint::read(&incoming)?.ok_or_else(|| malformed("the checkpoint is missing"))?;
    if checkpoint.state.applied != snapshot {
        return Err(malformed("the checkpoint covers a different entry"));
    }
    let files = files(&checkpoint);
    prune(&incoming, &files)?;
    for (name, bytes) in files {
        let path = incoming.join(RECORDS).join(&name);
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path)?;
        // A linked file may be longer, and is truncated when the store is opened.
        if file.metadata()?.len() < bytes {
            return Err(malformed("a file of the checkpoint is truncated"));
        }
        file.sync_all()?;
    }
    for directory in fs::read_dir(incoming.join(RECORDS))? {
        File::open(directory?.path())?.sync_all()?;
    }
    File::open(incoming.join(CHECKPOINT))?.sync_all()?;
    File::open(incoming.join(RECORDS))?.sync_all()?;
    File::open(&incoming)?.sync_all()?;
    fs::rename(&incoming, data_dir.join(COMPLETE))?;
    File::open(data_dir)?.sync_all()
}

/// Swaps in a completed transfer, or resumes an interrupted swap. Returns whether there was one. Blocks.
pub(crate) fn adopt(data_dir: &Path) -> io::Result<bool> {
    let complete = data_dir.join(COMPLETE);
    if !complete.exists() {
        // The files of an interrupted transfer would otherwise never be deleted.
        if data_dir.join(INCOMING).exists() {
            fs::remove_dir_all(data_dir.join(INCOMING))?;
        }
        return Ok(false);
    }
    let records = data_dir.join(RECORDS);
    if complete.join(RECORDS).exists() {
        if records.exists() {
            move_foreign(&records, &complete.join(RECORDS))?;
            fs::remove_dir_all(&records)?;
        }
        fs::rename(complete.join(RECORDS), &records)?;
    }
    if complete.join(CHECKPOINT).exists() {
        fs::rename(complete.join(CHECKPOINT), data_dir.join(CHECKPOINT))?;
    }
    File::open(data_dir)?.sync_all()?;
    fs::remove_dir_all(&complete)?;
    Ok(true)
}

/// All chunks, in order.
#[cfg(test)]
pub(crate) fn all(data_dir: &Path, store: &Store) -> io::Result<Vec<SnapshotChunk>> {
    let mut chunks: Vec<SnapshotChunk> = read_chunk(data_dir, store, None)?.into_iter().collect();
    while let Some(next) = chunks.last().and_then(|last| last.next.clone()) {
        let snapshot = chunks[0].position.snapshot;
        chunks.extend(read_chunk(data_dir, store, Some(&SnapshotPosition { snapshot, cursor: next }))?);
    }
    Ok(chunks)
}
