//! `kvd restore`: creates a new cluster, offline, from a backup (docs/operate/backups.md).
//!
//! The file is read once, so it may be a pipe. Its checksums are at its end; until they have matched, the
//! [target](crate::target) holds nothing that a node would start with.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::SystemTime;

use kvd_state::State;
use quorumkv_protocol::Version;
use quorumkv_protocol::access::Row;
use quorumkv_records::backup::{AccessTotals, BackupError, Header, Item, Reader, Summary};
use quorumkv_records::error::MAX_VALUE_BYTES;
use quorumkv_records::input;
use quorumkv_zookeeper::HostPort;
use serde_json::json;

use crate::RecoverError;
use crate::bump;
use crate::flags::RestoreFlags;
use crate::loader::{self, Loader};
use crate::new::{CLOSED, Inheritance, NewCluster, OPEN};
use crate::sizes::Sizes;
use crate::target::{Operation, Target};

const CLOSED_WITHOUT_USERS: &str = "the new cluster requires a login, as the old one did, and has no users: start it with \
    --secure, or with --admins, --users and --login allow; or restore with --without-users, which leaves it open";

/// The start of a file or of stdin, and all of it, decompressed.
///
/// # Errors
/// The file cannot be read.
pub fn open(path: &Path) -> Result<(Vec<u8>, input::Reader<'static>), BackupError> {
    let file: Box<dyn Read + Send> = if path == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).map_err(BackupError::Io)?)
    };
    Ok(input::unpack(file)?)
}

/// Makes the first node of a new cluster from the [unpacked](open) backup with this name. Returns the report.
///
/// # Errors
/// See [`RecoverError`].
pub fn restore_backup(
    flags: &RestoreFlags,
    address: Option<&HostPort>,
    name: &str,
    input: input::Reader<'static>,
) -> Result<String, RecoverError> {
    let reader =
        Reader::open(input).map_err(|source| RecoverError::Backup { name: name.to_owned(), source })?;
    let mut backup =
        Backup { reader, name: name.to_owned(), sizes: Sizes::above(MAX_VALUE_BYTES), is_closed: false };
    let header = backup.reader.header();
    let bump = flags.bump.map_or_else(|| default_bump(header), Ok)?;
    let skipped_to = bump::apply(header.version, bump)?;
    let target = Target::claim(&flags.to, Operation::Restore)?;
    let built = target.work_directory().join("new");
    let mut summary = None;
    let made = NewCluster::make(&built, address, |state| {
        let (inheritance, verified) = backup.load(state, skipped_to, !flags.without_users)?;
        summary = Some(verified);
        Ok::<_, RecoverError>(inheritance)
    })?;
    target.finish(&built)?;
    let summary = summary.expect("it was loaded");
    let restored = Restored { backup: &backup, summary, with_users: !flags.without_users, bump, made };
    Ok(if flags.json { restored.json() } else { restored.text(&flags.to) })
}

fn default_bump(header: &Header) -> Result<u64, RecoverError> {
    let taken = humantime::parse_rfc3339(&header.taken).map_err(|_| RecoverError::UnknownAge)?;
    Ok(bump::default(taken, SystemTime::now()))
}

/// A backup whose header was read.
struct Backup {
    name: String,
    reader: Reader<'static>,
    sizes: Sizes,
    /// Whether what was loaded makes the nodes require a login.
    is_closed: bool,
}

impl Backup {
    /// Reads the rest into an empty state.
    fn load(
        &mut self,
        state: &State,
        skipped_to: Version,
        with_users: bool,
    ) -> Result<(Inheritance, Summary), RecoverError> {
        let version = self.reader.header().version;
        let (mut loader, mut access, mut leases) = (Loader::begin(state, version)?, Vec::new(), Vec::new());
        let failed = |source| RecoverError::Backup { name: self.name.clone(), source };
        loop {
            match self.reader.next_item().map_err(failed)? {
                Item::Access(record) => access.push(Row { version, created: version, record }),
                Item::Lease(lease) => leases.push(lease),
                Item::Key(item) => {
                    self.sizes.add(&item);
                    loader.add_key(item)?;
                }
                Item::End(summary) => {
                    if with_users && !access.is_empty() {
                        self.is_closed = access.iter().any(|row| row.record == CLOSED);
                        loader.add_access(access)?;
                    }
                    let history = summary.header.settings.and_then(|settings| settings.history);
                    loader.install()?;
                    let mut inheritance = loader::inheritance(history, skipped_to, leases);
                    if with_users && summary.header.requires_login {
                        self.is_closed = true;
                        inheritance.access.push(CLOSED);
                    }
                    return Ok((inheritance, summary));
                }
            }
        }
    }
}

/// The result of a restore.
struct Restored<'a> {
    backup: &'a Backup,
    summary: Summary,
    with_users: bool,
    bump: u64,
    made: NewCluster,
}

impl Restored<'_> {
    fn text(&self, to: &Path) -> String {
        let Self { backup: Backup { name: file, .. }, summary, bump, made, .. } = self;
        let Header { cluster, version, taken, settings, .. } = &summary.header;
        let mut text = format!(
            "restored: {} keys and {} leases from {file}, of cluster {cluster} at version {version}, taken {taken}\n",
            summary.records,
            summary.leases()
        );
        if settings.is_none() {
            let _ = writeln!(
                text,
                "note: an earlier release took this backup, without versions, leases and settings. All keys have \
                 version {version}, history is off, and keys that had a lease no longer expire"
            );
        }
        if let Some(users) = self.users() {
            let _ = writeln!(text, "users: {users}");
        }
        for warning in self.warnings() {
            let _ = writeln!(text, "warning: {warning}");
        }
        text + &made.text(*bump, to, cluster)
    }

    fn warnings(&self) -> Vec<String> {
        let logins = if self.backup.is_closed {
            self.summary.header.lacks_users.then_some(CLOSED_WITHOUT_USERS)
        } else {
            self.users().map(|_| OPEN)
        };
        logins.map(str::to_owned).into_iter().chain(self.backup.sizes.warning()).collect()
    }

    /// The report's line about the users, if the old cluster can have had any.
    fn users(&self) -> Option<String> {
        match &self.summary.access {
            Some(AccessTotals { users, roles, .. }) if self.with_users => Some(format!(
                "{users} users and {roles} roles are as they were then; repeat later removals and changes of secrets"
            )),
            Some(AccessTotals { users, roles, .. }) => {
                Some(format!("{users} users and {roles} roles were left out"))
            }
            None if self.summary.header.lacks_users => {
                Some("none, because no administrator took this backup".to_owned())
            }
            None => None,
        }
    }

    fn json(&self) -> String {
        json!({
            "file": self.backup.name,
            "backup": self.summary,
            "users_restored": self.with_users && self.summary.access.is_some(),
            "requires_login": self.backup.is_closed,
            "warnings": self.warnings(),
            "bump": self.bump.to_string(),
            "made": self.made.json(),
        })
        .to_string()
    }
}
