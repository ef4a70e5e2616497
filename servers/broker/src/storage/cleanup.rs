//! Deletes segments, and preserves foreign files among them.

use std::fs;
use std::io;
use std::path::Path;

use quorumkv_server::data_dir::move_others;

use super::{directory, segment};
use crate::core::log::PartitionId;
use crate::wire::codec::Uuid;

/// Deletes the segments of a partition, and its directory if that is then empty.
pub(crate) fn remove_partition_dir(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if is_segment(&path) {
            fs::remove_file(path)?;
        }
    }
    match fs::remove_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

/// Moves all foreign files from one records directory to the same paths in another.
pub(crate) fn move_foreign(from: &Path, to: &Path) -> io::Result<()> {
    move_others(from, to, |name| is_partition_dir(from, name))?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let directory = entry.path();
        move_others(&directory, &to.join(entry.file_name()), |name| is_segment(&directory.join(name)))?;
    }
    Ok(())
}

/// Whether this entry of `root` is the directory of a partition.
pub(super) fn is_partition_dir(root: &Path, name: &str) -> bool {
    let id = name.split_once('-').and_then(|(topic, index)| {
        Some(PartitionId { topic: Uuid(u128::from_str_radix(topic, 16).ok()?), index: index.parse().ok()? })
    });
    id.is_some_and(|id| directory(id) == name) && root.join(name).is_dir()
}

pub(super) fn is_segment(path: &Path) -> bool {
    let name = path.file_stem().and_then(|stem| {
        let mut parts = stem.to_str()?.split('.');
        let base = parts.next()?.parse().ok()?;
        Some(segment::name(base, parts.next().and_then(|it| u64::from_str_radix(it, 16).ok())))
    });
    name.is_some_and(|name| path.ends_with(name))
}
