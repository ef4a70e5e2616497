//! Removes records, and spares what other programs have put among them.

use std::fs;
use std::io;
use std::path::Path;

use quorumkv_server::data_dir::move_others;

use super::{folder, segment};
use crate::core::log::PartitionId;
use crate::wire::codec::Uuid;

/// Removes the segments of a partition, and its folder unless that holds anything else.
pub(crate) fn remove_folder(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if is_segment(&path) {
            fs::remove_file(path)?;
        }
    }
    match fs::remove_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}

/// Moves everything but records from one folder of all records to the same place in another.
pub(crate) fn move_foreign(from: &Path, to: &Path) -> io::Result<()> {
    move_others(from, to, |name| is_folder(from, name))?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let folder = entry.path();
        move_others(&folder, &to.join(entry.file_name()), |name| is_segment(&folder.join(name)))?;
    }
    Ok(())
}

/// Whether this entry of `root` is the folder of a partition.
pub(super) fn is_folder(root: &Path, name: &str) -> bool {
    let id = name.split_once('-').and_then(|(topic, index)| {
        Some(PartitionId { topic: Uuid(u128::from_str_radix(topic, 16).ok()?), index: index.parse().ok()? })
    });
    id.is_some_and(|id| folder(id) == name) && root.join(name).is_dir()
}

pub(super) fn is_segment(path: &Path) -> bool {
    let name = path.file_stem().and_then(|stem| {
        let mut parts = stem.to_str()?.split('.');
        let base = parts.next()?.parse().ok()?;
        Some(segment::name(base, parts.next().and_then(|it| u64::from_str_radix(it, 16).ok())))
    });
    name.is_some_and(|name| path.ends_with(name))
}
