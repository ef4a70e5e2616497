//! The server list: the leader's target membership, and the list that clients see.
//!
//! After a `reconfig`, both are the list in `/zookeeper/config`. Before one, each server has the list that it
//! was started with, and these differ during a rolling restart. So the leader's list adds servers at once,
//! but removes them only when all servers on it agree.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::Member;

use super::{Keeper, Settings};
use crate::core::ensemble::{Address, Roster, Servers, is_wildcard};
use crate::core::state::State;
use crate::core::tree::Node;
use crate::wire::path::CONFIG;

/// The znode version of `/zookeeper/config` after a reconfiguration, as in ZooKeeper. From then on, clients
/// cannot write it.
pub(crate) const CONFIG_VERSION: i32 = -1;

/// How long another server's reported list remains valid, in milliseconds.
const REPORT_LIFETIME_MS: u64 = 5_000;

/// The lists that other servers were started with, and when they reported them to the leader.
#[derive(Debug, Default)]
pub(super) struct Reports(BTreeMap<u8, (BTreeMap<u8, String>, u64)>);

/// The list in effect at the leader.
pub(super) struct List {
    pub(super) servers: Servers,
    pub(super) version: i64,
    /// Whether it comes from a reconfiguration.
    pub(super) is_stored: bool,
}

impl Reports {
    /// The list in effect.
    pub(super) fn current(&self, state: &State, settings: &Settings) -> Option<List> {
        if let Some(stored) = state.tree.get(CONFIG).and_then(stored) {
            let text = String::from_utf8_lossy(stored);
            let version = text.rsplit_once("version=").and_then(|(_, hex)| i64::from_str_radix(hex, 16).ok());
            let (servers, version) = (text.parse().ok()?, version.unwrap_or_default());
            return Some(List { servers, version, is_stored: true });
        }
        let mut servers = configured(settings)?;
        if let Some(own) = servers.0.get_mut(&settings.server).filter(|own| is_wildcard(&own.peer_address()))
        {
            // Other servers cannot connect to a wildcard, so it must not get into the log.
            let reported = self.0.values().filter_map(|(list, _)| list.get(&settings.server));
            let logged = state.members.member(settings.node).map(|member| &member.address);
            let mut known = reported.chain(logged).filter(|address| !is_wildcard(address));
            if let Some((host, port)) = known.find_map(|address| host_and_port(address)) {
                (own.host, own.port) = (host.to_owned(), port);
            }
        }
        Some(List { servers, version: 0, is_stored: false })
    }

    /// Whether members that the leader's list omits may be removed: all its voters report the same servers,
    /// and form a quorum. So a mistake in the lists of a minority removes no one.
    pub(super) fn confirm(&self, servers: &Servers, state: &State, own: u8, now_ms: u64) -> bool {
        let agrees = |slot: &u8| {
            mutant!(OneListRemovesServers => return true);
            self.0.get(slot).is_some_and(|(list, reported_ms)| {
                list.keys().eq(servers.0.keys()) && now_ms.saturating_sub(*reported_ms) <= REPORT_LIFETIME_MS
            })
        };
        let (roster, members) = (Roster::new(servers, false), &state.members);
        let confirms = |slot: u8| servers.0.contains_key(&slot) && (slot == own || agrees(&slot));
        let slot_of = |voter| members.member(voter).and_then(|voter| roster.slot_of(voter));
        servers.0.iter().all(|(&slot, server)| server.is_observer || confirms(slot))
            && members.is_quorum(|voter| slot_of(voter).is_some_and(confirms))
    }
}

impl Keeper {
    /// The text of `/zookeeper/config`; `None` for a server that has no list.
    #[must_use]
    pub fn configuration(&self) -> Option<Bytes> {
        shown(&self.state, &self.settings)
    }

    /// Records the list that another server was started with, if this server leads.
    pub fn report_list(&mut self, server: u8, list: BTreeMap<u8, String>) {
        if let Some(leader) = &mut self.leader {
            leader.reports.0.insert(server, (list, self.now.monotonic_ms));
        }
    }
}

/// The text of `/zookeeper/config`: the stored list, or else the members.
pub(super) fn shown(state: &State, settings: &Settings) -> Option<Bytes> {
    if let Some(stored) = state.tree.get(CONFIG).and_then(stored) {
        return Some(stored.clone());
    }
    Some(format!("{}version=0", members(&configured(settings)?, state, settings)).into())
}

/// The members in their actual roles. The list supplies what the log lacks, such as client ports.
pub(super) fn members(listed: &Servers, state: &State, settings: &Settings) -> Servers {
    let roster = Roster::new(listed, false);
    let entry = |member: &Member| {
        let is_own = member.node == settings.node;
        // The id of an unlisted server that started standalone is unknown. It is shown as server 0.
        let slot = if is_own { settings.server } else { roster.slot_of(member).unwrap_or(0) };
        let unlisted = || {
            let (host, port) = host_and_port(&member.address)?;
            Some(Address::participant(listed.id_of(slot), host, port))
        };
        let server = listed.0.get(&slot).cloned().or_else(unlisted)?;
        Some((slot, Address { is_observer: !state.members.is_voter(member.node), ..server }))
    };
    // A voter and its replacement share a slot, and the voter is shown.
    Servers(state.members.learners.iter().chain(&state.members.voters).filter_map(entry).collect())
}

/// The number of voters in the server's own list, unless a reconfiguration has replaced that.
pub(super) fn listed_voters(state: &State, settings: &Settings) -> usize {
    let listed = configured(settings).filter(|_| !has_stored_list(state));
    listed.map_or(0, |servers| servers.0.values().filter(|server| !server.is_observer).count())
}

/// Whether a reconfiguration has stored a list.
pub(super) fn has_stored_list(state: &State) -> bool {
    state.tree.get(CONFIG).and_then(stored).is_some()
}

/// The list that a reconfiguration has stored.
fn stored(node: &Node) -> Option<&Bytes> {
    node.data().filter(|_| node.stat().version == CONFIG_VERSION)
}

fn configured(settings: &Settings) -> Option<Servers> {
    String::from_utf8_lossy(settings.configuration.as_ref()?).parse().ok()
}

/// Splits the address of a member. A server without a list has port 0, which means no address.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok().filter(|port| *port != 0)?))
}
