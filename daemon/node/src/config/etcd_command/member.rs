//! This member's name, directory and peer port, and the first members of its cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use kvd_election::HostPort;
use quorumkv_protocol::membership::MAX_MEMBERS;

use super::error::{CommandError, ensure, invalid};
use super::given::Given;
use super::urls::{Url, texts};
use crate::config::{Founding, PeersConfig};

const LISTEN: &str = "listen-peer-urls";
const ADVERTISE: &str = "initial-advertise-peer-urls";
const CLUSTER: &str = "initial-cluster";

/// Runbooks reset a member by removing `member/`, so kvd's data has to be in there.
pub(super) const OWN_DIR: &str = "member/kvd";

const ONE_SCHEME: &str = "all peer URLs of a cluster must be http, or all https";

/// What the settings depend on besides the flags.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    pub(super) exists: fn(&Path) -> bool,
    pub(super) resolve: fn(&HostPort) -> Vec<IpAddr>,
    pub(super) recall: fn(&Path, Option<&Path>) -> Option<Vec<String>>,
}

pub(super) struct Member {
    /// etcd's data directory.
    pub(super) dir: PathBuf,
    pub(super) has_data: bool,
    pub(super) listen: Vec<SocketAddr>,
    /// Where the other members connect.
    pub(super) url: Url,
    /// Whether that only follows from the listen URL.
    pub(super) is_url_guessed: bool,
    pub(super) peers: PeersConfig,
}

impl Member {
    pub(super) fn new(given: &Given, machine: Machine, client_urls: &[Url]) -> Result<Self, CommandError> {
        let name = given.text("name").unwrap_or("default");
        let dir = given.path("data-dir").unwrap_or_else(|| format!("{name}.etcd").into());
        let has = |part: &str| (machine.exists)(&dir.join(part));
        // kvd leaves a directory with a note in the place of the database.
        let has_etcd_data = (has("member/wal") || has("member/snap")) && !has("member/snap/db/README");
        let has_data = has_etcd_data || has(OWN_DIR);
        let listen = Url::list(given, LISTEN, &[Url::localhost(false, 2380)])?;
        let sockets = listen.iter().map(|url| url.socket(LISTEN)).collect::<Result<Vec<_>, _>>()?;
        let mut members = initial_cluster(given)?;
        let mut advertised = Url::list(given, ADVERTISE, members.get(name).map_or(&[], Vec::as_slice))?;
        if has_data && advertised.is_empty() {
            let earlier = (machine.recall)(&dir, given.path("wal-dir").as_deref()).unwrap_or_default();
            advertised = earlier.iter().map(|url| Url::parse(ADVERTISE, url)).collect::<Result<_, _>>()?;
        }
        let is_url_guessed = advertised.is_empty();
        if is_url_guessed {
            let local =
                sockets[0].ip().is_unspecified().then(|| Url::localhost(listen[0].is_tls, sockets[0].port()));
            advertised.push(local.unwrap_or_else(|| listen[0].clone()));
        }
        // The first flags may be from before the cluster had TLS.
        for url in advertised.iter_mut().chain(members.values_mut().flatten()).filter(|_| has_data) {
            url.is_tls = listen[0].is_tls;
        }
        ensure(
            listen.iter().chain(&advertised).all(|url| url.is_tls == listen[0].is_tls),
            LISTEN,
            ONE_SCHEME,
        )?;
        if members.is_empty() {
            members.insert(name.to_owned(), advertised.clone());
        }
        let is_new = given.text("initial-cluster-state") != Some("existing");
        let (own, may_found) = match own_entry(&members, name, &advertised, machine) {
            Ok(listed) => (listed, is_new),
            // The list is outdated, and the data names the members.
            Err(_) if has_data => (&advertised[..], is_new && has_etcd_data),
            Err(error) => return Err(error),
        };
        // The default list has only this member, which must not found a cluster beside the discovered one.
        let is_discovered = ["discovery", "discovery-srv", "discovery-endpoints"]
            .iter()
            .any(|flag| given.text(flag).is_some());
        let may_found = may_found && (has_etcd_data || !is_discovered);
        let can_start = is_new || has_data || members.len() > 1;
        ensure(can_start, CLUSTER, "it must list the other members to join an existing cluster")?;
        let peers = PeersConfig {
            addresses: members.values().map(|urls| urls[0].address.clone()).collect(),
            founding: if may_found { Founding::Majority } else { Founding::Never },
            token: given.text("initial-cluster-token").unwrap_or("etcd-cluster").to_owned(),
            name: Some(name.to_owned()),
            peer_urls: texts(own),
            client_urls: texts(client_urls),
            etcd_dir: Some(dir.clone()),
            etcd_wal_dir: given.path("wal-dir"),
            force_new_cluster: given.is_on("force-new-cluster"),
        };
        Ok(Self { dir, has_data, listen: sockets, url: own[0].clone(), is_url_guessed, peers })
    }
}

/// The URLs of each name, sorted.
fn initial_cluster(given: &Given) -> Result<BTreeMap<String, Vec<Url>>, CommandError> {
    let mut entries = given.list(CLUSTER);
    entries.sort();
    let mut members = BTreeMap::<_, Vec<Url>>::new();
    for entry in &entries {
        let (name, url) =
            entry.split_once('=').ok_or_else(|| invalid(CLUSTER, format!("{entry:?} is not NAME=URL")))?;
        let url = Url::parse(CLUSTER, url)?;
        let is_unique = members.values().flatten().all(|other| other.address != url.address);
        ensure(is_unique, CLUSTER, format!("it lists {url} twice"))?;
        members.entry(name.to_owned()).or_default().push(url);
        ensure(members.len() <= MAX_MEMBERS, CLUSTER, format!("it lists more than {MAX_MEMBERS} members"))?;
    }
    Ok(members)
}

/// This member's URLs as the list spells them, which is how the others know it.
fn own_entry<'a>(
    members: &'a BTreeMap<String, Vec<Url>>,
    name: &str,
    advertised: &[Url],
    machine: Machine,
) -> Result<&'a [Url], CommandError> {
    let listed = members
        .get(name)
        .ok_or_else(|| invalid(CLUSTER, format!("it lacks this member's --name {name:?}")))?;
    ensure(members.values().flatten().all(|url| url.is_tls == advertised[0].is_tls), CLUSTER, ONE_SCHEME)?;
    let is_advertised = |url: &Url| {
        advertised.contains(url) || {
            let ips = (machine.resolve)(&url.address);
            let with_port = advertised.iter().filter(|other| other.address.port() == url.address.port());
            with_port.flat_map(|other| (machine.resolve)(&other.address)).any(|ip| ips.contains(&ip))
        }
    };
    let problem = format!("it differs from {}, which --{CLUSTER} has for {name:?}", texts(listed).join(","));
    ensure(listed.len() == advertised.len() && listed.iter().all(is_advertised), ADVERTISE, problem)?;
    Ok(listed)
}
