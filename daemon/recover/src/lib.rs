//! `kvd recover`: creates a new cluster, offline, from the surviving data of one that has permanently lost
//! its quorum (docs/operate/recovery.md).
//!
//! It takes the directory with the best log, as a new leader would: the one whose last entry has the highest
//! epoch, and then the highest version. Everything in it is kept, committed or not. Writes that were
//! acknowledged only by missing nodes are lost. The report says whether there can be any: if the missing
//! nodes are too few to have committed anything without one of the surviving nodes, nothing is lost.
//!
//! [`restore`] creates a new cluster in the same way from a backup. The public modules are the steps that the move
//! from etcd, in `kvd-etcd-move`, has in common with these.

pub mod bump;
mod copy;
mod etcd_layout;
mod flags;
mod in_place;
pub mod loader;
pub mod new;
pub mod progress;
pub mod replacement;
mod report;
pub mod restore;
mod salvage;
pub mod sizes;
mod survivor;
pub mod target;
mod working_copy;

pub use flags::{EtcdFlags, RecoverFlags, RestoreFlags};
pub use in_place::in_place;
pub use replacement::open_unless_replaced;

use std::fmt::Display;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kvd_data_dir::{DataDir, DataDirError, Membership};
use kvd_old_formats::ConversionError;
use quorumkv_protocol::{ClusterId, Version};
use quorumkv_records::backup::BackupError;
use quorumkv_zookeeper::{HostPort, HostPortError};
use thiserror::Error;

use new::NewCluster;
use report::Report;
use salvage::Salvage;
use survivor::Survivor;
use target::{Operation, Target};

/// Why no cluster was made. Nothing was changed.
#[derive(Debug, Error)]
pub enum RecoverError {
    /// `--address` is not an address.
    #[error("--address: {0}")]
    Address(#[from] HostPortError),
    /// A directory is not the data directory of a node.
    #[error(
        "{0} is not a data directory of kvd: give the --data-dir of each node, which has node.json or member/kvd/node.json"
    )]
    NoDataDir(PathBuf),
    /// A daemon uses a directory.
    #[error("a running kvd uses {0}: stop it first")]
    InUse(PathBuf),
    /// A directory cannot be used.
    #[error(transparent)]
    DataDir(DataDirError),
    /// A node has never belonged to a cluster.
    #[error("the node of {0} has never belonged to a cluster: leave it out")]
    NoCluster(PathBuf),
    /// The directories belong to different clusters.
    #[error("{path} belongs to cluster {found}, and the others to {expected}: recover one cluster at a time")]
    OtherCluster {
        /// The directory of another cluster.
        path: PathBuf,
        /// The cluster to which the directory belongs.
        found: ClusterId,
        /// The cluster of the first directory.
        expected: ClusterId,
    },
    /// A node's directory is given twice, or together with a copy of it.
    #[error("{0} and {1} belong to the same node: leave one of them out")]
    Twice(PathBuf, PathBuf),
    /// A state cannot be used.
    #[error("the state in {path} cannot be used ({source}): leave it out")]
    State {
        /// The data directory.
        path: PathBuf,
        /// The reason.
        source: ConversionError,
    },
    /// The copy of an earlier release's state cannot be converted.
    #[error(
        "converting a copy of the state in {path} needs about {mib} MiB of free space beside that copy: provide it at --to, \
         or with --dry-run in TMPDIR"
    )]
    NoSpaceToConvert {
        /// The data directory.
        path: PathBuf,
        /// The estimated size of the converted state.
        mib: u64,
    },
    /// A directory that cannot be opened in place cannot be copied either.
    #[error(
        "{path} is read-only, on a full disk or of an earlier release, and its state cannot be copied to {scratch}: {source}; \
         the copy needs free space at --to, or with --dry-run in TMPDIR"
    )]
    Copy {
        /// The data directory.
        path: PathBuf,
        /// The directory for the copy.
        scratch: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A state is damaged.
    #[error(
        "the state in {path} is damaged ({what}): leave it out, or if there is no better one, take what can be read with --force"
    )]
    Damaged {
        /// The data directory.
        path: PathBuf,
        /// The kind of damage.
        what: String,
    },
    /// A part of the best state is lost, and the user has not accepted that.
    #[error(
        "the state in {0} is damaged, and a part of it is in no log or other directory: nothing was made; give `kvd recover` \
         the directories of more members, or accept the loss that it lists with its --force"
    )]
    Incomplete(PathBuf),
    /// Blocks of a damaged state fail that could be read a moment before.
    #[error(
        "the state in {path} reads differently each time ({source}): copy the directories to a sound disk"
    )]
    Unreadable {
        /// The data directory.
        path: PathBuf,
        /// The reason.
        source: kvd_state::ReadError,
    },
    /// A log cannot be used.
    #[error("the log in {path} cannot be used: {reason}")]
    Log {
        /// The data directory.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The surviving nodes can continue as the old cluster.
    #[error(
        "{present} of the {voters} nodes that vote are here, and {quorum} are a quorum: start them, at the addresses that they had or at \
         others, and nothing is lost (--force makes a new cluster all the same)"
    )]
    Quorum {
        /// Voters whose directories are given.
        present: usize,
        /// All voters.
        voters: usize,
        /// The quorum.
        quorum: usize,
    },
    /// None of the nodes had a vote, according to their directories.
    #[error(
        "the node of {0} had no vote when it last ran (it was removed, or never promoted), so it may lack much; --force uses it anyway"
    )]
    NoVoter(PathBuf),
    /// A backup cannot be read, or is not intact.
    #[error("{name} {source}{}", source.advice().map(|advice| format!("; {advice}")).unwrap_or_default())]
    Backup {
        /// The name of the file.
        name: String,
        /// The backup's defect.
        source: BackupError,
    },
    /// The header of a backup has no valid time.
    #[error("the backup does not say when it was taken, so --bump has no default: give one")]
    UnknownAge,
    /// The log would begin too late.
    #[error(
        "--bump {bump} after version {last} exceeds {}, the highest version at which a log begins",
        bump::MAX_VERSION
    )]
    Bump {
        /// The last version that is kept.
        last: Version,
        /// The number of versions to skip.
        bump: u64,
    },
    /// The new directory would be inside one of the old ones.
    #[error("{to} is inside {inside}, which must not be changed: choose another directory")]
    Inside {
        /// The new directory.
        to: PathBuf,
        /// The old directory.
        inside: PathBuf,
    },
    /// No node can connect to this address.
    #[error("--address: other nodes cannot connect to {0}")]
    Unspecified(HostPort),
    /// The new directory exists and is not empty.
    #[error("{0} exists and is not empty: choose another directory")]
    Occupied(PathBuf),
    /// The new directory cannot be created.
    #[error("cannot make the new directory: {0}")]
    Make(String),
    /// The report cannot be written.
    #[error("cannot write to stdout: {0}")]
    Output(io::Error),
}

impl RecoverError {
    /// The exit code, with the meaning that it has for kvctl (docs/reference/output.md).
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Address(_)
            | Self::Unspecified(_)
            | Self::NoDataDir(_)
            | Self::UnknownAge
            | Self::Bump { .. }
            | Self::Inside { .. }
            | Self::Occupied(_) => 2,
            Self::InUse(_)
            | Self::OtherCluster { .. }
            | Self::Twice(..)
            | Self::NoCluster(_)
            | Self::NoVoter(_)
            | Self::Damaged { .. }
            | Self::Incomplete(_)
            | Self::Quorum { .. } => 4,
            Self::DataDir(_)
            | Self::State { .. }
            | Self::NoSpaceToConvert { .. }
            | Self::Copy { .. }
            | Self::Unreadable { .. }
            | Self::Log { .. }
            | Self::Backup { .. }
            | Self::Make(_)
            | Self::Output(_) => 1,
        }
    }

    fn make(error: impl Display) -> Self {
        Self::Make(error.to_string())
    }
}

/// Makes the new cluster, or with `--dry-run` reports what it would be.
///
/// # Errors
/// See [`RecoverError`].
pub fn run(flags: &RecoverFlags) -> Result<(), RecoverError> {
    let address = parse_address(&flags.address)?;
    let own =
        |path: &PathBuf| if etcd_layout::is_data_dir(path) { etcd_layout::inner(path) } else { path.clone() };
    let directories: Vec<PathBuf> = flags.directories.iter().map(own).collect();
    // The new directory gets the layout of the old ones.
    let is_for_etcd = directories != flags.directories;
    let to = if is_for_etcd { etcd_layout::inner(&flags.to) } else { flags.to.clone() };
    target::check(&to, &flags.directories)?;
    if is_for_etcd {
        etcd_layout::check_free(&flags.to)?;
    }
    check_distinct(&directories)?;
    let _parents =
        (is_for_etcd && !flags.dry_run).then(|| etcd_layout::Parents::create(&flags.to)).transpose()?;
    let target = (!flags.dry_run).then(|| Target::claim(&to, Operation::Recover)).transpose()?;
    let scratch = target.as_ref().map_or_else(std::env::temp_dir, Target::work_directory);
    let survivors = Survivor::open_all(&directories, &scratch)?;
    check_together(&survivors)?;
    // Among equal logs, prefers the one with an undamaged state.
    let worth = |survivor: &&Survivor| {
        (
            survivor.last,
            survivor.is_trusted,
            !survivor.is_meta_lost,
            !survivor.has_bad_blocks,
            survivor.state_doubt.is_none(),
        )
    };
    let best = survivors.iter().max_by_key(worth).expect("clap demands one directory");
    let bump = flags.bump.unwrap_or_else(|| bump::default(best.written, SystemTime::now()));
    let skipped_to = bump::apply(best.last_version(), bump)?;
    if !flags.force {
        best.check_trusted()?;
    }
    let salvage = Salvage::of(best, &survivors)?;
    let report = Report::new(&survivors, best, salvage.as_ref(), bump);
    if let Some(Err(error)) = salvage.as_ref().filter(|_| !flags.force).map(|it| it.check_complete(best)) {
        let text = if flags.json { report.json(None) } else { report.findings() };
        writeln!(io::stdout(), "{}", text.trim_end()).map_err(RecoverError::Output)?;
        return Err(error);
    }
    match report.present_voters() {
        _ if flags.force => {}
        0 => return Err(RecoverError::NoVoter(best.path.clone())),
        // Damaged nodes may be unable to serve.
        _ if report.has_quorum() && best.state_doubt.is_none() => return Err(report.quorum_error()),
        _ => {}
    }
    let built = scratch.join("new");
    let fill = |state: &_| copy::fill(state, best, &survivors, salvage.as_ref(), skipped_to);
    let made = target.is_some().then(|| NewCluster::make(&built, Some(&address), fill)).transpose()?;
    let text = if flags.json {
        report.json(made.as_ref())
    } else {
        report.text(made.as_ref(), &flags.to, is_for_etcd)
    };
    // Their working copies are in the work directory, and have to be closed before it is removed.
    drop(survivors);
    if let Some(target) = target {
        target.finish(&built)?;
    }
    writeln!(io::stdout(), "{text}").map_err(RecoverError::Output)
}

impl From<DataDirError> for RecoverError {
    fn from(error: DataDirError) -> Self {
        match error {
            DataDirError::Locked(path) => Self::InUse(path),
            other => Self::DataDir(other),
        }
    }
}

/// The cluster of a closed directory, if it exists and has one.
///
/// # Errors
/// The directory is in use, or cannot be read.
pub fn membership_of(directory: &Path) -> Result<Option<Membership>, RecoverError> {
    Ok(if directory.exists() { DataDir::open(directory)?.identity().membership.clone() } else { None })
}

/// Parses `--address`.
///
/// # Errors
/// It is no address that other nodes can reach.
pub fn parse_address(text: &str) -> Result<HostPort, RecoverError> {
    let address: HostPort = text.parse()?;
    if address.host().parse::<IpAddr>().is_ok_and(|host| host.is_unspecified()) {
        return Err(RecoverError::Unspecified(address));
    }
    Ok(address)
}

/// Checks that no directory is given twice.
fn check_distinct(directories: &[PathBuf]) -> Result<(), RecoverError> {
    let real: Vec<_> = directories.iter().map(|path| std::fs::canonicalize(path).ok()).collect();
    for (at, path) in real.iter().enumerate().filter(|(_, path)| path.is_some()) {
        if let Some(first) = real[..at].iter().position(|other| other == path) {
            return Err(RecoverError::Twice(directories[first].clone(), directories[at].clone()));
        }
    }
    Ok(())
}

/// Checks that all directories are from one cluster, and each from another node.
fn check_together(survivors: &[Survivor]) -> Result<(), RecoverError> {
    let expected = survivors[0].cluster;
    for (at, survivor) in survivors.iter().enumerate() {
        let Survivor { path, cluster: found, node, .. } = survivor;
        if *found != expected {
            return Err(RecoverError::OtherCluster { path: path.clone(), found: *found, expected });
        }
        if let Some(other) = survivors[..at].iter().find(|other| other.node == *node) {
            return Err(RecoverError::Twice(other.path.clone(), path.clone()));
        }
    }
    Ok(())
}
