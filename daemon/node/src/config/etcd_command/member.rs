//! This member's name, directory and peer port, and the first members of its cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use kvd_election::HostPort;
use quorumkv_protocol::membership::MAX_MEMBERS;
use quorumkv_secure::Security;

use super::error::{CommandError, ensure, invalid};
use super::given::Given;
use super::peer_urls::secured;
use super::urls;
use crate::config::{Founding, PeerPort, PeersConfig, Socket};
use crate::url::{Url, texts};

const LISTEN: &str = "listen-peer-urls";
const ADVERTISE: &str = "initial-advertise-peer-urls";
const CLUSTER: &str = "initial-cluster";

/// Runbooks reset a member by removing `member/`, so kvd's data has to be in there.
pub(super) const OWN_DIR: &str = "member/kvd";

/// What the settings depend on besides the flags.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    pub(super) exists: fn(&Path) -> bool,
    pub(super) resolve: fn(&HostPort) -> Vec<IpAddr>,
    pub(super) recall: fn(&Path) -> Vec<Url>,
}

pub(super) struct Member {
    /// etcd's data directory.
    pub(super) dir: PathBuf,
    pub(super) has_data: bool,
    /// Its certificates are not set yet.
    pub(super) port: PeerPort,
    /// The URL with the member's address.
    pub(super) url: Url,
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
        let listen = urls::list(given, LISTEN, &[urls::localhost(false, 2380)])?;
        let bound = |url: &Url| Ok((urls::socket(LISTEN, url)?, url.is_tls));
        let sockets = listen.iter().map(bound).collect::<Result<Vec<_>, CommandError>>()?;
        let is_secured = has_data && listen.iter().all(|url| url.is_tls);
        let mut members = initial_cluster(given)?;
        members.values_mut().for_each(|urls| *urls = secured(std::mem::take(urls), is_secured));
        let flagged = secured(urls::list(given, ADVERTISE, &[])?, is_secured);
        let recorded = secured(if has_data { (machine.recall)(&dir) } else { Vec::new() }, is_secured);
        let named = [Some(&flagged), members.get(name), Some(&recorded)];
        let advertised = named.into_iter().flatten().find(|urls| !urls.is_empty()).cloned();
        let advertised = advertised.unwrap_or_else(|| vec![urls::default_for(&listen[0], &sockets[0].0)]);
        if members.is_empty() {
            members.insert(name.to_owned(), advertised.clone());
        }
        let is_new = given.text("initial-cluster-state") != Some("existing");
        let (first, may_found) = match own_entry(&members, name, &advertised, machine) {
            Ok(listed) => (listed, is_new),
            // The list is outdated, and the data names the members.
            Err(_) if has_data => (&advertised[..], is_new && has_etcd_data),
            Err(error) => return Err(error),
        };
        let force_new_cluster = given.is_on("force-new-cluster");
        let own = if recorded.is_empty() || force_new_cluster { first.to_vec() } else { recorded };
        let is_served = own.iter().any(|url| listen.iter().any(|it| it.is_tls == url.is_tls));
        ensure(has_data || is_served, LISTEN, format!("it lacks the scheme of {}", own[0]))?;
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
            peer_urls: texts(&own),
            client_urls: texts(client_urls),
            etcd_dir: Some(dir.clone()),
            etcd_wal_dir: given.path("wal-dir"),
            force_new_cluster,
        };
        let port = PeerPort {
            detours: detours(first, &sockets, client_urls),
            sockets,
            dialing: Security::default(),
            first_members: members.into_values().chain([own.clone()]).collect(),
            advertised: flagged,
        };
        Ok(Self { dir, has_data, port, url: own[0].clone(), peers })
    }
}

/// The advertised URLs and the bound ports. A port on all addresses is taken to be on the hosts of the client
/// URLs.
fn detours(advertised: &[Url], sockets: &[(Socket, bool)], client_urls: &[Url]) -> Vec<Url> {
    let mut detours = advertised.to_vec();
    for (address, is_tls) in sockets.iter().filter_map(|(socket, is_tls)| Some((socket.tcp()?, *is_tls))) {
        let with_host = |url: &Url| match url.address.host().parse() {
            Ok(ip) => SocketAddr::new(ip, address.port()).to_string(),
            Err(_) => format!("{}:{}", url.address.host(), address.port()),
        };
        let places = if address.ip().is_unspecified() {
            client_urls.iter().filter(|url| url.socket().is_none()).map(with_host).collect()
        } else {
            vec![address.to_string()]
        };
        detours.extend(places.iter().filter_map(|place| Some(Url::at(place.parse().ok()?, is_tls))));
    }
    detours
}

/// The URLs of each name, sorted.
fn initial_cluster(given: &Given) -> Result<BTreeMap<String, Vec<Url>>, CommandError> {
    let mut entries = given.list(CLUSTER);
    entries.sort();
    let mut members = BTreeMap::<_, Vec<Url>>::new();
    for entry in &entries {
        let (name, url) =
            entry.split_once('=').ok_or_else(|| invalid(CLUSTER, format!("{entry:?} is not NAME=URL")))?;
        let url = urls::parse(CLUSTER, url)?;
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
    let is_advertised = |url: &Url| {
        advertised.contains(url) || {
            let ips = (machine.resolve)(&url.address);
            let with_port = advertised
                .iter()
                .filter(|it| (it.is_tls, it.address.port()) == (url.is_tls, url.address.port()));
            with_port.flat_map(|other| (machine.resolve)(&other.address)).any(|ip| ips.contains(&ip))
        }
    };
    let problem = format!("it differs from {}, which --{CLUSTER} has for {name:?}", texts(listed).join(","));
    ensure(listed.len() == advertised.len() && listed.iter().all(is_advertised), ADVERTISE, problem)?;
    Ok(listed)
}
