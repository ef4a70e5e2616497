//! Decides, without IO, which peer URLs a member has (docs/design/peers.md#peer-urls). The log holds one
//! address of each member. The directory holds lists of URLs, of which the first with that address counts.

use std::collections::BTreeMap;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use serde::{Deserialize, Serialize};

use super::directory::Directory;
use crate::url::Url;

/// What the directory holds beyond the URLs with which members have started. Each value has a version.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct UrlRecords {
    /// The URLs of the last `member update`. While its address is not committed, those before it follow.
    pub(crate) updates: Versioned<Vec<Vec<String>>>,
    /// Where a member that no leader has reached may be found.
    pub(crate) detours: Versioned<Vec<String>>,
}

type Versioned<T> = BTreeMap<NodeId, (u64, T)>;

impl UrlRecords {
    /// Takes the newer records of a member.
    pub(super) fn merge(&mut self, other: &Self, node: NodeId) {
        merge(&mut self.updates, &other.updates, node);
        merge(&mut self.detours, &other.detours, node);
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.updates.remove(&node);
        self.detours.remove(&node);
    }

    /// The lists of a member's last update.
    pub(super) fn updated(&self, node: NodeId) -> &[Vec<String>] {
        self.updates.get(&node).map(|(_, lists)| &lists[..]).unwrap_or_default()
    }
}

/// Makes this the newest value of a node. Idempotent.
pub(super) fn set<T: Clone + PartialEq>(records: &mut Versioned<Vec<T>>, node: NodeId, value: &[T]) {
    let (version, known) = records.get(&node).map_or((0, &[][..]), |(version, known)| (*version, known));
    if known != value {
        records.insert(node, (version.saturating_add(1), value.to_vec()));
    }
}

/// The URLs of a started member, if the directory has any with its address.
pub(super) fn listed(directory: &Directory, member: &Member) -> Option<Vec<Url>> {
    let registered = directory.registrations.get(&member.node).map(|(_, it)| &it.profile.peer_urls);
    let mut lists = directory.urls.updated(member.node).iter().chain(registered).map(|list| Url::all(list));
    lists.find(|urls| urls.iter().any(|url| url.is_at(&member.address)))
}

/// Where else a member may be: at the URLs with which it has started, until it is restarted after an update,
/// and at those that it offers. A member that is listed only with TLS has no plain detour.
pub(super) fn detours(directory: &Directory, node: NodeId, listed: &[Url]) -> Vec<Url> {
    let registered = directory.registrations.get(&node).map(|(_, it)| &it.profile.peer_urls);
    let offered = directory.urls.detours.get(&node).map(|(_, urls)| urls);
    let mut detours = Vec::new();
    for url in registered.into_iter().chain(offered).flat_map(|list| Url::all(list)) {
        let allows_plain = listed.iter().any(|it| !it.is_tls)
            && !listed.iter().any(|it| it.is_tls && it.address == url.address);
        if (url.is_tls || allows_plain) && !listed.contains(&url) && !detours.contains(&url) {
            detours.push(url);
        }
    }
    detours
}

fn merge<T: Clone + Ord>(ours: &mut Versioned<T>, theirs: &Versioned<T>, node: NodeId) {
    if let Some(newer) = theirs.get(&node).filter(|theirs| Some(*theirs) > ours.get(&node)) {
        ours.insert(node, newer.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::Registration;
    use crate::peers::tests::{CLUSTER, configuration};
    use crate::url::texts;

    const NODE: NodeId = NodeId::new(1);

    fn list(urls: &str) -> Vec<String> {
        urls.split_terminator(',').map(str::to_owned).collect()
    }

    fn started_at(urls: &str) -> Directory {
        let (mut directory, mut registration) =
            (Directory::new(CLUSTER, configuration(0, &[1])), Registration::default());
        registration.profile.peer_urls = list(urls);
        directory.register(NODE, &registration);
        directory
    }

    #[test]
    fn an_update_counts_when_its_address_is_in_the_log_and_outlasts_a_start() {
        let mut updated = started_at("http://a:1");
        set(&mut updated.urls.updates, NODE, &[list("https://b:1,https://c:1"), list("https://a:1")]);
        let mut directory = started_at("http://a:1,http://z:1");
        directory.merge(&updated);
        let at = |address: &str| {
            listed(&directory, &Member { node: NODE, address: address.to_owned() }).map(|urls| texts(&urls))
        };
        assert_eq!(at("a:1"), Some(list("https://a:1")));
        assert_eq!(at("b:1"), Some(list("https://b:1,https://c:1")));
        assert_eq!(at("d:1"), None);
    }

    #[test]
    fn no_detour_is_plain_where_the_list_asks_for_tls() {
        let mut directory = started_at("http://a:1");
        set(&mut directory.urls.detours, NODE, &list("http://b:1,https://c:1"));
        for (listed, expected) in [
            ("http://a:1", "http://b:1,https://c:1"),
            ("https://a:2", "https://c:1"),
            ("http://a:2,https://a:1", "http://b:1,https://c:1"),
        ] {
            assert_eq!(texts(&detours(&directory, NODE, &Url::all(&list(listed)))), list(expected));
        }
    }
}
