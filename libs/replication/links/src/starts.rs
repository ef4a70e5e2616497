//! The counter by which a server recognises an older copy of its data directory, such as a snapshot of a disk that was
//! put back (docs/design/recovery.md#amnesia).
//!
//! Such a server does not know its latest votes. With its help, a majority could be found that lacks an acknowledged
//! write. So there is a number in the directory and at a witness, which grows with each start and each stop, and every
//! minute in between: first in the directory, and then at the witness. The witness is ZooKeeper, or the other servers.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_server::data_dir::write_atomic;
use serde::{Deserialize, Serialize};

/// How often the number grows while the server runs.
pub const COUNT_INTERVAL: Duration = Duration::from_mins(1);

/// How long a server that stops waits for its witness.
pub const MAX_STOP_DELAY: Duration = Duration::from_secs(1);

/// A server that finds neither its witness nor a leader continues after this time.
pub const MAX_START_DELAY: Duration = Duration::from_secs(30);

/// A server's start counter, as its witness stores it. A later one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Starts {
    /// A number that grows with each start and stop of the server, and while it runs.
    pub count: u64,
    /// Whether the last start was with an older copy of the server's directory, which had a lower number.
    pub with_copy: bool,
}

/// A witness's verdict on a start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartVerdict {
    /// The directory is the latest, and the start gets this number.
    Latest(u64),
    /// The start gets this number. The server has already continued from an older copy, because all voters had one,
    /// and there was no leader since.
    OnlyCopies(u64),
    /// The directory is an older copy, because the witness has this higher number.
    Older(u64),
}

impl Starts {
    const WITH_COPY: &str = "copy";

    /// Reads the text of its [`Display`](std::fmt::Display).
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?.trim();
        let (count, with_copy) = match text.split_once(' ') {
            None => (text, false),
            Some((count, Self::WITH_COPY)) => (count, true),
            Some(_) => return None,
        };
        let count = count.parse().ok().filter(|_| count.bytes().all(|byte| byte.is_ascii_digit()))?;
        Some(Self { count, with_copy })
    }

    /// A counter without the mark of a copy.
    #[must_use]
    pub const fn at(count: u64) -> Self {
        Self { count, with_copy: false }
    }

    /// Judges a start with a directory that has the number `ours`.
    #[must_use]
    pub fn judge(self, ours: u64) -> StartVerdict {
        match (mutant!(OlderCopyVotes => false, else self.count > ours), self.with_copy) {
            (true, _) => StartVerdict::Older(self.count),
            (false, true) => StartVerdict::OnlyCopies(ours.saturating_add(1)),
            (false, false) => StartVerdict::Latest(ours.saturating_add(1)),
        }
    }
}

impl std::fmt::Display for Starts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.count)?;
        if self.with_copy { write!(f, " {}", Self::WITH_COPY) } else { Ok(()) }
    }
}

/// The file in which a directory has its number. All methods block.
#[derive(Clone, Debug)]
pub struct StartsFile(pub PathBuf);

impl StartsFile {
    const OLDER_COPY: &str = "older-copy";

    /// The number. 0 if there was never one, or if the file cannot be read.
    #[must_use]
    pub fn read(&self) -> u64 {
        let text = std::fs::read_to_string(&self.0).unwrap_or_default();
        text.split_whitespace().next().and_then(|count| count.parse().ok()).unwrap_or_default()
    }

    /// Stores a number durably.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, count: u64) -> io::Result<()> {
        write_atomic(&self.0, format!("{count}\n").as_bytes())
    }

    /// Records that the directory is an older copy, until the next number is stored.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn mark(&self) -> io::Result<()> {
        write_atomic(&self.0, format!("{} {}\n", self.read(), Self::OLDER_COPY).as_bytes())
    }

    /// Whether the directory is known to be an older copy.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        std::fs::read_to_string(&self.0).is_ok_and(|text| text.trim_end().ends_with(Self::OLDER_COPY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_read_as_they_are_written() {
        for starts in [Starts::at(1), Starts { count: 17, with_copy: true }] {
            assert_eq!(Starts::parse(starts.to_string().as_bytes()), Some(starts));
        }
        assert_eq!(Starts::parse(b"3\n"), Some(Starts::at(3)));
        for bad in [&b""[..], b"x", b"+3", b"3 times", b" copy", b"3 copy copy", b"\xff"] {
            assert_eq!(Starts::parse(bad), None, "{bad:?}");
        }
    }
}
