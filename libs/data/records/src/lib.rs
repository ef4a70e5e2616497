//! Files of keys and values, which kvctl and kvd both read. Everything is streamed, in bounded memory.
//!
//! | Module | What it does |
//! |---|---|
//! | [`input`] | decompresses a file, and converts its text to UTF-8 |
//! | [`lines`] | JSON lines: the format of import and export |
//! | [`backup`] | JSON lines with versions, leases and checksums |
//! | [`text`] | shows arbitrary bytes as text |
//! | [`error`] | defects of an input |

pub mod backup;
mod encoding;
pub mod error;
pub mod input;
pub mod lines;
mod record;
pub mod text;
