//! The znodes in which the servers of a log publish their state.

use std::collections::BTreeMap;

use quorumkv_zookeeper::{OperationError, Session};
use serde::{Deserialize, Serialize};

use crate::core::Hold;
use crate::core::turn::OpenTurn;
use crate::storage::{Installation, Instance};

/// What this version can execute: 1 is 0.3.0, and 2 applies the changes of turns in their own form.
pub const FEATURE_LEVEL: u32 = 2;

/// The lowest level beside which this version starts.
pub const OLDEST_LEVEL: u32 = 1;

/// Whether any of these servers is of 0.3.0. One that is offline may return.
#[must_use]
pub fn has_older_servers<'a>(mut servers: impl Iterator<Item = &'a (ServerInfo, bool)>) -> bool {
    servers.any(|(about, _)| about.feature_level == OLDEST_LEVEL)
}

/// The state that a server publishes.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct ServerInfo {
    /// Its advertised address.
    pub address: String,
    /// The next position to apply.
    pub position: u64,
    /// The position up to which its database is durable.
    pub durable: u64,
    /// Whether the server serves clients.
    pub serving: bool,
    /// Why it makes no progress.
    pub trouble: Option<String>,
    /// The difference between the databases at the last comparison.
    pub difference: Option<String>,
    /// Whether a majority has different contents, so that it rejects clients.
    pub outvoted: bool,
    /// Its sender id.
    pub sender: u64,
    /// The hold at which it has stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Hold>,
    /// Every server sets this, because 0.3.0 otherwise ignores its checksums.
    pub verifies_outcomes: bool,
    /// The position of a batch whose outcome on it differs from the recorded one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diverged: Option<u64>,
    /// Every server sets this, because 0.3.0 otherwise refuses turns.
    pub knows_turns: bool,
    /// The [`FEATURE_LEVEL`] of the server's version. Without it, 0.3.0 refuses writes with pragmas.
    pub feature_level: u32,
    /// The turn that it holds or waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub turn: Option<OpenTurn>,
    /// Its PostgreSQL instance, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<Instance>,
    /// Its version.
    pub version: String,
    /// The installation of its database.
    pub installation: Installation,
}

/// A line for each property in which the installations of these servers differ.
#[must_use]
pub fn differing_installations<'a>(
    servers: impl Iterator<Item = (&'a String, &'a Installation)>,
) -> Vec<String> {
    let mut values: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (server, installation) in servers {
        for (what, value) in installation {
            values.entry(what).or_default().entry(value).or_default().push(server);
        }
    }
    let line = |(what, values): (&str, BTreeMap<&str, Vec<&str>>)| {
        let each: Vec<String> =
            values.iter().map(|(value, servers)| format!("{value} on {}", servers.join(", "))).collect();
        format!("writes may have different results, since the servers differ in {what}: {}", each.join("; "))
    };
    values.into_iter().filter(|(_, values)| values.len() > 1).map(line).collect()
}

/// All registered servers, each with whether it is running.
///
/// # Errors
///
/// ZooKeeper does not respond.
pub async fn list(
    session: &Session,
    root: &str,
) -> Result<BTreeMap<String, (ServerInfo, bool)>, OperationError> {
    let up = session.children(&format!("{root}/up")).await?.unwrap_or_default();
    let mut servers = BTreeMap::new();
    for name in session.children(&format!("{root}/servers")).await?.unwrap_or_default() {
        if let Some((data, _)) = session.read(&format!("{root}/servers/{name}")).await? {
            let about = serde_json::from_slice(&data).unwrap_or_default();
            let runs = up.contains(&name);
            servers.insert(name, (about, runs));
        }
    }
    Ok(servers)
}
