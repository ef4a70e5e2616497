//! The arguments of `kvctl backup` and `kvctl restore`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;

/// Examples of a backup.
pub(crate) const BACKUP_EXAMPLES: &str = "Examples:\n  kvctl backup monday.jsonl.gz\n  \
    kvctl backup --keep 7 /var/backups/kvd\n  \
    kvctl backup --check monday.jsonl.gz\n  kvctl backup - | ssh backup@host 'cat >monday.jsonl'\n\n\
    Contains everything that was committed when it started, and nothing later. The cluster keeps serving.\n\
    An administrator's backup also has the users and roles.\n\
    The file appears when it is complete. After an interruption, rerun the command to start from the beginning.";

/// Examples of a restore.
pub(crate) const RESTORE_EXAMPLES: &str = "Examples:\n  kvctl restore monday.jsonl.gz\n  \
    kvctl restore --merge monday.jsonl.gz\n  gpg -d monday.jsonl.gpg | kvctl restore -\n\n\
    Reads the whole file first, and writes nothing if it is damaged. A pipe is copied to TMPDIR.\n\
    Keys get new versions. To keep their versions, make a new cluster with kvd restore.\n\
    After an interruption, rerun the same command to resume.";

/// The file to back up to, or to check
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupArguments {
    /// Backup file, compressed if it ends with .gz; - for stdout, or for stdin with --check
    pub(crate) file: PathBuf,
    /// Read a backup and verify its integrity
    #[arg(long)]
    pub(crate) check: bool,
    /// Treat FILE as a directory: add a backup named by the time, then delete all but the newest N of this cluster
    #[arg(long, value_name = "N", conflicts_with = "check")]
    pub(crate) keep: Option<NonZeroUsize>,
}

/// The backup to restore
#[derive(Args, Clone, Debug)]
pub(crate) struct RestoreArguments {
    /// The backup; - for stdin
    pub(crate) file: PathBuf,
    /// Restore into a non-empty cluster: keys in the backup are overwritten, all others are kept
    #[arg(long)]
    pub(crate) merge: bool,
    /// Do not restore the backup's users and roles
    #[arg(long)]
    pub(crate) without_users: bool,
    /// Checkpoint file [default: FILE.progress; none for a pipe]
    #[arg(long, value_name = "FILE")]
    pub(crate) checkpoint: Option<PathBuf>,
}
