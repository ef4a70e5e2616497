//! The file of last known addresses. Each line has a name and its addresses, separated by spaces.
//!
//! It is a cache: a file that is missing, damaged or cannot be written is never an error for a server.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorumkv_files::checksum;

/// The maximum number of cached names. Beyond it, the least recently used one is evicted.
pub(crate) const MAX_NAMES: usize = 1024;

/// The maximum number of addresses per name.
pub(crate) const MAX_ADDRESSES: usize = 32;

/// The maximum number of bytes to read. Any file that this module writes is smaller.
const MAX_BYTES: u64 = 4 << 20;

/// The names in a file, with their addresses. Malformed lines are skipped.
pub(crate) fn load(path: &Path) -> Vec<(String, Vec<SocketAddr>)> {
    let bytes = checksum::read_with(|| read(path)).map(|checked| checked.content).unwrap_or_default();
    // An unterminated line may be truncated within an address.
    String::from_utf8_lossy(&bytes).split_inclusive('\n').filter_map(decode_line).take(MAX_NAMES).collect()
}

fn decode_line(line: &str) -> Option<(String, Vec<SocketAddr>)> {
    let (host, addresses) = line.strip_suffix('\n')?.split_once(' ')?;
    let addresses = addresses.split(' ').take(MAX_ADDRESSES).map(|address| address.parse().ok());
    Some((host.to_owned(), addresses.collect::<Option<_>>()?))
}

/// The text for these names. Addresses are sorted, so that a name server that rotates them causes no writes.
pub(crate) fn encode<'a>(names: impl Iterator<Item = (&'a str, &'a [SocketAddr])>) -> String {
    let mut text = String::new();
    let is_saved = |host: &str| host != "localhost" && !host.contains(char::is_whitespace);
    for (host, addresses) in names.filter(|(host, addresses)| !addresses.is_empty() && is_saved(host)) {
        let mut addresses: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
        addresses.sort_unstable();
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{host} {}", addresses.join(" "));
    }
    text
}

/// Replaces the file atomically, unless it is unchanged. The directory is never created: it belongs to the
/// server.
pub(crate) fn save(path: &Path, text: &str) -> io::Result<()> {
    let (stored, found) = (checksum::add(text.as_bytes()), read(path).unwrap_or_default());
    if found == stored || (found.is_empty() && text.is_empty()) {
        return Ok(());
    }
    let new = path.with_added_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    let saved = file.write_all(&stored).and_then(|()| file.sync_data()).and_then(|()| fs::rename(&new, path));
    if saved.is_err() {
        // The write error is the one to report.
        let _ = fs::remove_file(&new);
    }
    saved
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}
