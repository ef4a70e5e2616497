//! A network of namespaces: each node has one of its own, and all are joined by a bridge in another, where
//! packets can be dropped by sender and receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::thread;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use quorumkv_tests::zookeeper::Lock;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::command::{feed, ip};
use super::owner::Owner;

/// An unrouted range, reserved for benchmarking (RFC 2544).
const NETWORK: [u8; 2] = [198, 18];

/// The host's number in its network.
const HOST: u8 = 254;

/// The packet loss of a lossy link, in percent.
const LOST_PERCENT: u32 = 30;

/// A location in the network, such as that of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Place(u8);

/// A fault of the packets from one location to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Harm {
    /// All packets are dropped.
    Cut,
    /// Some packets are dropped.
    Lossy,
}

/// A directed link from one location to another.
pub type Way = (Place, Place);

/// Namespaces joined by a bridge.
#[derive(Debug)]
pub struct Network {
    subnet: u8,
    hub: String,
    /// The number of faults on each link.
    harmed: Mutex<BTreeMap<(Harm, Way), u32>>,
    _lock: Lock,
}

impl Network {
    /// Creates the bridge, and a link to it from this namespace.
    pub fn new(owner: &Owner) -> Result<Self> {
        let (subnet, lock) = free_subnet()?;
        let hub = owner.named("hub");
        ip(&format!("netns add {hub}"))?;
        ip(&format!("-n {hub} link add hub type bridge"))?;
        ip(&format!("-n {hub} link set hub up"))?;
        let rules = format!(
            "table bridge chaos {{
               set cut {{ type ipv4_addr . ipv4_addr; }}
               set lossy {{ type ipv4_addr . ipv4_addr; }}
               chain forward {{
                 type filter hook forward priority 0; policy accept;
                 ip saddr . ip daddr @cut drop
                 ip saddr . ip daddr @lossy numgen random mod 100 < {LOST_PERCENT} drop
               }}
             }}"
        );
        within(&hub, || feed("nft", &["-f", "-"], &rules))??;
        let network = Self { subnet, hub, harmed: Mutex::default(), _lock: lock };
        // Named after the subnet, which is unique, because interface names must be short. It is removed with
        // the hub.
        let here = format!("kvchaos{subnet}");
        ip(&format!("link add {here} type veth peer name host netns {}", network.hub))?;
        ip(&format!("-n {} link set host master hub up", network.hub))?;
        ip(&format!("addr add {}/24 dev {here}", network.address(Place(HOST))))?;
        ip(&format!("link set {here} up"))?;
        Ok(network)
    }

    /// Attaches an existing namespace. `number` must be new, and below 250.
    pub fn join(&self, namespace: &str, number: u8) -> Result<Place> {
        let place = Place(number);
        let hub = &self.hub;
        ip(&format!("-n {hub} link add p{number} type veth peer name eth0 netns {namespace}"))?;
        ip(&format!("-n {hub} link set p{number} master hub up"))?;
        ip(&format!("-n {namespace} link set lo up"))?;
        ip(&format!("-n {namespace} addr add {}/24 dev eth0", self.address(place)))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        Ok(place)
    }

    /// The address of a place.
    #[must_use]
    pub fn address(&self, place: Place) -> Ipv4Addr {
        Ipv4Addr::new(NETWORK[0], NETWORK[1], self.subnet, place.0)
    }

    /// Applies a fault to these links, in addition to existing ones.
    ///
    /// # Errors
    /// `nft` fails.
    pub fn harm(&self, harm: Harm, ways: &[Way]) -> Result<()> {
        let mut harmed = self.harmed.lock();
        for &way in ways {
            *harmed.entry((harm, way)).or_default() += 1;
        }
        self.apply(&harmed)
    }

    /// Reverts a call of [`Network::harm`] with the same arguments.
    ///
    /// # Errors
    /// `nft` fails.
    pub fn heal(&self, harm: Harm, ways: &[Way]) -> Result<()> {
        let mut harmed = self.harmed.lock();
        for &way in ways {
            if let Some(count) = harmed.get_mut(&(harm, way)) {
                *count -= 1;
            }
        }
        harmed.retain(|_, count| *count > 0);
        self.apply(&harmed)
    }

    /// Whether all links are healthy.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.harmed.lock().is_empty()
    }

    /// Replaces the sets of links atomically.
    fn apply(&self, harmed: &BTreeMap<(Harm, Way), u32>) -> Result<()> {
        let mut commands = String::new();
        for (harm, set) in [(Harm::Cut, "cut"), (Harm::Lossy, "lossy")] {
            commands.push_str(&format!("flush set bridge chaos {set}\n"));
            let ways: BTreeSet<Way> =
                harmed.keys().filter(|(found, _)| *found == harm).map(|(_, way)| *way).collect();
            let elements: Vec<String> = ways
                .into_iter()
                .map(|(from, to)| format!("{} . {}", self.address(from), self.address(to)))
                .collect();
            if !elements.is_empty() {
                commands.push_str(&format!("add element bridge chaos {set} {{ {} }}\n", elements.join(", ")));
            }
        }
        within(&self.hub, || feed("nft", &["-f", "-"], &commands))?.map(drop)
    }
}

/// A subnet that no other run has.
fn free_subnet() -> Result<(u8, Lock)> {
    for subnet in 0..=u8::MAX {
        if let Some(lock) = Lock::try_acquire(&format!("chaos-subnet-{subnet}"))? {
            return Ok((subnet, lock));
        }
    }
    None.context("all subnets are in use")
}

/// Runs a closure on a thread in a network namespace: sockets that it opens and processes that it starts
/// belong there.
///
/// # Errors
/// There is no such namespace, or this is not root.
pub fn within<T: Send>(namespace: &str, work: impl FnOnce() -> T + Send) -> Result<T> {
    let path = format!("/run/netns/{namespace}");
    let namespace = File::open(&path).with_context(|| format!("open {path}"))?;
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .with_context(|| format!("enter {path}"))?;
            Ok(work())
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// All links between two groups, in both directions.
#[must_use]
pub fn between(one: &[Place], other: &[Place]) -> Vec<Way> {
    let there = ways(one, other);
    let back = ways(other, one);
    there.into_iter().chain(back).collect()
}

/// All links from one group to another.
#[must_use]
pub fn ways(from: &[Place], to: &[Place]) -> Vec<Way> {
    let pairs = from.iter().flat_map(|&from| to.iter().map(move |&to| (from, to)));
    pairs.filter(|(from, to)| from != to).collect()
}
