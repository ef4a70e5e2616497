//! Set-up that is done once for all test processes, and kept for all clones on the machine.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use quorumkv_tests::zookeeper::Lock;

/// It holds only programs of others, so no change in a clone outdates it.
const CACHE: &str = "/var/cache/quorumkv";

/// The directory of this name, which `populate` fills unless it has succeeded before. It may find the files of
/// an attempt that was interrupted.
pub(crate) fn cached(name: &str, populate: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let _lock = Lock::acquire(&format!("cache-{name}"))?;
    let directory = Path::new(CACHE).join(name);
    let marker = directory.join("complete");
    if !marker.exists() {
        fs::create_dir_all(&directory)?;
        populate(&directory)?;
        fs::write(marker, "")?;
    }
    Ok(directory)
}
