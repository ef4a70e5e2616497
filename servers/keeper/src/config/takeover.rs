//! The settings for starting on ZooKeeper's directories.

use std::path::{Path, PathBuf};

use super::ConfigError;
use super::properties::Properties;
use super::zoo_cfg::{self, Value};
use crate::import::{self, Checks, Source};
use crate::server;

/// What ZooKeeper's settings say about its data.
pub(super) struct Takeover {
    pub(super) data_dir: Option<PathBuf>,
    log_dir: Option<PathBuf>,
    checks: Checks,
}

impl Takeover {
    /// Removes the keys that concern only the import.
    pub(super) fn take(properties: &mut Properties) -> Result<Self, ConfigError> {
        let mut switch = |key: &str| {
            let texts = [properties.remove(&format!("zookeeper.{key}")), properties.remove(key)];
            texts.iter().flatten().next().map(|text| Value { key, text }.boolean()).transpose()
        };
        let checks = Checks {
            compares_digest: switch("digest.enabled")? != Some(false),
            requires_log: switch("keeperd.snapshotOnly")? != Some(true),
            has_other_voters: false,
        };
        let log_dir =
            properties.remove("dataLogDir").map(|text| zoo_cfg::path("dataLogDir", &text)).transpose()?;
        let data_dir = properties.get("dataDir").and_then(|text| zoo_cfg::path("dataDir", text).ok());
        Ok(Self { data_dir, log_dir, checks })
    }

    /// If the data directory is ZooKeeper's, points the server at its own folder in it, and returns the source.
    pub(super) fn apply(self, server: &mut server::Config, warnings: &mut Vec<String>) -> Option<Source> {
        if let Some(own) = server.rescue.as_deref().and_then(|old| import::own_directory(old, old)) {
            server.rescue = Some(own);
        }
        let data_dir = server.data_dir.clone();
        let is_other = |listed: &Path| listed.canonicalize().ok() != data_dir.canonicalize().ok();
        // With --data-dir in place of `dataDir`, the logs count only if that has snapshots for them.
        let has_logs =
            !self.data_dir.as_deref().is_some_and(is_other) || import::has_zookeeper_data(&data_dir);
        let log_dir = self.log_dir.filter(|_| has_logs).unwrap_or_else(|| data_dir.clone());
        let Some(own) = import::own_directory(&data_dir, &log_dir) else {
            let unused = self.data_dir.iter().chain([&data_dir]).find(|it| import::has_zookeeper_data(it))?;
            warnings.push(format!(
                "ZooKeeper's data in {} is not imported: that must be the data directory, and hold no data of keeperd",
                unused.display()
            ));
            return None;
        };
        server.data_dir = own;
        let voters = server.ensemble.iter().flat_map(|it| it.servers.0.values()).filter(|it| !it.is_observer);
        let checks = Checks { has_other_voters: voters.count() > 1, ..self.checks };
        server.rescue.is_none().then_some(Source { data_dir, log_dir, checks })
    }
}
