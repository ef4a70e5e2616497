//! Finds ZooKeeper's files. They are only ever opened for reading.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use super::Source;
use super::error::{ImportError, Problem, in_file};
use super::format::read_at_most;
use super::snapshot::Compression;

/// The folder in `dataDir` and in `dataLogDir` that has the files.
pub(super) const FOLDER: &str = "version-2";

/// The epoch of the last leader whose history the server has adopted, and of the last that it has heard of.
pub(super) const CURRENT_EPOCH: &str = "currentEpoch";
pub(super) const ACCEPTED_EPOCH: &str = "acceptedEpoch";

/// The highest epoch that is accepted. It leaves half of all zxids to the keeper.
pub(super) const MAX_EPOCH: i64 = 1 << 30;

const BUFFER_BYTES: usize = 256 << 10;

/// A snapshot or a log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DataFile {
    /// The zxid in its name: the last before a snapshot, or the first in a log.
    pub(super) zxid: i64,
    pub(super) path: PathBuf,
}

/// The files of one server, oldest first.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) snapshot_folder: PathBuf,
    pub(super) log_folder: PathBuf,
    pub(super) snapshots: Vec<DataFile>,
    pub(super) logs: Vec<DataFile>,
}

impl Files {
    pub(super) fn list(source: &Source) -> Result<Self, ImportError> {
        let (snapshot_folder, log_folder) = (source.data_dir.join(FOLDER), source.log_dir.join(FOLDER));
        let (snapshots, logs) = (list(&snapshot_folder, "snapshot.")?, list(&log_folder, "log.")?);
        Ok(Self { snapshot_folder, log_folder, snapshots, logs })
    }

    /// Refuses data that the import would overlook: in the other folder, or in that of another version.
    pub(super) fn check_layout(&self) -> Result<(), ImportError> {
        let are_separate = self.snapshot_folder.canonicalize().ok() != self.log_folder.canonicalize().ok();
        for (folder, foreign) in [(&self.snapshot_folder, "log."), (&self.log_folder, "snapshot.")] {
            if are_separate && let Some(file) = list(folder, foreign)?.first() {
                return Err(Problem::Misplaced.at(&file.path));
            }
            if let Some(newer) = list(&folder.with_file_name("."), "version-")?.pop().filter(|it| it.zxid > 2)
            {
                return Err(Problem::Unknown { what: "layout version", number: newer.zxid }.at(&newer.path));
            }
        }
        Ok(())
    }

    /// Reads one of the epochs, which a standalone server does not have.
    pub(super) fn epoch(&self, name: &str) -> Result<Option<i64>, ImportError> {
        let path = self.snapshot_folder.join(name);
        let bytes = match open(&path).and_then(|mut file| read_at_most(&mut file, 32)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(in_file(&path))?,
        };
        match String::from_utf8_lossy(&bytes).trim().parse() {
            Ok(epoch @ 0..=MAX_EPOCH) => Ok(Some(epoch)),
            _ => Err(Problem::damaged("it holds no valid epoch").at(&path)),
        }
    }
}

impl DataFile {
    pub(super) fn compression(&self) -> Compression {
        match self.path.extension().and_then(|extension| extension.to_str()) {
            Some("gz") => Compression::Gzip,
            Some("snappy") => Compression::Snappy,
            _ => Compression::None,
        }
    }
}

/// Opens a regular file. Any other kind might block, or never end.
pub(super) fn open(path: &Path) -> io::Result<BufReader<File>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(BufReader::with_capacity(BUFFER_BYTES, File::open(path)?))
}

/// The entries whose name is the prefix and a hexadecimal number. A snapshot's name may have an extension; one
/// with `.tmp` was never complete.
fn list(folder: &Path, prefix: &str) -> Result<Vec<DataFile>, ImportError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(in_file(folder))?,
    };
    let zxid_of = |name: &str| {
        let rest = name.strip_prefix(prefix).filter(|rest| !rest.ends_with(".tmp"))?;
        let number =
            rest.split_once('.').filter(|_| prefix == "snapshot.").map_or(rest, |(number, _)| number);
        i64::try_from(u64::from_str_radix(number, 16).ok()?).ok()
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry.map_err(in_file(folder))?;
        files.extend(
            entry.file_name().to_str().and_then(zxid_of).map(|zxid| DataFile { zxid, path: entry.path() }),
        );
    }
    files.sort_unstable();
    Ok(files)
}
