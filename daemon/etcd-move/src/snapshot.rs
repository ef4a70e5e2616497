//! `kvd restore` of etcd's snapshot, or of its bare database (docs/guides/from-etcd.md).

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

use kvd_etcd_files::{Database, has_magic};
use kvd_recover::RestoreFlags;
use kvd_recover::bump;
use kvd_recover::new::{CLOSED, Inheritance, NewCluster};
use kvd_recover::progress::Progress;
use kvd_recover::target::{Operation, Target};
use quorumkv_protocol::Version;
use quorumkv_protocol::access::Record;
use quorumkv_protocol::history::Retention;
use quorumkv_zookeeper::HostPort;
use serde_json::json;

use crate::error::MoveError;
use crate::import::{Import, Imported};
use crate::marker;

const NO_CHECKSUM: &str = "the file has no checksum, so damage to a value goes unnoticed. A database from etcd's data \
    directory may also lack the last writes, which a start of `kvd etcd` on that directory keeps";

const NO_BUMP: &str = "if the old cluster took writes after this snapshot, their revisions will be used again: restart its \
    clients, or restore without --bump 0, which drops the history";

/// Refuses the database in a directory that kvd has taken over.
///
/// # Errors
/// [`MoveError::Superseded`]
pub fn refuse_superseded(file: &Path) -> Result<(), MoveError> {
    let is_stale = |path: &Path| path.is_dir() || marker::exists(&path.with_file_name("../kvd"));
    match file.canonicalize() {
        Ok(path) if path.ends_with("snap/db") && is_stale(&path) => {
            Err(MoveError::Superseded(file.display().to_string()))
        }
        _ => Ok(()),
    }
}

/// Makes the first node of a new cluster from the unpacked `input` with this name. Returns the report.
///
/// # Errors
/// See [`MoveError`].
pub fn restore_snapshot(
    flags: &RestoreFlags,
    address: Option<&HostPort>,
    name: &str,
    input: impl Read,
) -> Result<String, MoveError> {
    let target = Target::claim(&flags.to, Operation::Restore)?;
    let file = flags.file.as_deref().and_then(in_place).map_or_else(|| spool(input, name, &target), Ok)?;
    let database = Database::of_file(file, name.as_ref())?;
    let (revision, has_checksum) = (database.revision, database.has_checksum);
    let bump = flags.bump.unwrap_or_else(|| bump::undated(SystemTime::now()));
    let skipped_to = bump::apply(Version::new(revision), bump)?;
    let (built, mut result) = (target.work_directory().join("new"), None);
    let made = NewCluster::make(&built, address, |state| {
        // The file is closed before its directory is removed.
        let database = { database };
        let import = Import::load(state, &database, Retention::default(), Progress::anywhere())?;
        let inheritance =
            result.insert(import.finish(database.metadata, !flags.without_users)?).inheritance.clone();
        Ok::<_, MoveError>(Inheritance {
            skipped_to,
            history_from: inheritance.history_from.filter(|_| bump == 0),
            ..inheritance
        })
    })?;
    target.finish(&built)?;
    let Imported { inheritance: Inheritance { leases, access, .. }, mut warnings } =
        result.expect("it was loaded");
    warnings.extend((!has_checksum).then(|| NO_CHECKSUM.to_owned()));
    warnings.extend((bump == 0).then(|| NO_BUMP.to_owned()));
    let users = access.iter().filter(|record| matches!(record, Record::User(_))).count();
    let roles = access.iter().filter(|record| matches!(record, Record::Role(_))).count();
    if flags.json {
        let report = json!({
            "file": name,
            "snapshot": { "revision": revision.to_string(), "leases": leases.len(), "users": users, "roles": roles },
            "users_restored": users > 0,
            "requires_login": access.contains(&CLOSED),
            "warnings": warnings,
            "bump": bump.to_string(),
            "made": made.json(),
        });
        return Ok(report.to_string());
    }
    let mut lines = vec![format!(
        "restored: etcd's keys at revision {revision}, {} leases, {users} users and {roles} roles from {name}",
        leases.len()
    )];
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.push(made.text(bump, &flags.to, "again"));
    Ok(lines.join("\n"))
}

/// The file, unless it is a pipe or compressed: pages are read in any order.
fn in_place(path: &Path) -> Option<File> {
    let (file, mut head) = ((path != "-" && path.is_file()).then(|| File::open(path))?.ok()?, [0; 20]);
    (file.read_exact_at(&mut head, 0).is_ok() && has_magic(&head)).then_some(file)
}

fn spool(mut input: impl Read, name: &str, target: &Target) -> Result<File, MoveError> {
    let mut file = tempfile::tempfile_in(target.work_directory()).map_err(MoveError::make)?;
    io::copy(&mut input, &mut file).map_err(|error| MoveError::make(format!("unpacking {name}: {error}")))?;
    Ok(file)
}
