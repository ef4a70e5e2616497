//! Chooses the file in which a server keeps the last known addresses of ZooKeeper and PostgreSQL. sequeld has
//! no data directory, so the file is in the user's cache directory.

use std::env;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use quorumkv_net::{ADDRESSES_FILE, is_name, persist_in};

use crate::server::{Config, DatabaseLocation};

/// Persists the resolved addresses of the hosts in `config` across restarts. Writes nothing if all hosts are
/// IP addresses.
pub fn persist(config: &Config) {
    let database = match &config.database {
        DatabaseLocation::Postgres(address) => address.tcp_host(),
        DatabaseLocation::Sqlite(_) => None,
    };
    if !config.zookeeper.servers().iter().map(|server| server.host()).chain(database).any(is_name) {
        return;
    }
    let Some(directory) = cache_directory() else { return };
    match DirBuilder::new().recursive(true).mode(0o700).create(&directory) {
        // The servers of one user listen on different addresses.
        Ok(()) => persist_in(directory.join(format!("{ADDRESSES_FILE}-{}", config.listen))),
        Err(error) => tracing::info!(
            directory = %directory.display(), %error,
            "cannot create the cache directory; addresses of names are kept in memory only"
        ),
    }
}

/// The directory of systemd's `CacheDirectory=`, or that of the XDG convention.
fn cache_directory() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    variable("CACHE_DIRECTORY")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("sequeld")))
        .or_else(|| Some(variable("HOME")?.join(".cache/sequeld")))
}
