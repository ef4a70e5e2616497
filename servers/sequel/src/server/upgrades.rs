//! Finds out whether all servers of the log can execute what this one may order.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::servers::{FEATURE_LEVEL, ServerInfo};

/// How long a server that was found to be older counts as such without another look.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// The result of the last look at the servers. Offline ones count too.
#[derive(Debug, Default)]
pub(super) struct Upgrades {
    /// The name of this server, whose znode may still be that of its previous version.
    name: String,
    last: Mutex<Option<(Result<(), String>, Instant)>>,
}

impl Upgrades {
    pub(super) fn new(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    /// The last result, unless it has expired. The error is the name of an older server.
    pub(super) fn known(&self) -> Option<Result<(), String>> {
        let (result, at) = self.last.lock().clone()?;
        (result.is_ok() || at.elapsed() < RECHECK_AFTER).then_some(result)
    }

    /// Records and returns the result for these servers.
    pub(super) fn learn(
        &self,
        mut servers: impl Iterator<Item = (String, ServerInfo)>,
    ) -> Result<(), String> {
        let older = servers.find(|(name, about)| *name != self.name && about.feature_level < FEATURE_LEVEL);
        let result = older.map_or(Ok(()), |(name, _)| Err(name));
        *self.last.lock() = Some((result.clone(), Instant::now()));
        result
    }
}
