//! Checkpoint transfer: a broker that lags beyond the retained log copies a peer's checkpoint and its
//! segments.
//!
//! They are sent in chunks: first the checkpoint, then each file in turn. The receiver stages them beside its
//! data, and swaps them in once all are durable.
//!
//! The receiver chooses the next chunk, and skips what it has: files with the same name hold the same bytes
//! on every broker. It hard-links such a file, and requests only the rest.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};

use crate::storage::checkpoint::Checkpoint;
use crate::storage::{Store, file_name, move_foreign};

/// The size of a chunk.
const CHUNK_BYTES: u64 = 4 << 20;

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

/// The files of a checkpoint, with their sizes.
fn files(checkpoint: &Checkpoint) -> Vec<(PathBuf, u64)> {
    let of = |(id, meta): &(_, Vec<crate::storage::SegmentMeta>)| {
        let id = *id;
        meta.iter().map(move |meta| (file_name(id, meta), meta.bytes)).collect::<Vec<_>>()
    };
    checkpoint.files.iter().flat_map(of).collect()
}

/// Reads the chunk of the latest checkpoint at `resume`, or the first chunk if `resume` is absent or refers
/// to an older checkpoint. `None` if there is no checkpoint. Damaged records are an `InvalidData` error.
/// Blocks.
pub(crate) fn read_chunk(
    data_dir: &Path,
    store: &Store,
    resume: Option<&SnapshotPosition>,
) -> io::Result<Option<SnapshotChunk>> {
    let Some((checkpoint, whole)) = Checkpoint::read_with_bytes(data_dir)? else { return Ok(None) };
    let snapshot = checkpoint.state.applied;
    // After a rewrite there may be another checkpoint of the same entry. Their checksums tell them apart.
    let tag = if checkpoint.has_rewritten() { &whole[whole.len() - 4..] } else { &[] };
    let resume = resume.filter(|resume| resume.snapshot == snapshot && tag_of(&resume.cursor) == tag);
    let cursor = resume.map(|resume| resume.cursor.clone()).unwrap_or_default();
    let (mut file, mut at) = decode_cursor(&cursor)?;
    let files = files(&checkpoint);
    let size = |file: u32| match file.checked_sub(1) {
        None => Some(whole.len() as u64),
        Some(index) => files.get(index as usize).map(|(_, bytes)| *bytes),
    };
    let bytes = size(file).ok_or_else(|| malformed("there is no such file"))?;
    let end = bytes.min(at.saturating_add(CHUNK_BYTES));
    let mut data = vec![0; usize::try_from(end.saturating_sub(at)).unwrap_or_default()];
    match file.checked_sub(1) {
        None => {
            let begin = usize::try_from(at).unwrap_or(usize::MAX);
            let part = whole
                .get(begin..begin + data.len())
                .ok_or_else(|| malformed("the cursor is beyond the checkpoint"))?;
            data.copy_from_slice(part);
        }
        Some(index) => {
            let mut all = checkpoint.files.iter().flat_map(|(id, all)| all.iter().map(|meta| (*id, *meta)));
            let (id, meta) = all.nth(index as usize).ok_or_else(|| malformed("there is no such file"))?;
            store.verify(id, meta, at..end)?;
            File::open(data_dir.join(RECORDS).join(&files[index as usize].0))?
                .read_exact_at(&mut data, at)?;
        }
    }
    at = end;
    if at >= bytes {
        (file, at) = (file + 1, 0);
        // Empty files have nothing to send.
        while size(file) == Some(0) {
            file += 1;
        }
    }
    let next = size(file).map(|_| cursor_at(file, at, tag));
    let checksum = crc32c::crc32c(&data);
    let position = SnapshotPosition { snapshot, cursor };
    Ok(Some(SnapshotChunk { position, next, data: data.into(), checksum }))
}

/// Stores a chunk, and returns the cursor of the next one that this broker lacks. Blocks.
pub(crate) fn write_chunk(data_dir: &Path, chunk: &SnapshotChunk) -> io::Result<Option<Bytes>> {
    let incoming = data_dir.join(INCOMING);
    let (file, at) = decode_cursor(&chunk.position.cursor)?;
    if chunk.position.cursor.is_empty() {
        if incoming.exists() {
            fs::remove_dir_all(&incoming)?;
        }
        fs::create_dir_all(incoming.join(RECORDS))?;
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
            let missing = first_missing(data_dir, &files.map_or_else(listed, Ok)?, next)?;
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
    for (name, bytes) in files(&checkpoint) {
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
