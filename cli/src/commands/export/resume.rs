//! Resumes an interrupted export from its partial file.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use quorumkv_client::Version;
use quorumkv_files::LockedFile;
use quorumkv_records::lines::Lines;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::exit::{Code, Failure};
use crate::files::{Target, with_suffix};
use crate::output::to_json;
use crate::warnings::warn;

/// The maximum size of an origin file.
const MAX_ORIGIN_BYTES: u64 = 256 << 10;

/// Identifies the export that a partial file belongs to; stored next to it. Resuming a different export would
/// mix two clusters or omit keys.
#[derive(Serialize, Deserialize)]
pub(super) struct Origin {
    cluster: String,
    /// A hash of the prefix.
    prefix: u64,
    /// The key of `--after`.
    start: Option<Vec<u8>>,
    /// The version that the records show. With zero, the export starts over.
    #[serde(default)]
    pub(super) version: Version,
}

/// The usable content of a partial file.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct ResumePoint {
    pub(super) records: u64,
    pub(super) last: Option<Bytes>,
    /// The length of the file up to the end of these records.
    pub(super) bytes: u64,
}

impl Origin {
    pub(super) fn new(cluster: String, prefix: &[u8], after: Option<&[u8]>) -> Self {
        Self { cluster, prefix: xxh3_64(prefix), start: after.map(Vec::from), version: Version::ZERO }
    }

    pub(super) fn after(&self) -> Option<Bytes> {
        self.start.clone().map(Bytes::from)
    }

    pub(super) fn save(&mut self, partial: &Path, version: Version) -> Result<(), Failure> {
        self.version = version;
        let path = Self::path(partial);
        LockedFile::replace(&path, to_json(self).as_bytes()).map(drop).map_err(|error| {
            Self::remove(partial);
            Failure::io(&format!("write {}", path.display()), &error)
        })
    }

    /// The origin of a partial file, unless that belongs to a different export.
    pub(super) fn check(self, partial: &Path) -> Result<Self, Failure> {
        let file = match File::open(Self::path(partial)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self),
            file => file,
        };
        let earlier: Self =
            file.and_then(|file| Ok(serde_json::from_reader(file.take(MAX_ORIGIN_BYTES))?))
                .map_err(|error| mismatch(partial, &format!("its origin cannot be read: {error}")))?;
        if earlier.cluster != self.cluster {
            let why =
                format!("it belongs to cluster {}, and this is cluster {}", earlier.cluster, self.cluster);
            return Err(mismatch(partial, &why));
        }
        if earlier.prefix != self.prefix || (self.start.is_some() && earlier.start != self.start) {
            return Err(mismatch(partial, "it belongs to an export with another prefix or --after"));
        }
        Ok(earlier)
    }

    pub(super) fn remove(partial: &Path) {
        // If removal fails, the next export replaces the file.
        let _ = fs::remove_file(Self::path(partial));
    }

    fn path(partial: &Path) -> PathBuf {
        with_suffix(partial, ".origin")
    }
}

/// Reads the partial file. A compressed one is kept as a whole or not at all, because its stream cannot be cut.
pub(super) fn keep(target: &Target, prefix: &[u8]) -> Result<ResumePoint, Failure> {
    let partial = target.partial().expect("only a file can be resumed");
    let (file, path) = (partial.file(), partial.path());
    let unreadable = |error: io::Error| Failure::io(&format!("read {}", path.display()), &error);
    let length = file.metadata().map_err(unreadable)?.len();
    if !target.is_compressed() || length == 0 {
        let resume_point = complete_lines(BufReader::new(file), prefix).map_err(unreadable)?;
        return resume_point.map_err(|why| mismatch(path, &why));
    }
    match complete_lines(BufReader::new(MultiGzDecoder::new(file)), prefix) {
        Ok(resume_point) => resume_point
            .map(|resume_point| ResumePoint { bytes: length, ..resume_point })
            .map_err(|why| mismatch(path, &why)),
        Err(error) => {
            warn(&format!("{} cannot be continued ({error}); restarting the export", path.display()));
            Ok(ResumePoint::default())
        }
    }
}

/// All complete lines, or the reason why they are not an export of this prefix.
fn complete_lines(input: impl BufRead, prefix: &[u8]) -> io::Result<Result<ResumePoint, String>> {
    let (mut lines, mut resume_point) = (Lines::new(input), ResumePoint::default());
    while let Some(line) = lines.next()?.filter(|line| line.complete) {
        let problem = match line.record {
            Ok(None) => continue,
            Ok(Some(record))
                if record.key.starts_with(prefix) && resume_point.last.as_ref() < Some(&record.key) =>
            {
                resume_point = ResumePoint {
                    records: resume_point.records + 1,
                    last: Some(record.key),
                    bytes: line.end,
                };
                continue;
            }
            Ok(Some(_)) => "its key does not belong to this export".to_owned(),
            Err(problem) => problem,
        };
        return Ok(Err(format!("line {}: {problem}", line.number)));
    }
    Ok(Ok(resume_point))
}

fn mismatch(partial: &Path, why: &str) -> Failure {
    Failure::new(Code::Other, format!("{} cannot be continued: {why}", partial.display()))
        .advise("export without --resume to start from the beginning")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "{\"key\":\"p/a\",\"value\":\"1\"}\n{\"key\":\"p/b\",\"value\":\"2\"}\n";

    fn resume_point(content: &str, prefix: &str) -> Result<ResumePoint, String> {
        complete_lines(content.as_bytes(), prefix.as_bytes()).unwrap()
    }

    #[test]
    fn complete_lines_are_kept_and_a_torn_one_is_cut() {
        let expected = ResumePoint { records: 2, last: Some("p/b".into()), bytes: TWO.len() as u64 };
        assert_eq!(resume_point(&format!("{TWO}{{\"key\":\"p/c\",\"va"), "p/"), Ok(expected));
    }

    #[test]
    fn records_of_another_export_are_refused() {
        for (content, prefix) in [("junk\n", "p/"), (&format!("{TWO}{TWO}"), "p/"), (TWO, "q/")] {
            assert!(resume_point(content, prefix).is_err(), "{content}");
        }
    }
}
