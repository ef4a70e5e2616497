//! What the servers of a log say of themselves in ZooKeeper, and how their databases compare.

use std::collections::BTreeMap;

use quorumkv_zookeeper::{OperationError, Session};
use serde::{Deserialize, Serialize};

use crate::core::{Hold, Reply};
use crate::wire::{Body, Frame};

/// What a server says of itself.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct About {
    /// Where clients reach it.
    pub address: String,
    /// The position of the next request that its database lacks.
    pub position: u64,
    /// Up to where its database has everything on disk.
    pub durable: u64,
    /// Whether it serves clients.
    pub serving: bool,
    /// Why it does not get on.
    pub trouble: Option<String>,
    /// The hold at which it stands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Hold>,
    /// Its version.
    pub version: String,
}

/// What each table holds: the number of its rows, and a sum over them.
pub type Tables = BTreeMap<String, String>;

/// All servers that the log knows, each with whether it runs.
///
/// # Errors
/// ZooKeeper does not answer.
pub async fn list(session: &Session, root: &str) -> Result<BTreeMap<String, (About, bool)>, OperationError> {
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

/// Says what the tables of a database hold at a position.
pub(super) async fn publish_comparison(
    session: &Session,
    root: &str,
    position: u64,
    name: &str,
    reply: &Reply,
) -> Result<(), OperationError> {
    let mut tables = Tables::new();
    for bytes in &reply.frames {
        let mut frames = bytes::BytesMut::from(&bytes[..]);
        while let Ok(Some(frame)) = Frame::take(&mut frames) {
            let mut body = Body(frame.body());
            if frame.tag() == b'D'
                && body.i16().is_ok()
                && let Ok(Some(line)) = body.value()
            {
                // A name may have spaces, and what it holds has one.
                let line = String::from_utf8_lossy(line);
                let mut parts = line.rsplitn(3, ' ');
                if let (Some(sum), Some(rows), Some(table)) = (parts.next(), parts.next(), parts.next()) {
                    tables.insert(table.to_owned(), format!("{rows} {sum}"));
                }
            }
        }
    }
    let text = serde_json::to_vec(&tables).unwrap_or_default();
    session.write(&format!("{root}/compared/{position}/{name}"), &text).await
}
