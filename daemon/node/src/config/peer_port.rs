//! The peer port of a node in etcd's place.

use std::collections::BTreeMap;

use quorumkv_links::destination::Destination;
use quorumkv_secure::Security;

use super::Socket;
use crate::url::{Url, texts};

/// Where a member listens for the others, and what its flags say of the way to them.
#[derive(Clone, Debug)]
pub(crate) struct PeerPort {
    /// The sockets, and whether each has TLS. Never empty.
    pub(crate) sockets: Vec<(Socket, bool)>,
    /// The certificates with which it dials `https`, also while it listens only on `http`.
    pub(crate) dialing: Security,
    /// The URLs of each member that the flags or etcd's data name. Of two with one address, the later counts.
    pub(crate) first_members: Vec<Vec<Url>>,
    /// `--initial-advertise-peer-urls`.
    pub(crate) advertised: Vec<Url>,
    /// Where its flags suggest that it can be reached.
    pub(crate) detours: Vec<Url>,
}

impl PeerPort {
    pub(crate) fn has_plain(&self) -> bool {
        self.sockets.iter().any(|(_, is_tls)| !is_tls)
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.sockets.iter().any(|(_, is_tls)| *is_tls)
    }

    /// What the addresses of the first members stand for.
    pub(crate) fn destinations(&self) -> BTreeMap<String, Destination> {
        let mut all = BTreeMap::new();
        for urls in &self.first_members {
            let found =
                Destination { listed: urls.iter().map(Url::target).collect(), ..Destination::default() };
            all.extend(urls.iter().map(|url| (url.address.to_string(), found.clone())));
        }
        all
    }

    /// A warning if the flags disagree with the URLs that the list of members has for this one.
    pub(crate) fn mismatch(&self, listed: &[Url]) -> Option<String> {
        let is_served = |url: &Url| self.sockets.iter().any(|(_, is_tls)| *is_tls == url.is_tls);
        let is_advertised =
            self.advertised.len() == listed.len() && listed.iter().all(|url| self.advertised.contains(url));
        let problem = if !listed.iter().any(is_served) {
            "--listen-peer-urls has another scheme: restart this member with that one".to_owned()
        } else if !self.advertised.is_empty() && !is_advertised {
            let ignored = texts(&self.advertised).join(",");
            format!(
                "--initial-advertise-peer-urls {ignored} counts only at the first start: correct the flag"
            )
        } else {
            return None;
        };
        Some(format!(
            "the list of members has this one at {}, and {problem}, or change the list with `etcdctl member update`",
            texts(listed).join(",")
        ))
    }
}
