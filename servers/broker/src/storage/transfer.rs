//! A broker that lacks too much gets a checkpoint of another one, with all files that it names.
//!
//! It comes in pieces: first the checkpoint itself, then one file after the other. The pieces are stored
//! beside the data until all are on disk, and then take its place.
//!
//! The receiver names the piece that it wants next, and skips what it has: a file with the same name holds
//! the same bytes on every broker. It makes a hard link to such a file, and asks for the rest.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};

use crate::storage::checkpoint::Checkpoint;
use crate::storage::{Store, file_name, move_foreign};

/// The bytes of one piece.
const PIECE: u64 = 4 << 20;

/// The bytes of a cursor before its tag.
const PLACE_BYTES: usize = 12;

/// Where the data comes together, and where it stands when it is complete.
const INCOMING: &str = "incoming";
const COMPLETE: &str = "complete";

/// The folder of the records, and the file of the checkpoint.
const RECORDS: &str = "records";
const CHECKPOINT: &str = "checkpoint";

fn malformed(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}

/// A place within what is sent: the number of the file, the checkpoint being 0, and the place in it. A tag may
/// follow.
fn place(mut cursor: &[u8]) -> io::Result<(u32, u64)> {
    match cursor.len() {
        0 => Ok((0, 0)),
        PLACE_BYTES.. => Ok((cursor.get_u32(), cursor.get_u64())),
        _ => Err(malformed("a place in a checkpoint makes no sense")),
    }
}

fn cursor_at(file: u32, at: u64, tag: &[u8]) -> Bytes {
    let mut cursor = BytesMut::with_capacity(PLACE_BYTES + tag.len());
    cursor.put_u32(file);
    cursor.put_u64(at);
    cursor.put_slice(tag);
    cursor.freeze()
}

fn tag_of(cursor: &[u8]) -> &[u8] {
    cursor.get(PLACE_BYTES..).unwrap_or_default()
}

/// The files of a checkpoint, with their sizes.
fn files(checkpoint: &Checkpoint) -> Vec<(PathBuf, u64)> {
    let of = |(id, kept): &(_, Vec<crate::storage::Kept>)| {
        let id = *id;
        kept.iter().map(move |kept| (file_name(id, kept), kept.bytes)).collect::<Vec<_>>()
    };
    checkpoint.files.iter().flat_map(of).collect()
}

/// Reads the piece of the newest checkpoint of a directory that begins here. Without a place, or with one of
/// an older checkpoint, it is the first. `None` if there is no checkpoint. Damaged records are an error of the
/// kind `InvalidData`. Blocks.
pub(crate) fn piece(
    home: &Path,
    store: &Store,
    resume: Option<&SnapshotPosition>,
) -> io::Result<Option<SnapshotChunk>> {
    let Some((checkpoint, whole)) = Checkpoint::read_with_bytes(home)? else { return Ok(None) };
    let snapshot = checkpoint.state.applied;
    // After a rewrite there may be another checkpoint of the same entry. Their checksums tell them apart.
    let tag = if checkpoint.has_rewritten() { &whole[whole.len() - 4..] } else { &[] };
    let resume = resume.filter(|resume| resume.snapshot == snapshot && tag_of(&resume.cursor) == tag);
    let cursor = resume.map(|resume| resume.cursor.clone()).unwrap_or_default();
    let (mut file, mut at) = place(&cursor)?;
    let files = files(&checkpoint);
    let size = |file: u32| match file.checked_sub(1) {
        None => Some(whole.len() as u64),
        Some(index) => files.get(index as usize).map(|(_, bytes)| *bytes),
    };
    let bytes = size(file).ok_or_else(|| malformed("there is no such file"))?;
    let end = bytes.min(at + PIECE);
    let mut data = vec![0; usize::try_from(end.saturating_sub(at)).unwrap_or_default()];
    match file.checked_sub(1) {
        None => {
            let begin = usize::try_from(at).unwrap_or(usize::MAX);
            let part = whole.get(begin..begin + data.len()).ok_or_else(|| malformed("it is shorter"))?;
            data.copy_from_slice(part);
        }
        Some(index) => {
            let mut all = checkpoint.files.iter().flat_map(|(id, all)| all.iter().map(|kept| (*id, *kept)));
            let (id, kept) = all.nth(index as usize).ok_or_else(|| malformed("there is no such file"))?;
            store.verify(id, kept, at..end)?;
            File::open(home.join(RECORDS).join(&files[index as usize].0))?.read_exact_at(&mut data, at)?;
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

/// Stores a piece, and returns the place of the next one that this broker lacks. Blocks.
pub(crate) fn store(home: &Path, chunk: &SnapshotChunk) -> io::Result<Option<Bytes>> {
    let incoming = home.join(INCOMING);
    let (file, at) = place(&chunk.position.cursor)?;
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
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let out = OpenOptions::new().create(true).truncate(false).write(true).open(&path)?;
    if out.metadata()?.len() < at {
        return Err(malformed("a piece does not follow the one before it"));
    }
    out.write_all_at(&chunk.data, at)?;
    match chunk.next.as_deref().map(place).transpose()? {
        Some((next @ 1.., 0)) => {
            let tag = tag_of(chunk.next.as_deref().unwrap_or_default());
            let missing = first_missing(home, &files.map_or_else(listed, Ok)?, next)?;
            Ok(missing.map(|(file, at)| cursor_at(file, at, tag)))
        }
        _ => Ok(chunk.next.clone()),
    }
}

/// Links the files that this broker has, from the one with this number on, up to the first that it does not
/// have whole. Returns the place of the first byte that it lacks.
fn first_missing(home: &Path, files: &[(PathBuf, u64)], from: u32) -> io::Result<Option<(u32, u64)>> {
    for (file, (name, bytes)) in (1..).zip(files).skip(from as usize - 1) {
        let linked = home.join(INCOMING).join(RECORDS).join(name);
        if let Some(folder) = linked.parent() {
            fs::create_dir_all(folder)?;
        }
        // The file is copied if this broker has none, or if its file system has no hard links.
        let _ = fs::hard_link(home.join(RECORDS).join(name), &linked);
        let present = fs::metadata(&linked).map_or(0, |metadata| metadata.len());
        if present < *bytes {
            return Ok(Some((file, present)));
        }
    }
    Ok(None)
}

/// Everything has come: makes it durable, and gives it the name under which it counts. Blocks.
pub(crate) fn complete(home: &Path, snapshot: EntryId) -> io::Result<()> {
    let incoming = home.join(INCOMING);
    let checkpoint = Checkpoint::read(&incoming)?.ok_or_else(|| malformed("the checkpoint is missing"))?;
    if checkpoint.state.applied != snapshot {
        return Err(malformed("the checkpoint is another one"));
    }
    for (name, bytes) in files(&checkpoint) {
        let path = incoming.join(RECORDS).join(&name);
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path)?;
        // A linked file may be longer, and is cut when the records are opened.
        if file.metadata()?.len() < bytes {
            return Err(malformed("a file of the checkpoint is shorter than it says"));
        }
        file.sync_all()?;
    }
    for folder in fs::read_dir(incoming.join(RECORDS))? {
        File::open(folder?.path())?.sync_all()?;
    }
    File::open(incoming.join(CHECKPOINT))?.sync_all()?;
    File::open(incoming.join(RECORDS))?.sync_all()?;
    File::open(&incoming)?.sync_all()?;
    fs::rename(&incoming, home.join(COMPLETE))?;
    File::open(home)?.sync_all()
}

/// Puts what is complete in the place of what was there, also after this was interrupted. Returns whether
/// there was anything. Blocks.
pub(crate) fn adopt(home: &Path) -> io::Result<bool> {
    let complete = home.join(COMPLETE);
    if !complete.exists() {
        // The files of an interrupted transfer would take their space for ever.
        if home.join(INCOMING).exists() {
            fs::remove_dir_all(home.join(INCOMING))?;
        }
        return Ok(false);
    }
    let records = home.join(RECORDS);
    if complete.join(RECORDS).exists() {
        if records.exists() {
            move_foreign(&records, &complete.join(RECORDS))?;
            fs::remove_dir_all(&records)?;
        }
        fs::rename(complete.join(RECORDS), &records)?;
    }
    if complete.join(CHECKPOINT).exists() {
        fs::rename(complete.join(CHECKPOINT), home.join(CHECKPOINT))?;
    }
    File::open(home)?.sync_all()?;
    fs::remove_dir_all(&complete)?;
    Ok(true)
}

/// All pieces, one after the other.
#[cfg(test)]
pub(crate) fn all(home: &Path, store: &Store) -> io::Result<Vec<SnapshotChunk>> {
    let mut chunks: Vec<SnapshotChunk> = piece(home, store, None)?.into_iter().collect();
    while let Some(next) = chunks.last().and_then(|last| last.next.clone()) {
        let snapshot = chunks[0].position.snapshot;
        chunks.extend(piece(home, store, Some(&SnapshotPosition { snapshot, cursor: next }))?);
    }
    Ok(chunks)
}
