//! The addresses of the members: those in the configuration, and those that members have registered.
//!
//! A node that was started at another address registers it in ZooKeeper, and has the leader change the
//! configuration. Until that is done, the others try both addresses. (There may be no leader yet, because
//! several nodes have moved at once.) Wrong addresses do no harm, because the handshake verifies the node's
//! id.

use std::collections::BTreeMap;

use futures::future::select_ok;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use tokio::sync::watch;

/// The addresses of all members, as far as this node knows.
#[derive(Debug)]
pub struct AddressBook(watch::Sender<BTreeMap<NodeId, Addresses>>);

/// The candidate addresses of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Addresses {
    /// The address in the configuration.
    configured: String,
    /// The registered address, if it is another one.
    registered: Option<String>,
    /// Whether the member was last reached at the registered address.
    uses_registered: bool,
}

impl Addresses {
    fn all(&self) -> impl Iterator<Item = &String> {
        [&self.configured].into_iter().chain(&self.registered)
    }

    fn present(&self) -> &String {
        self.registered.as_ref().filter(|_| self.uses_registered).unwrap_or(&self.configured)
    }

    fn contains(&self, address: &str) -> bool {
        self.all().any(|place| place == address)
    }
}

impl Default for AddressBook {
    fn default() -> Self {
        Self::new()
    }
}

impl AddressBook {
    /// An empty address book.
    #[must_use]
    pub fn new() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }

    /// Sets the members' configured addresses. If a member appears twice, the last entry wins.
    pub fn configure<'a>(&self, members: impl Iterator<Item = &'a Member>) {
        self.configure_keeping(members, |_| false);
    }

    /// Like [`configure`](Self::configure). A member that `is_connected` gets its new address in advance of its
    /// move, so the present one counts as registered.
    pub fn configure_keeping<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
        is_connected: impl Fn(NodeId) -> bool,
    ) {
        let members: BTreeMap<NodeId, &String> =
            members.map(|member| (member.node, &member.address)).collect();
        self.change(|known| {
            known.retain(|node, _| members.contains_key(node));
            for (node, configured) in members {
                // An address that was registered before the configuration changed is out of date.
                if known.get(&node).is_none_or(|addresses| addresses.configured != *configured) {
                    let present = known.get(&node).filter(|_| is_connected(node)).map(Addresses::present);
                    let registered = present.filter(|present| *present != configured).cloned();
                    let addresses = Addresses {
                        configured: configured.clone(),
                        uses_registered: registered.is_some(),
                        registered,
                    };
                    known.insert(node, addresses);
                }
            }
        });
    }

    /// Sets the addresses that nodes have registered.
    pub fn register(&self, registered: &BTreeMap<NodeId, String>) {
        self.change(|known| {
            for (node, addresses) in known {
                let address = registered.get(node).filter(|address| **address != addresses.configured);
                if addresses.registered.as_ref() != address {
                    (addresses.registered, addresses.uses_registered) = (address.cloned(), false);
                }
            }
        });
    }

    /// The address to give to others that look for this member.
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.0.borrow().get(&node).map(Addresses::present).cloned()
    }

    /// The configured and the registered address of a member; none of an unknown node.
    pub(crate) fn addresses_of(&self, node: NodeId) -> Vec<String> {
        self.0.borrow().get(&node).into_iter().flat_map(Addresses::all).cloned().collect()
    }

    /// All possible addresses of the other members.
    pub fn peer_addresses(&self, me: NodeId) -> Vec<String> {
        let known = self.0.borrow();
        known
            .iter()
            .filter(|(node, _)| **node != me)
            .flat_map(|(_, addresses)| addresses.all().cloned())
            .collect()
    }

    /// Reaches a member at one of its addresses, by `attempt`. Also returns the address.
    pub async fn reach<T, Error, Attempt>(
        &self,
        member: &Member,
        attempt: impl Fn(Member) -> Attempt,
    ) -> Result<(T, Member), Error>
    where
        Attempt: Future<Output = Result<T, Error>>,
    {
        let mut changes = self.0.subscribe();
        loop {
            let addresses = changes.borrow_and_update().get(&member.node).cloned();
            let candidates = match &addresses {
                Some(addresses) => addresses.all().cloned().collect(),
                None => vec![member.address.clone()],
            };
            let at = |address| {
                let candidate = Member { node: member.node, address };
                let attempt = attempt(candidate.clone());
                Box::pin(async move { Ok((attempt.await?, candidate)) })
            };
            let has_changed =
                |known: &BTreeMap<NodeId, Addresses>| known.get(&member.node) != addresses.as_ref();
            tokio::select! {
                reached = select_ok(candidates.into_iter().map(at)) => {
                    let ((reached, found), _) = reached?;
                    self.on_found(&found);
                    return Ok((reached, found));
                }
                // The member may be at another address, and this attempt may take long.
                Ok(_) = changes.wait_for(has_changed) => {}
            }
        }
    }

    /// Returns when a member is known to have left the address at which it was reached.
    pub async fn left(&self, member: &Member) {
        let has_left = |known: &BTreeMap<NodeId, Addresses>| {
            known.get(&member.node).is_some_and(|addresses| !addresses.contains(&member.address))
        };
        // This cannot fail, because the sender is `self`.
        let _ = self.0.subscribe().wait_for(has_left).await;
    }

    fn on_found(&self, found: &Member) {
        self.change(|known| {
            if let Some(addresses) = known.get_mut(&found.node) {
                addresses.uses_registered = addresses.registered.as_ref() == Some(&found.address);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Addresses>)) {
        self.0.send_if_modified(|known| {
            let before = known.clone();
            change(known);
            *known != before
        });
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::Configuration;

    use super::*;

    const ONE: NodeId = NodeId::new(1);

    fn at(address: &str) -> Member {
        Member { node: ONE, address: address.to_owned() }
    }

    fn configured(address: &str) -> AddressBook {
        let address_book = AddressBook::new();
        configure(&address_book, address);
        address_book
    }

    fn configure(address_book: &AddressBook, address: &str) {
        let latest = Configuration::first(vec![at(address)]);
        address_book.configure(latest.members());
    }

    fn register(address_book: &AddressBook, address: &str) {
        address_book.register(&BTreeMap::from([(ONE, address.to_owned())]));
    }

    #[tokio::test]
    async fn a_moved_member_is_reached_at_its_registered_address() {
        let address_book = configured("old:1");
        let only_at = async |place: &str| {
            let attempt = async |member: Member| if member.address == place { Ok(()) } else { Err(()) };
            address_book.reach(&at("old:1"), attempt).await
        };
        assert_eq!(only_at("new:1").await, Err(()));
        register(&address_book, "new:1");
        assert_eq!(address_book.address_of(ONE).as_deref(), Some("old:1"), "it may be wrong");
        assert_eq!(only_at("new:1").await, Ok(((), at("new:1"))));
        assert_eq!(address_book.address_of(ONE).as_deref(), Some("new:1"));
        assert_eq!(only_at("old:1").await, Ok(((), at("old:1"))));
        assert_eq!(address_book.address_of(ONE).as_deref(), Some("old:1"));
        configure(&address_book, "third:1");
        assert_eq!(only_at("new:1").await, Err(()), "the configuration is newer");
    }

    #[tokio::test]
    async fn a_slow_attempt_is_cancelled_when_the_address_changes() {
        let address_book = configured("silent:1");
        let silence = async |member: Member| {
            if member.address == "silent:1" {
                std::future::pending::<()>().await;
            }
            Ok::<_, ()>(())
        };
        let member = at("silent:1");
        let (reached, ()) = tokio::join!(address_book.reach(&member, silence), async {
            tokio::task::yield_now().await;
            register(&address_book, "new:1");
        });
        assert_eq!(reached, Ok(((), at("new:1"))));
        let ((), ()) = tokio::join!(address_book.left(&member), async {
            tokio::task::yield_now().await;
            configure(&address_book, "new:1");
        });
    }
}
