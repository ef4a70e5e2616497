//! Backup files.

pub mod mark;
