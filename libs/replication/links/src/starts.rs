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
use quorumkv_server::data_dir::{is_damage, read_checked, write_checked};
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
    /// Whether the server takes part only in an election by all voters: its directory is an older copy, which had a
    /// lower number, or [it needs the votes of such copies](copies_block_quorum).
    pub with_copy: bool,
}

/// A witness's verdict on a start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartVerdict {
    /// The directory is the latest, and the start gets this number.
    Latest(u64),
    /// The start gets this number. The cluster continues from older copies, and has had no leader since. So the
    /// next one needs the promises of all voters.
    OnlyCopies(u64),
    /// The directory is an older copy, because the witness has this higher number.
    Older(u64),
}

/// Whether no quorum is left without older copies, given the [mark](Starts::with_copy) of each voter.
///
/// The other voters then take that mark too, after which none of them leads without the promises of all. The copies vote
/// once all voters have it. So the best log on any disk becomes that of the cluster.
pub fn copies_block_quorum(marks: impl IntoIterator<Item = bool>) -> bool {
    let (voters, marked) =
        marks.into_iter().fold((0, 0), |(all, marked), it| (all + 1, marked + usize::from(it)));
    marked > 0 && voters - marked <= voters / 2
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

    /// The number. 0 if there was never one, or if the file is damaged, so that the directory counts as an older copy.
    ///
    /// # Errors
    /// The file cannot be read, which says nothing about the directory's age.
    pub fn read(&self) -> io::Result<u64> {
        let text = self.text()?;
        Ok(text.split_whitespace().next().and_then(|count| count.parse().ok()).unwrap_or_default())
    }

    /// Stores a number durably.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, count: u64) -> io::Result<()> {
        write_checked(&self.0, format!("{count}\n").as_bytes())
    }

    /// Records that the directory is an older copy, until the next number is stored.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn mark(&self) -> io::Result<()> {
        write_checked(&self.0, format!("{} {}\n", self.read()?, Self::OLDER_COPY).as_bytes())
    }

    /// Whether the directory is known to be an older copy.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        self.text().is_ok_and(|text| text.trim_end().ends_with(Self::OLDER_COPY))
    }

    fn text(&self) -> io::Result<String> {
        let path = self.0.display();
        match read_checked(&self.0) {
            Ok(content) => Ok(String::from_utf8_lossy(&content).into_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(error) if is_damage(&error) => {
                tracing::warn!("{path} is damaged, so the data directory counts as an older copy: {error}");
                Ok(String::new())
            }
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {path}: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_block_a_quorum_from_half_of_the_voters_on() {
        for (voters, fewest) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            for copies in 0..=voters {
                assert_eq!(copies_block_quorum((0..voters).map(|voter| voter < copies)), copies >= fewest);
            }
        }
        assert!(!copies_block_quorum([]));
    }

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
