//! Durable changes to directories.

use std::fs::{DirBuilder, File};
use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Makes the creation, renaming or removal of `path` durable, if its directory can be synced at all.
///
/// # Errors
/// The system's error.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(path.with_file_name(".")).and_then(|directory| directory.sync_all()) {
        // A write-only directory cannot be opened, and some network file systems do not sync directories.
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => Ok(()),
        Err(error) => Err(io::Error::new(
            error.kind(),
            format!("cannot sync the directory that contains {}: {error}", path.display()),
        )),
        Ok(()) => Ok(()),
    }
}

/// Creates a directory and its missing parents, durably.
///
/// # Errors
/// The system's error.
pub fn create_directory(path: &Path) -> io::Result<()> {
    create(path, &mut DirBuilder::new())
}

/// Like [`create_directory`], but only the owner has access to the new directories.
///
/// # Errors
/// The system's error.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    create(path, DirBuilder::new().mode(0o700))
}

fn create(path: &Path, builder: &mut DirBuilder) -> io::Result<()> {
    // The last ancestor of a relative path is empty, and stands for the working directory.
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    builder.recursive(true).create(path)?;
    missing.into_iter().try_for_each(sync_parent)
}
