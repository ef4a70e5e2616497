//! Streams a copy of the database. It includes the applied position, so it can seed another server.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use bytes::BufMut as _;
use rusqlite::{Connection, OpenFlags};

use super::session::{Output, Stop};
use crate::wire::{Message, command_complete, empty, frame};

/// The bytes of one message.
const PART: usize = 64 * 1024;

/// Answers `COPY sequel.backup TO STDOUT`.
pub(super) fn send(path: &Path, out: &mut Output) -> Result<(), Stop> {
    let refuse = |error: std::io::Error| {
        Message::error("58030", format!("cannot make a copy of the database: {error}"))
    };
    // The copy is as large as the database, so it goes beside it rather than into the temporary directory. It
    // is deleted afterwards.
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let copy = tempfile::Builder::new().prefix(".sequel-backup-").tempfile_in(directory).map_err(refuse)?;
    write(path, copy.path()).map_err(|error| super::errors::message(&error))?;
    let mut file = File::open(copy.path()).map_err(refuse)?;
    frame(&mut out.buffer, b'H', |out| {
        // Binary, in one column.
        out.put_u8(1);
        out.put_i16(1);
        out.put_i16(1);
    });
    let mut part = vec![0; PART];
    loop {
        match file.read(&mut part).map_err(refuse)? {
            0 => break,
            length => frame(&mut out.buffer, b'd', |out| out.put_slice(&part[..length])),
        }
        out.flush_if_full()?;
    }
    empty(&mut out.buffer, b'c');
    command_complete(&mut out.buffer, "COPY 1");
    Ok(())
}

/// Writes a consistent snapshot into an empty file.
fn write(path: &Path, copy: &Path) -> rusqlite::Result<()> {
    let connection = Connection::open_with_flags(
        path,
        OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX,
    )?;
    connection.execute("VACUUM INTO ?", [copy.to_string_lossy()]).map(drop)
}
