//! The volume of a removed member. Kubernetes keeps it, and gives it to the pod of the next scale-up, which has
//! to join under a new identity. The old data may be the last copy, so it stays until the pod votes again.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorumkv_server::data_dir::{
    DataDirError, Layout, Listing, LockedDir, io_error, is_system_entry, write_atomic,
};

/// The file that marks a data directory as that of a removed member.
const MARKER: &str = "removed-pod";

const LAYOUT: Layout = Layout { identity: MARKER, data: &[], is_own: |_| false };

/// The folder with the data of a removed member. It is hidden, so the directory counts as empty.
pub(crate) fn old_data(data_dir: &Path) -> PathBuf {
    data_dir.join(".removed")
}

pub(crate) fn mark_removed(data_dir: &Path) -> Result<(), DataDirError> {
    let marker = data_dir.join(MARKER);
    write_atomic(&marker, &[]).map_err(io_error("write", &marker))
}

/// Moves the content of a marked directory to [`old_data`], and returns whether it was marked. The marker goes
/// last, so that the next start completes an interrupted run.
pub(crate) fn clear_if_removed(data_dir: &Path) -> Result<bool, DataDirError> {
    let (marker, aside) = (data_dir.join(MARKER), old_data(data_dir));
    if !marker.exists() {
        return Ok(false);
    }
    let _locked = LockedDir::open(data_dir, &LAYOUT, |_| Ok(()))?;
    let sync = |path: &Path| File::open(path).and_then(|it| it.sync_all()).map_err(io_error("sync", path));
    fs::create_dir_all(&aside).map_err(io_error("create", &aside))?;
    let listing = Listing::of(data_dir).map_err(io_error("list", data_dir))?;
    // Damaged data is for the operator to delete.
    let stays = |name: &str| [MARKER, "LOCK"].contains(&name) || name.starts_with("damaged-");
    for name in listing.others(stays).filter(|name| !is_system_entry(name)) {
        let (path, target) = (data_dir.join(name), aside.join(name));
        // If older data is still there, this identity has never voted, and holds nothing that counts.
        let moved = if target.exists() { remove(&path) } else { fs::rename(&path, target) };
        moved.map_err(io_error("set aside", &path))?;
    }
    sync(&aside)?;
    sync(data_dir)?;
    fs::remove_file(&marker).map_err(io_error("remove", &marker))?;
    sync(data_dir).map(|()| true)
}

fn remove(path: &Path) -> io::Result<()> {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}
