//! The server list, in ZooKeeper's syntax: `server.1=host:2888:3888;2181`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use thiserror::Error;

use crate::wire::Reconfig;

/// The maximum number of voters of a list.
const MAX_VOTERS: usize = 9;

/// The maximum number of observers of a list.
const MAX_OBSERVERS: usize = 32;

/// The slot of the server with id 0. Slot 0 marks an identity that was created without a list.
const SLOT_OF_ZERO: u8 = 255;

/// An entry of the server list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// The id that the operator assigned.
    pub id: u64,
    /// The host name or IP address; an IPv6 address is in brackets.
    pub host: String,
    /// The peer port.
    pub port: u16,
    /// ZooKeeper's election port. Unused, but preserved for clients that read the list.
    pub election_port: u16,
    /// Whether it serves clients without a vote.
    pub is_observer: bool,
    /// The host for clients, unless that is `0.0.0.0` or omitted.
    pub client_host: Option<String>,
    /// The client port, if listed.
    pub client_port: Option<u16>,
}

impl Address {
    /// A voter of which only the peer address is known. The peer port stands in for the election port.
    #[must_use]
    pub fn participant(id: u64, host: &str, port: u16) -> Self {
        let host = host.to_owned();
        Self { id, host, port, election_port: port, is_observer: false, client_host: None, client_port: None }
    }

    /// The address at which peers reach it.
    #[must_use]
    pub fn peer_address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// Whether `host:port` stands for all interfaces. A server's own entry may, and then does not say where its
/// peers reach it.
#[must_use]
pub fn is_wildcard(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// All servers by their [slots](Self::slot_of).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Servers(pub BTreeMap<u8, Address>);

/// An invalid server list.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ServerListError {
    /// An entry is malformed.
    #[error("{0:?} is not a server (write server.1=host:2888:3888;2181)")]
    Part(String),
    /// A server id is malformed.
    #[error("{0:?} is not a server id (write 0, 1, 2 and so on)")]
    Number(String),
    /// Two ids map to the same slot.
    #[error("the ids {0} and {1} cannot be used together: change one of them, preferably to an id below 128")]
    Slot(u64, u64),
    /// There are too many observers.
    #[error("an ensemble has at most {MAX_OBSERVERS} observers, but this list has {0}")]
    Observers(usize),
    /// Two servers have the same id.
    #[error("there are two servers with the id {0}")]
    Twice(u64),
    /// Two servers have the same address.
    #[error("two servers have the address {0}")]
    Place(String),
    /// There are no voters, or too many.
    #[error("an ensemble has 1 to {MAX_VOTERS} voters, but this list has {0}")]
    Count(usize),
}

impl FromStr for Servers {
    type Err = ServerListError;

    /// Parses entries separated by whitespace or commas. The version line of `/zookeeper/config` is skipped.
    fn from_str(text: &str) -> Result<Self, ServerListError> {
        let mut servers = Self(BTreeMap::new());
        for part in split(text).filter(|part| !part.starts_with("version=")) {
            let address = server(part)?;
            if servers.0.values().any(|known| known.peer_address() == address.peer_address()) {
                return Err(ServerListError::Place(address.peer_address()));
            }
            if let Some(before) = servers.insert(address)? {
                return Err(ServerListError::Twice(before.id));
            }
        }
        let observers = servers.observers().len();
        let voters = servers.0.len() - observers;
        if !(1..=MAX_VOTERS).contains(&voters) {
            return Err(ServerListError::Count(voters));
        }
        if observers > MAX_OBSERVERS {
            return Err(ServerListError::Observers(observers));
        }
        Ok(servers)
    }
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || c == ',').filter(|part| !part.is_empty())
}

impl Servers {
    /// The byte that represents a server id in node ids and peer messages. It depends on the id alone, so it
    /// is stable across changes of the list, and equals the id from 1 to 254. Larger ids share the slots from
    /// 128 on, which few lists use.
    #[must_use]
    pub fn slot_of(id: u64) -> u8 {
        match u8::try_from(id) {
            Ok(0) => SLOT_OF_ZERO,
            Ok(slot) if slot != SLOT_OF_ZERO => slot,
            _ => 128 + (id % 127) as u8,
        }
    }

    /// The id of the server in a slot. If the list lacks it, the lowest id that has this slot.
    #[must_use]
    pub fn id_of(&self, slot: u8) -> u64 {
        self.0.get(&slot).map_or_else(|| Self::short_id(slot).into(), |server| server.id)
    }

    /// The lowest id that has this slot. Session ids begin with it.
    #[must_use]
    pub const fn short_id(slot: u8) -> u8 {
        if slot == SLOT_OF_ZERO { 0 } else { slot }
    }

    /// The server with this id.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Address> {
        self.0.get(&Self::slot_of(id)).filter(|server| server.id == id)
    }

    /// The slots of the observers.
    #[must_use]
    pub fn observers(&self) -> BTreeSet<u8> {
        self.0.iter().filter(|(_, server)| server.is_observer).map(|(&slot, _)| slot).collect()
    }

    /// Adds a server, and returns the one with the same id that it replaces.
    fn insert(&mut self, server: Address) -> Result<Option<Address>, ServerListError> {
        let slot = Self::slot_of(server.id);
        match self.0.get(&slot) {
            Some(other) if other.id != server.id => Err(ServerListError::Slot(other.id, server.id)),
            _ => Ok(self.0.insert(slot, server)),
        }
    }

    /// The list after a reconfiguration.
    ///
    /// # Errors
    /// The request has a malformed entry, or leaves no voters or too many.
    pub fn changed(&self, reconfig: &Reconfig) -> Result<Self, ServerListError> {
        if let Some(members) = &reconfig.members {
            return members.parse();
        }
        let mut next = self.clone();
        for leaving in split(reconfig.leaving.as_deref().unwrap_or_default()) {
            let id = id(leaving)?;
            next.0.retain(|_, server| server.id != id);
        }
        for joining in split(reconfig.joining.as_deref().unwrap_or_default()) {
            next.insert(server(joining)?)?;
        }
        // The result has to pass the same checks as any list.
        next.to_string().parse()
    }

    /// The peer address of each slot.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<u8, String> {
        self.0.iter().map(|(&server, address)| (server, address.peer_address())).collect()
    }
}

/// Parses an id, which is a signed 64-bit integer in ZooKeeper.
fn id(text: &str) -> Result<u64, ServerListError> {
    let id = text.parse::<i64>().ok().and_then(|id| u64::try_from(id).ok());
    id.ok_or_else(|| ServerListError::Number(text.to_owned()))
}

fn server(part: &str) -> Result<Address, ServerListError> {
    let no_server = || ServerListError::Part(part.to_owned());
    let (name, place) = part.split_once('=').ok_or_else(no_server)?;
    let id = id(name.strip_prefix("server.").ok_or_else(no_server)?)?;
    let (peers, client) =
        place.split_once(';').map_or((place, None), |(peers, client)| (peers, Some(client)));
    let client = client
        .filter(|client| !client.is_empty())
        .map(|client| client.rsplit_once(':').unwrap_or(("", client)));
    let client_port = client.map(|(_, port)| port.parse()).transpose().map_err(|_| no_server())?;
    let client_host = client.map(|(host, _)| host).filter(|host| !["", "0.0.0.0"].contains(host));
    let (peers, is_observer) = match peers.rsplit_once(':') {
        Some((peers, role)) if role.eq_ignore_ascii_case("observer") => (peers, true),
        Some((peers, role)) if role.eq_ignore_ascii_case("participant") => (peers, false),
        _ => (peers, false),
    };
    let (rest, election_port) = peers.rsplit_once(':').ok_or_else(no_server)?;
    let (host, port) = rest.rsplit_once(':').ok_or_else(no_server)?;
    let number_of = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(no_server);
    let (port, election_port) = (number_of(port)?, number_of(election_port)?);
    let is_name = !host.is_empty() && (!host.contains(':') || host.starts_with('['));
    if !is_name {
        return Err(no_server());
    }
    let (host, client_host) = (host.to_owned(), client_host.map(ToOwned::to_owned));
    Ok(Address { id, host, port, election_port, is_observer, client_host, client_port })
}

/// As in `/zookeeper/config`.
impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut servers: Vec<&Address> = self.0.values().collect();
        servers.sort_unstable_by_key(|server| server.id);
        for Address { id, host, port, election_port, is_observer, client_host, client_port } in servers {
            let role = if *is_observer { "observer" } else { "participant" };
            write!(f, "server.{id}={host}:{port}:{election_port}:{role}")?;
            if let Some(client_port) = client_port {
                write!(f, ";{}:{client_port}", client_host.as_deref().unwrap_or("0.0.0.0"))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
