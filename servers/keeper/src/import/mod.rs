//! Starts a keeper on the directories of Apache ZooKeeper 3.5 to 3.9.
//!
//! Each server reads its own files, and stores the tree as the seed of a keeper's directory beside them. The
//! ensemble then forms on the newest seed. Until it has, every start imports anew, so an interrupted import
//! needs no cleanup. Afterwards, a start only checks that ZooKeeper's files have not changed.

mod activity;
mod digest;
mod error;
mod files;
mod format;
#[cfg(test)]
mod fuzz;
mod image;
mod log;
mod owner;
mod password;
mod recover;
mod snappy;
mod snapshot;
#[cfg(test)]
mod tests;
mod txn;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorumkv_secure::Mode;

use self::activity::Inventory;
use self::error::ImportError;
use self::files::Files;
use self::recover::Recovered;
use crate::core::tree::Tree;
use crate::server::Config;
use crate::storage::{Directory, Seed};

/// The keeper's directory within ZooKeeper's `dataDir`.
const OWN_FOLDER: &str = "keeperd";

/// The directories of a ZooKeeper server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Source {
    pub(crate) data_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    pub(crate) checks: Checks,
}

/// The settings that decide how strictly the files are checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Checks {
    pub(crate) compares_digest: bool,
    /// Snapshots without any log usually mean a forgotten `dataLogDir`.
    pub(crate) requires_log: bool,
    /// Whether other servers can supply the writes that this one had not logged yet.
    pub(crate) has_other_voters: bool,
}

/// Whether ZooKeeper has used this directory.
pub(crate) fn has_zookeeper_data(directory: &Path) -> bool {
    directory.join(files::FOLDER).symlink_metadata().is_ok()
}

/// The keeper's directory within `data_dir`, if these are or were ZooKeeper's directories.
pub(crate) fn own_directory(data_dir: &Path, log_dir: &Path) -> Option<PathBuf> {
    let is_keepers = |directory: &Path| directory.join("format").exists();
    let own = data_dir.join(OWN_FOLDER);
    let is_taken_over = is_keepers(&own) || has_zookeeper_data(data_dir) || has_zookeeper_data(log_dir);
    (is_taken_over && !is_keepers(data_dir)).then_some(own)
}

/// Prepares the directory of a server that is about to start. Blocks.
pub(crate) fn prepare(source: &Source, server: &Config) -> Result<(), ImportError> {
    let (files, own) = (Files::list(source)?, &server.data_dir);
    activity::check_no_writer(&files)?;
    // A server that waits to rejoin has not begun again, but ZooKeeper's files lack all writes since the move.
    if Directory::has_begun(own)? || Directory::has_set_data_aside(own)? {
        // A server that began empty has no inventory, and must not ignore data that has appeared since.
        let changed = match Inventory::read(own)? {
            Some(inventory) => inventory.changed(&files)?,
            None => files.logs.last().map(|log| log.path.clone()),
        };
        return changed.map_or(Ok(()), |path| Err(ImportError::Diverged { path, own: own.clone() }));
    }
    let inventory = Inventory::take(&files)?;
    if Directory::is_restored(own)? {
        tracing::info!("starting from the restored backup, and not from ZooKeeper's files");
        return Ok(inventory.write(own)?);
    }
    let recovered = recover::recover(&files, source.checks);
    // This comes first, because a file that is being written also looks damaged.
    if let Some(path) = inventory.changed(&Files::list(source)?)? {
        return Err(ImportError::Changing(path));
    }
    let Some(Recovered { tree, epoch, zxid }) = recovered? else {
        tracing::info!(data_dir = %source.data_dir.display(), "found no data of ZooKeeper to import");
        return Ok(());
    };
    warn_of_unusable_acls(&tree, server);
    let (znodes, sessions) = (tree.len(), tree.sessions_len());
    Directory::seed(own, &server.storage, tree, (epoch.cast_unsigned(), zxid.cast_unsigned()), Seed::Import)?;
    inventory.write(own)?;
    tracing::info!(znodes, sessions, epoch, zxid = format_args!("{zxid:#x}"), "imported ZooKeeper's data");
    Ok(())
}

fn warn_of_unusable_acls(tree: &Tree, server: &Config) {
    let is_usable = |scheme: &str| match scheme {
        "world" | "digest" | "ip" => true,
        "sasl" => server.security.login() != Mode::Off,
        "x509" => server.secure_port.is_some() || server.security.tls() != Mode::Off,
        _ => false,
    };
    let schemes: BTreeSet<_> =
        tree.acls().flatten().map(|entry| &*entry.id.scheme).filter(|scheme| !is_usable(scheme)).collect();
    if !schemes.is_empty() {
        tracing::warn!(
            ?schemes,
            "imported ACLs that no client can match: sasl needs --users, x509 needs TLS, and other schemes are not supported"
        );
    }
}
