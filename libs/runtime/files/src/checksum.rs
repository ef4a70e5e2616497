//! The checksum of the small files in a data directory (docs/design/recovery.md#small-files).
//!
//! | Content | Stored as |
//! |---|---|
//! | a JSON object | the same object, with `"checksum":"1234abcd"` as its first member |
//! | other text | the same text, with `checksum 1234abcd` as its last line |
//!
//! The digits are the CRC32C of all other bytes. Release 0.3.0 wrote no checksums, so a file may lack one. It counts as
//! such a file only if nothing resembles the word at its place.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Advice, fadvise};

const JSON_HEAD: &[u8] = b"{\"checksum\":\"";
const JSON_NAME: &[u8] = b"\"checksum\"";
const LINE_HEAD: &[u8] = b"checksum ";
const DIGITS: usize = 8;

/// The name of the member is looked for in this many bytes, which allows for the indentation of an editor.
const MAX_NAME_END: usize = 24;

/// A word with this many wrong bytes is still recognised.
const MAX_WRONG_BYTES: usize = 2;

/// The search for a flipped bit takes quadratic time, so larger files are not corrected.
const MAX_CORRECTED_BYTES: usize = 8 << 10;

/// The most reads of a file whose checksum does not match.
const MAX_READS: usize = 4;

/// The content of a file, without its checksum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checked {
    /// The bytes that were given to [`add`].
    pub content: Vec<u8>,
    /// How the file was found.
    pub condition: Condition,
}

/// The condition of a file that can be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It matches its checksum.
    Intact,
    /// It has no checksum.
    Unprotected,
    /// One bit is flipped in the file, and corrected in the content.
    Corrected,
}

/// The bytes to store for a JSON object, or for lines of text.
#[must_use]
pub fn add(content: &[u8]) -> Vec<u8> {
    let (before, after) = match content.strip_prefix(b"{") {
        Some(rest) if rest.trim_ascii_start().starts_with(b"}") => {
            (JSON_HEAD.to_vec(), [b"\"", rest].concat())
        }
        Some(rest) => (JSON_HEAD.to_vec(), [b"\",", rest].concat()),
        None => ([content, LINE_HEAD].concat(), b"\n".to_vec()),
    };
    [&before[..], &digits(&before, &after), &after].concat()
}

/// Reads a file. See [`read_with`].
///
/// # Errors
/// As for [`read_with`].
pub fn read(path: &Path) -> io::Result<Checked> {
    let mut is_repeated = false;
    read_with(|| {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        if std::mem::replace(&mut is_repeated, true) {
            // The page cache would repeat an error of the transfer. Without this advice, the read is merely less telling.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        file.read_to_end(&mut bytes).map(|_| bytes)
    })
}

/// Checks the bytes that `read` returns. Bytes that match no checksum count only when two reads agree on them.
///
/// # Errors
/// The file [is damaged](is_damage), or cannot be read.
pub fn read_with(mut read: impl FnMut() -> io::Result<Vec<u8>>) -> io::Result<Checked> {
    let (mut seen, mut failure) = (Vec::new(), None);
    for _ in 0..MAX_READS {
        match read() {
            Ok(bytes) => match strip(&bytes) {
                Some(content) => return Ok(Checked { content, condition: Condition::Intact }),
                None if seen.contains(&bytes) => return judge(bytes),
                None => seen.push(bytes),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(error),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| io::Error::other("each read returns other bytes")))
}

/// Whether an error of [`read`] means that the file is damaged. Any other says nothing about the file.
#[must_use]
pub fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Judges a file that matches no checksum.
fn judge(mut bytes: Vec<u8>) -> io::Result<Checked> {
    let resembles = |found: &[u8], word: &[u8]| {
        found.iter().zip(word).filter(|(found, expected)| found != expected).count() <= MAX_WRONG_BYTES
    };
    // Other text may resemble the name, as a URL does. Damage hardly hits the name and both ends of an object.
    let is_json = bytes.starts_with(b"{") || bytes.trim_ascii_end().ends_with(b"}");
    let is_name = |name: &[u8]| name == JSON_NAME || (is_json && resembles(name, JSON_NAME));
    let mut names = bytes[..bytes.len().min(MAX_NAME_END)].windows(JSON_NAME.len());
    // The line is at one place, unless an editor has dropped or changed its end.
    let mut heads =
        bytes[bytes.len().saturating_sub(LINE_HEAD.len() + DIGITS + 2)..].windows(LINE_HEAD.len());
    if !names.any(is_name) && !heads.any(|head| resembles(head, LINE_HEAD)) {
        return Ok(Checked { content: bytes, condition: Condition::Unprotected });
    }
    // At these sizes, CRC32C tells one flipped bit from two.
    let bits = if bytes.len() <= MAX_CORRECTED_BYTES { bytes.len() * 8 } else { 0 };
    for bit in 0..bits {
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Some(content) = strip(&bytes) {
            return Ok(Checked { content, condition: Condition::Corrected });
        }
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "it does not match its checksum"))
}

/// The content, if the checksum matches.
fn strip(bytes: &[u8]) -> Option<Vec<u8>> {
    let is_json = bytes.starts_with(JSON_HEAD);
    let (before, rest) =
        bytes.split_at(if is_json { JSON_HEAD.len() } else { bytes.len().checked_sub(DIGITS + 1)? });
    let (stored, after) = rest.split_first_chunk::<DIGITS>()?;
    if *stored != digits(before, after) {
        return None;
    }
    if is_json {
        let rest = after.strip_prefix(b"\",").or_else(|| after.strip_prefix(b"\""))?;
        Some([b"{", rest].concat())
    } else {
        before.strip_suffix(LINE_HEAD).map(<[u8]>::to_vec)
    }
}

fn digits(before: &[u8], after: &[u8]) -> [u8; DIGITS] {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(before), after);
    std::array::from_fn(|at| b"0123456789abcdef"[(checksum >> (28 - 4 * at)) as usize & 15])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENTS: [&[u8]; 6] = [
        b"",
        b"17\n",
        b"{}",
        b"{\n  \"node\": \"01c3\"\n}\n",
        b"{\"charters\":{}}",
        b"https://checksum.example:2380\n",
    ];

    fn check(bytes: &[u8]) -> Option<(Vec<u8>, Condition)> {
        read_with(|| Ok(bytes.to_vec())).ok().map(|checked| (checked.content, checked.condition))
    }

    fn flipped(bytes: &[u8], bit: usize) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    }

    #[test]
    fn the_stored_forms_are_stable() {
        assert_eq!(String::from_utf8(add(b"17\n")).unwrap(), "17\nchecksum fdfa92f0\n");
        assert_eq!(String::from_utf8(add(b"{\"a\":1}")).unwrap(), "{\"checksum\":\"8f796c11\",\"a\":1}");
    }

    #[test]
    fn one_flipped_bit_is_corrected_two_are_noticed_and_none_passes_as_an_old_file() {
        for content in CONTENTS {
            let stored = add(content);
            assert_eq!(check(content), Some((content.to_vec(), Condition::Unprotected)));
            assert_eq!(check(&stored), Some((content.to_vec(), Condition::Intact)));
            let bits = stored.len() * 8;
            for bit in 0..bits {
                let once = flipped(&stored, bit);
                assert_eq!(check(&once), Some((content.to_vec(), Condition::Corrected)), "{bit}");
                assert_eq!(check(&flipped(&once, (bit + 9) % bits)), None, "{bit}");
            }
        }
    }

    #[test]
    fn one_bad_read_is_neither_damage_nor_content() {
        for stored in [add(b"17\n"), b"17\n".to_vec()] {
            let mut reads = [Ok(flipped(&stored, 1)), Err(io::Error::from_raw_os_error(5))].into_iter();
            let checked = read_with(|| reads.next().unwrap_or_else(|| Ok(stored.clone()))).unwrap();
            assert_eq!(checked.content, b"17\n");
        }
        assert!(!is_damage(&read_with(|| Err(io::Error::from_raw_os_error(5))).unwrap_err()));
    }
}
