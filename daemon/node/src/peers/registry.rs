//! The directory on disk, and as the rest of the node reads it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use kvd_data_dir::{Membership, encode_membership};
use kvd_election::{Members, PeerRegistry, Starts};
use quorumkv_protocol::NodeId;
use quorumkv_server::data_dir::{read_checked, write_checked};
use serde::Deserialize;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::charter::{Charter, Charters};
use super::directory::{Directory, Registration};
use super::mesh::Mesh;
use super::urls::UrlRecords;
use crate::config::PeersConfig;

/// How long a starting node that has heard a quorum waits for the other members, which may know more.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Mesh {
    /// Makes this node part of a cluster. From now on, the directory is kept in `file`.
    pub(crate) fn enter(self: &Arc<Self>, mut directory: Directory, peers: &PeersConfig, file: PathBuf) {
        if let Some(stored) = read(&file) {
            directory.merge(&stored);
        }
        let charter = Charter::of(peers, self.node.id, &directory);
        directory.record(self.node.id, charter);
        self.change(|participant| {
            participant.charter = Some(charter);
            (participant.own.application, participant.own.directory) = (None, Some(directory));
        });
        self.spawn(Arc::clone(self).publish());
        if self.listing.is_some() {
            // The node dials before the task that follows the changes has run.
            self.publish_urls(&mut BTreeMap::new());
            self.spawn(Arc::clone(self).log_verdict());
        }
        // The node's next run must not find a write under way, so this task is awaited and not cancelled.
        self.node.tasks.spawn(Arc::clone(self).store(file));
    }

    /// Tells the other nodes where this one is reached.
    pub(crate) fn register(&self, registration: Registration) {
        self.change(|participant| participant.registration = Some(registration));
    }

    /// Returns when a peer knows a higher start counter than this run has stored. The peer was down at the start, and
    /// the data directory is an older copy. `stored` is the counter in that directory before this run.
    pub(crate) async fn outdated(&self, stored: Option<u64>) {
        let mut changes = self.changes.subscribe();
        loop {
            // In this order, a counter that is stored meanwhile is not taken for a peer's.
            let known = self.known_starts(self.node.id);
            if self.shared.lock().counted.or(stored).zip(known).is_some_and(|(own, known)| known.count > own)
            {
                return;
            }
            changes.changed().await.expect("the mesh holds the sender");
        }
    }

    fn directory(&self) -> Directory {
        self.shared.lock().participant.own.directory.clone().expect("the node has entered a cluster")
    }

    fn known_starts(&self, node: NodeId) -> Option<Starts> {
        self.directory().starts.get(&node).copied()
    }

    /// Whether the directory holds what a quorum knows.
    fn has_heard_quorum(&self) -> bool {
        let (members, shared) = (self.directory().configuration, self.shared.lock());
        let is_heard =
            |voter| voter == self.node.id || shared.participant.peers().any(|peer| peer.node == voter);
        members.is_quorum(is_heard)
    }

    fn has_tried_all(&self) -> bool {
        self.addresses().iter().all(|address| self.shared.lock().contacts.contains_key(address))
    }

    /// Shows the registrations in the lists of members.
    async fn publish(self: Arc<Self>) {
        let (mut changes, topology) = (self.changes.subscribe(), &self.node.topology);
        loop {
            let Directory { registrations, .. } = self.directory();
            let all = || registrations.iter().map(|(&node, (_, registration))| (node, registration));
            let urls = |url: fn(&Registration) -> Option<&String>| {
                Some(all().filter_map(|(node, it)| Some((node, url(it)?.clone()))).collect())
            };
            topology.profiles.send_replace(all().map(|(node, it)| (node, it.profile.clone())).collect());
            topology.advertised.send_replace(all().map(|(node, it)| (node, it.address.clone())).collect());
            topology.client_urls.send_replace(urls(|it| it.profile.client_urls.first()));
            topology.console_urls.send_replace(urls(|it| it.console_url.as_ref()));
            changes.changed().await.expect("the mesh holds the sender");
        }
    }

    async fn store(self: Arc<Self>, file: PathBuf) {
        let (mut changes, mut recorded) = (self.changes.subscribe(), Vec::new());
        loop {
            let (is_last, directory) = (self.closing.is_cancelled(), self.directory());
            if self.shared.lock().stored.as_ref() != Some(&directory) {
                self.record_urls(&directory, &mut recorded).await;
                let (path, text) = (file.clone(), encode(&directory));
                match spawn_blocking(move || write_checked(&path, &text))
                    .await
                    .unwrap_or_else(|it| Err(it.into()))
                {
                    Ok(()) => self.shared.lock().stored = Some(directory),
                    // The next change repeats it, and the log reports a failing disk.
                    Err(error) => tracing::debug!("cannot write {}: {error}", file.display()),
                }
            }
            if is_last {
                return;
            }
            self.closing.run_until_cancelled(changes.changed()).await;
        }
    }
}

impl PeerRegistry for Mesh {
    fn configuration(&self) -> Vec<u8> {
        let Directory { cluster, configuration, .. } = self.directory();
        encode_membership(&Membership { cluster, configuration })
    }

    fn members(&self) -> Members {
        let registrations = self.directory().registrations.into_iter();
        registrations.filter_map(|(node, (_, it))| Some((node.get(), it.address.parse().ok()?))).collect()
    }

    fn starts(&self, id: u64) -> BoxFuture<'_, Option<Starts>> {
        Box::pin(async move {
            let began = Instant::now();
            while !(self.has_heard_quorum() && (self.has_tried_all() || began.elapsed() >= STRAGGLER_TIMEOUT))
            {
                sleep(POLL_INTERVAL).await;
            }
            self.known_starts(NodeId::new(id))
        })
    }

    fn store_starts(&self, starts: Starts) {
        let counted = self.shared.lock().counted;
        self.shared.lock().counted = counted.max(Some(starts.count));
        self.change(|participant| {
            if let Some(directory) = &mut participant.own.directory {
                directory.count(self.node.id, starts);
            }
        });
    }
}

fn encode(directory: &Directory) -> Vec<u8> {
    let mut stored = json!(directory);
    stored["charters"] = json!(directory.charters);
    stored["urls"] = json!(directory.urls);
    stored.to_string().into_bytes()
}

fn decode(text: &[u8]) -> serde_json::Result<Directory> {
    #[derive(Deserialize)]
    struct Rest {
        #[serde(default)]
        charters: Charters,
        #[serde(default)]
        urls: UrlRecords,
    }
    let Rest { charters, urls } = serde_json::from_slice(text)?;
    Ok(Directory { charters, urls, ..serde_json::from_slice(text)? })
}

/// The stored directory. The peers restore one that is missing or damaged.
fn read(file: &Path) -> Option<Directory> {
    match read_checked(file).and_then(|text| Ok(decode(&text)?)) {
        Ok(directory) => Some(directory).filter(|directory| directory.configuration.is_sound()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!("ignoring {}, which the other members restore: {error}", file.display());
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::tests::{CLUSTER, configuration};

    #[test]
    fn the_file_keeps_the_charters_and_may_lack_them() {
        let mut directory = Directory::new(CLUSTER, configuration(0, &[1]));
        assert_eq!(decode(&serde_json::to_vec(&directory).unwrap()).unwrap(), directory);
        directory.record(NodeId::new(1), Charter::new("token", None, &[]));
        crate::peers::urls::set(
            &mut directory.urls.updates,
            NodeId::new(1),
            &[vec!["https://a:1".to_owned()]],
        );
        assert_eq!(decode(&encode(&directory)).unwrap(), directory);
    }
}
