//! The mode and the identity of a file.

use std::fs::{Metadata, OpenOptions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

/// The mode of files with data or secrets: only their owner has access.
pub const PRIVATE_MODE: u32 = 0o600;

/// Options for writing a file, which is private if they create it.
#[must_use]
pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(PRIVATE_MODE);
    options
}

/// Whether both describe the same inode.
#[must_use]
pub fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}
