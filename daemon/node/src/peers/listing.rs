//! The members' peer URLs under etcd's command line: for the dialer, for the list of members, and for the
//! next start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_links::destination::Destination;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::hello::CHARTERS;
use quorumkv_protocol::membership::Member;
use quorumkv_secure::Mode;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::directory::Directory;
use super::mesh::Mesh;
use super::urls;
use crate::config::PeerPort;
use crate::config::etcd_command::peer_urls;
use crate::shared::UrlUpdate;
use crate::shared::unstarted::{PeerUrls, is_unstarted};
use crate::url::{Url, texts};

/// How long a member hears no leader before it offers its detours.
const UNREACHED: Duration = Duration::from_secs(2);

/// How long an update waits for the connected members to have it. Gossip reaches the others later.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(2);

const SPREAD_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What a node needs besides the directory.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) port: PeerPort,
    /// etcd's data directory.
    pub(super) dir: PathBuf,
}

impl Mesh {
    /// Starts to take updates, and to watch whether the other members reach this one.
    pub(super) fn keep_listing(self: &Arc<Self>) {
        let Some(listing) = &self.listing else { return };
        // When it is full, further updates wait.
        let (sender, mut updates) = mpsc::channel::<UrlUpdate>(1);
        self.node.topology.url_updates.get_or_init(|| sender);
        let mesh = Arc::clone(self);
        self.spawn(async move {
            while let Some(UrlUpdate { node, lists, done }) = updates.recv().await {
                mesh.spread(node, &lists).await;
                // The client may have given up.
                let _ = done.send(());
            }
        });
        self.spawn(Arc::clone(self).offer_detours(texts(&listing.port.detours)));
    }

    /// Tells the dialer and the list of members what each address stands for. A member that has only just
    /// claimed its id has registered nothing, so the URLs with which members were added stay in `added`.
    pub(super) fn publish_urls(&self, added: &mut BTreeMap<NodeId, Vec<Url>>) {
        let Some(listing) = &self.listing else { return };
        let own = self.shared.lock().participant.own.clone();
        let Some(directory) = &own.directory else { return };
        let latest = own.replica.iter().flat_map(|it| it.configuration.members());
        let members: Vec<&Member> = directory.configuration.members().chain(latest).collect();
        added.retain(|node, _| members.iter().any(|member| member.node == *node));
        let (mut expected, mut configured, mut lists) =
            (listing.port.destinations(), Vec::new(), BTreeMap::new());
        for member in members {
            let node = member.node;
            if let Some(urls) = PeerUrls::parse(&member.address) {
                added.insert(node, Url::all(&urls.urls()));
            }
            let coming = directory.urls.updated(node).iter().map(|list| Url::all(list));
            // The links dial an address as soon as the log has it.
            for urls in added.get(&node).cloned().into_iter().chain(coming.rev()) {
                expected
                    .extend(urls.iter().map(|url| (url.address.to_string(), destination(node, &urls, &[]))));
            }
            let Some(listed) = self.urls_of(directory, member, added.get(&node)) else { continue };
            let found = destination(node, &listed, &urls::detours(directory, node, &listed));
            let registered = directory.registrations.get(&node).map(|(_, it)| it.address.clone());
            expected.extend(registered.map(|address| (address, found.clone())));
            configured.push((member.address.clone(), found));
            lists.insert(node, listed);
        }
        expected.extend(configured);
        self.node.dialer.set_destinations(expected);
        self.node.topology.peer_urls.send_replace(lists);
    }

    /// The address of a first member that has not started: its URLs.
    pub(crate) fn unstarted_address(&self, address: &str) -> String {
        let mut first = self.listing.iter().flat_map(|listing| &listing.port.first_members);
        let urls = first.find(|urls| urls.iter().any(|url| url.is_at(address))).map(|urls| texts(urls));
        match urls {
            // Its other URLs follow when it starts, if they are too long for the log.
            Some(urls) => {
                PeerUrls::parse(&urls.join(",")).map_or_else(|| urls[0].clone(), |all| all.to_string())
            }
            None => format!("http://{address}"),
        }
    }

    /// Records this member's URLs for its next start, unless they are the `recorded` ones.
    pub(super) async fn record_urls(&self, directory: &Directory, recorded: &mut Vec<Url>) {
        let Some((listing, own)) = self.listing.as_ref().zip(directory.configuration.member(self.node.id))
        else {
            return;
        };
        let Some(mut listed) = self.urls_of(directory, own, None) else { return };
        listed.sort_by_key(|url| !url.is_at(&own.address));
        if listed == *recorded {
            return;
        }
        if let Some(warning) = listing.port.mismatch(&listed) {
            tracing::warn!("{warning}");
        }
        recorded.clone_from(&listed);
        let dir = listing.dir.clone();
        // It fails only if the runtime ends.
        let _ = spawn_blocking(move || peer_urls::record(&dir, &listed)).await;
    }

    /// The URLs of a member; `None` if it is unstarted.
    fn urls_of(&self, directory: &Directory, member: &Member, added: Option<&Vec<Url>>) -> Option<Vec<Url>> {
        if is_unstarted(&member.address) {
            return None;
        }
        urls::listed(directory, member).or_else(|| {
            let first = self.listing.iter().flat_map(|listing| listing.port.first_members.iter().rev());
            let mut known = added.into_iter().chain(first);
            known.find(|urls| urls.iter().any(|url| url.is_at(&member.address))).cloned().or_else(|| {
                Some(vec![Url::at(member.address.parse().ok()?, self.node.security.tls() == Mode::Require)])
            })
        })
    }

    /// Puts an update into the directory, and waits until this node has stored it and its peers have it.
    async fn spread(&self, node: NodeId, lists: &[Vec<String>]) {
        let (began, has_it) = (Instant::now(), |directory: &Directory| directory.urls.updated(node) == lists);
        loop {
            // Repeated, because a peer may bring an earlier update with a higher version.
            self.change(|participant| {
                if let Some(directory) = &mut participant.own.directory {
                    urls::set(&mut directory.urls.updates, node, lists);
                }
            });
            sleep(SPREAD_POLL_INTERVAL).await;
            let shared = self.shared.lock();
            // The last release drops these records, and a node outside the cluster may never list the member.
            let current = shared
                .participant
                .peers()
                .filter(|peer| !self.node.topology.speaks_below(peer.node, CHARTERS));
            let mut directories = current.filter_map(|peer| peer.directory.as_ref());
            let is_spread = shared.stored.as_ref().is_some_and(has_it)
                && directories
                    .all(|directory| has_it(directory) || directory.configuration.member(node).is_none());
            if is_spread || began.elapsed() >= SPREAD_TIMEOUT {
                return;
            }
        }
    }

    /// A member of etcd works although its listed URLs are wrong, since the connections that it opens carry
    /// all messages. Installers rely on that to send `member update` to the member that has moved.
    async fn offer_detours(self: Arc<Self>, detours: Vec<String>) {
        let is_unreached = || self.node.topology.cluster().is_some() && !self.node.topology.has_leader();
        let mut reached = Instant::now();
        while reached.elapsed() < UNREACHED {
            sleep(UNREACHED / 8).await;
            if !is_unreached() {
                reached = Instant::now();
            }
        }
        self.change(|participant| participant.detours = detours);
    }
}

fn destination(node: NodeId, listed: &[Url], detours: &[Url]) -> Destination {
    let targets = |urls: &[Url]| urls.iter().map(Url::target).collect();
    Destination { node: Some(node), listed: targets(listed), detours: targets(detours) }
}
