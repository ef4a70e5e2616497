//! The list of servers, in ZooKeeper's own syntax: `server.1=host:2888:3888;2181`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use crate::wire::Reconfig;

/// The most servers of a list.
const MAX_SERVERS: usize = 9;

/// Where a server is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// Its name or IP address, in brackets if that is one of version 6.
    pub host: String,
    /// The port for other servers.
    pub port: u16,
    /// ZooKeeper's port for elections. It is kept for those who read the list, and not used.
    pub election_port: u16,
    /// The port for clients, if the list has it.
    pub client_port: Option<u16>,
}

impl Address {
    /// Where other servers reach it.
    #[must_use]
    pub fn of_peers(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// All servers by their numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Servers(pub BTreeMap<u8, Address>);

/// A list of servers that is none.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum NoServers {
    /// A part is not a server.
    #[error("{0:?} is not a server (write server.1=host:2888:3888;2181)")]
    Part(String),
    /// A number is not one of a server.
    #[error("servers have numbers from 1 to 254, and not {0}")]
    Number(String),
    /// A server cannot have this role.
    #[error("server {0} cannot be an observer: every server of keeperd votes")]
    Observer(u8),
    /// Two servers have one number.
    #[error("there are two servers with the number {0}")]
    Twice(u8),
    /// Two servers have one address.
    #[error("two servers have the address {0}")]
    Place(String),
    /// There are none, or too many.
    #[error("an ensemble has 1 to {MAX_SERVERS} servers, and this list has {0}")]
    Count(usize),
}

impl FromStr for Servers {
    type Err = NoServers;

    /// Parses servers with spaces, commas or lines between them. The version in `/zookeeper/config` is
    /// skipped.
    fn from_str(text: &str) -> Result<Self, NoServers> {
        let mut servers = BTreeMap::new();
        let parts = split(text).filter(|part| !part.starts_with("version="));
        for part in parts {
            let (number, address) = server(part)?;
            if servers.values().any(|known: &Address| known.of_peers() == address.of_peers()) {
                return Err(NoServers::Place(address.of_peers()));
            }
            if servers.insert(number, address).is_some() {
                return Err(NoServers::Twice(number));
            }
        }
        if !(1..=MAX_SERVERS).contains(&servers.len()) {
            return Err(NoServers::Count(servers.len()));
        }
        Ok(Self(servers))
    }
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || c == ',').filter(|part| !part.is_empty())
}

impl Servers {
    /// These servers after a reconfiguration.
    ///
    /// # Errors
    /// It names something that is no server, or leaves none, or too many.
    pub fn changed(&self, reconfig: &Reconfig) -> Result<Self, NoServers> {
        if let Some(members) = &reconfig.members {
            return members.parse();
        }
        let mut next = self.clone();
        for leaving in split(reconfig.leaving.as_deref().unwrap_or_default()) {
            let number: u8 = leaving.parse().map_err(|_| NoServers::Number(leaving.to_owned()))?;
            next.0.remove(&number);
        }
        for joining in split(reconfig.joining.as_deref().unwrap_or_default()) {
            let (number, address) = server(joining)?;
            next.0.insert(number, address);
        }
        // The result has to pass the same checks as any list.
        next.to_string().parse()
    }

    /// Where servers reach each other.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<u8, String> {
        self.0.iter().map(|(&server, address)| (server, address.of_peers())).collect()
    }
}

fn server(part: &str) -> Result<(u8, Address), NoServers> {
    let no_server = || NoServers::Part(part.to_owned());
    let (name, place) = part.split_once('=').ok_or_else(no_server)?;
    let number = name.strip_prefix("server.").ok_or_else(no_server)?;
    let number = number.parse().ok().filter(|number| (1..=254).contains(number));
    let number: u8 = number.ok_or_else(|| NoServers::Number(name.replace("server.", "")))?;
    let (peers, client) =
        place.split_once(';').map_or((place, None), |(peers, client)| (peers, Some(client)));
    // Of an address with a port, clients need only the port here.
    let client_port = client.map(|client| client.rsplit(':').next().unwrap_or(client).parse());
    let client_port = client_port.transpose().map_err(|_| no_server())?;
    let (peers, role) = match peers.rsplit_once(':') {
        Some((peers, role @ ("participant" | "observer"))) => (peers, role),
        _ => (peers, "participant"),
    };
    if role == "observer" {
        return Err(NoServers::Observer(number));
    }
    let (rest, election_port) = peers.rsplit_once(':').ok_or_else(no_server)?;
    let (host, port) = rest.rsplit_once(':').ok_or_else(no_server)?;
    let number_of = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(no_server);
    let (port, election_port) = (number_of(port)?, number_of(election_port)?);
    let is_name = !host.is_empty() && (!host.contains(':') || host.starts_with('['));
    if !is_name {
        return Err(no_server());
    }
    Ok((number, Address { host: host.to_owned(), port, election_port, client_port }))
}

/// As in `/zookeeper/config`.
impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, Address { host, port, election_port, client_port }) in &self.0 {
            write!(f, "server.{number}={host}:{port}:{election_port}:participant")?;
            if let Some(client_port) = client_port {
                write!(f, ";0.0.0.0:{client_port}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        text.parse::<Servers>().map(|servers| servers.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_lists_of_zookeepers_files_are_understood() {
        let one = "server.1=zoo1:2888:3888:participant;0.0.0.0:2181\n";
        for text in [
            "server.1=zoo1:2888:3888;2181",
            " server.1=zoo1:2888:3888:participant;2181\n",
            "server.1=zoo1:2888:3888;0.0.0.0:2181,",
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(one), "{text}");
        }
        let three = parsed("server.3=[::1]:1:2 server.1=a:2888:3888\nserver.254=10.0.0.1:2888:3888");
        let expected = "server.1=a:2888:3888:participant\nserver.3=[::1]:1:2:participant\n\
                        server.254=10.0.0.1:2888:3888:participant\n";
        assert_eq!(three.as_deref(), Ok(expected));
    }

    #[test]
    fn a_reconfiguration_adds_moves_and_removes_servers() {
        let servers: Servers = "server.1=a:1:2;3 server.2=b:1:2;3 server.3=c:1:2;3".parse().expect("a list");
        let changed = |joining: &str, leaving: &str, members: Option<&str>| {
            let (joining, leaving) = (Some(joining.to_owned()), Some(leaving.to_owned()));
            let reconfig =
                Reconfig { joining, leaving, members: members.map(ToOwned::to_owned), version: -1 };
            let changed = servers.changed(&reconfig).map_err(|error| error.to_string())?;
            Ok::<_, String>(
                changed.addresses().into_iter().map(|(n, at)| format!("{n}={at}")).collect::<Vec<_>>(),
            )
        };
        let all = ["1=a:1", "2=b:1", "3=c:1"].map(ToOwned::to_owned).to_vec();
        assert_eq!(changed("", "", None).as_ref(), Ok(&all));
        assert_eq!(
            changed("server.4=d:1:2;3", "1, 9", None).expect("it is one"),
            ["2=b:1", "3=c:1", "4=d:1"]
        );
        assert_eq!(changed("server.3=d:1:2;3", "", None).expect("it is one"), ["1=a:1", "2=b:1", "3=d:1"]);
        let text = format!("{servers}version=100000000");
        assert_eq!(
            changed("server.4=d:1:2;3", "1", Some(&text)).as_ref(),
            Ok(&all),
            "a new list counts alone"
        );
        for (joining, leaving) in [("d:1:2;3", ""), ("server.4=a:1:2;3", ""), ("", "server.1"), ("", "1,2,3")]
        {
            assert!(changed(joining, leaving, None).is_err(), "{joining} {leaving}");
        }
    }

    #[test]
    fn what_is_wrong_with_a_list_is_named() {
        for (text, problem) in [
            ("", "has 0"),
            ("a:2888", "not a server"),
            ("server.1=a:2888", "not a server"),
            ("server.1=a:2888:x", "not a server"),
            ("server.1=::1:2888:3888", "not a server"),
            ("server.0=a:2888:3888", "from 1 to 254"),
            ("server.255=a:2888:3888", "from 1 to 254"),
            ("server.1=a:2888:3888 server.1=b:2888:3888", "two servers with the number 1"),
            ("server.1=a:2888:3888 server.2=a:2888:3889", "the address a:2888"),
            ("server.1=a:2888:3888:observer", "observer"),
        ] {
            let error = parsed(text).expect_err(text);
            assert!(error.contains(problem), "{text}: {error}");
        }
        let ten: String = (1..=10).map(|n| format!("server.{n}=h{n}:1:2 ")).collect();
        assert!(parsed(&ten).expect_err("too many").contains("has 10"));
    }
}
