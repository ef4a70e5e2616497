//! The header and the trailer of a backup. The lines between them have the format of an export.
//!
//! ```text
//! {"quorumkv_backup":1,"cluster":"…","version":"42","taken":"2026-12-21T14:00:00Z"}
//! {"key":"greeting","value":"hello"}
//! {"quorumkv_backup":1,"cluster":"…","version":"42","taken":"…","records":"1","checksum":"…"}
//! ```
//!
//! The last line shows that nothing is missing. The checksum covers keys and values only, so that clusters
//! with the same content have the same one.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::lines::Record;
use crate::text::to_json;

/// The prefix of both lines. No other importable input starts with it.
const BEGINNING: &[u8] = br#"{"quorumkv_backup":"#;

/// The format that this build writes, and the only one so far.
const FORMAT: u32 = 1;

/// The maximum size of a line that is parsed as a mark. Parsing takes many times the memory of the text.
const MAX_BYTES: usize = 64 << 10;

/// The first line of a backup, or with `whole` the last one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mark {
    #[serde(rename = "quorumkv_backup")]
    format: u32,
    pub cluster: String,
    /// The version of the cluster's log at which the backup was taken.
    pub version: String,
    /// When the backup started.
    pub taken: String,
    #[serde(flatten)]
    pub whole: Option<Totals>,
}

/// The totals of a whole backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Totals {
    pub records: String,
    pub checksum: String,
}

impl Mark {
    /// The first line.
    pub const fn new(cluster: String, version: String, taken: String) -> Self {
        Self { format: FORMAT, cluster, version, taken, whole: None }
    }

    /// The last line of the same backup.
    pub fn end(&self, content: &Content) -> Self {
        Self { whole: Some(content.whole()), ..self.clone() }
    }

    /// The line with its newline.
    pub fn line(&self) -> String {
        format!("{}\n", to_json(self))
    }

    /// Whether a line is the first or the last one of a backup.
    pub fn is_in(line: &[u8]) -> bool {
        line.trim_ascii_start().starts_with(BEGINNING)
    }

    /// The mark in such a line.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        if line.len() > MAX_BYTES {
            return Err(format!("damaged: the line is longer than {MAX_BYTES} bytes"));
        }
        let mark: Self = serde_json::from_slice(line).map_err(|error| format!("damaged: {error}"))?;
        if mark.format != FORMAT {
            return Err(format!("it has format {}: a later release of kvctl reads it", mark.format));
        }
        Ok(mark)
    }
}

/// Counts and checksums the records of a backup.
#[derive(Default)]
pub struct Content {
    pub records: u64,
    sum: Xxh3,
}

impl Content {
    pub fn add(&mut self, record: &Record) {
        self.records += 1;
        for part in [&record.key, &record.value] {
            self.sum.update(&(part.len() as u64).to_le_bytes());
            self.sum.update(part);
        }
    }

    pub fn whole(&self) -> Totals {
        Totals { records: self.records.to_string(), checksum: format!("{:032x}", self.sum.digest128()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_round_trip() {
        let mark = Mark::new("c".to_owned(), "42".to_owned(), "today".to_owned());
        let mut content = Content::default();
        content.add(&Record { key: "k".into(), value: "v".into() });
        for mark in [mark.clone(), mark.end(&content)] {
            assert!(Mark::is_in(mark.line().as_bytes()));
            assert_eq!(Mark::parse(mark.line().as_bytes()), Ok(mark));
        }
        assert!(!Mark::is_in(br#"{"key":"quorumkv_backup","value":""}"#));
    }

    #[test]
    fn the_checksum_covers_key_boundaries() {
        let sum = |key: &'static str, value: &'static str| {
            let mut content = Content::default();
            content.add(&Record { key: key.into(), value: value.into() });
            content.whole().checksum
        };
        assert_ne!(sum("ab", "c"), sum("a", "bc"));
        assert_eq!(sum("a", "bc"), sum("a", "bc"));
    }
}
