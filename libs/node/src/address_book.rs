//! The addresses of the members: those in the configuration, and those that members have registered.
//!
//! A node that was started at another address registers it in ZooKeeper, and has the leader change the
//! configuration. Until that is done, the others try both addresses. (There may be no leader yet, because
//! several nodes have moved at once.) Wrong addresses do no harm, because every node says who it is.

use std::collections::BTreeMap;

use futures::future::select_ok;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use tokio::sync::watch;

/// The addresses of all members, as far as this node knows.
#[derive(Debug)]
pub struct AddressBook(watch::Sender<BTreeMap<NodeId, Places>>);

/// The possible addresses of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Places {
    /// The address in the configuration.
    configured: String,
    /// The registered address, if it is another one.
    registered: Option<String>,
    /// Whether the member was last reached at the registered address.
    is_there: bool,
}

impl Places {
    fn all(&self) -> impl Iterator<Item = &String> {
        [&self.configured].into_iter().chain(&self.registered)
    }

    fn include(&self, address: &str) -> bool {
        self.all().any(|place| place == address)
    }
}

impl Default for AddressBook {
    fn default() -> Self {
        Self::new()
    }
}

impl AddressBook {
    /// An empty one.
    #[must_use]
    pub fn new() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }

    /// Takes the members' addresses from their configurations; of a member that is there twice, the last
    /// counts.
    pub fn configure<'a>(&self, members: impl Iterator<Item = &'a Member>) {
        let addresses: BTreeMap<NodeId, &String> =
            members.map(|member| (member.node, &member.address)).collect();
        self.change(|known| {
            known.retain(|node, _| addresses.contains_key(node));
            for (node, configured) in addresses {
                // An address that was registered before the configuration changed is out of date.
                if known.get(&node).is_none_or(|places| places.configured != *configured) {
                    let places = Places { configured: configured.clone(), registered: None, is_there: false };
                    known.insert(node, places);
                }
            }
        });
    }

    /// Takes the addresses that nodes have registered.
    pub fn register(&self, registered: &BTreeMap<NodeId, String>) {
        self.change(|known| {
            for (node, places) in known {
                let address = registered.get(node).filter(|address| **address != places.configured);
                if places.registered.as_ref() != address {
                    (places.registered, places.is_there) = (address.cloned(), false);
                }
            }
        });
    }

    /// The address to give to others that look for this member.
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        let known = self.0.borrow();
        let places = known.get(&node)?;
        Some(places.registered.as_ref().filter(|_| places.is_there).unwrap_or(&places.configured).clone())
    }

    /// All possible addresses of the other members.
    pub fn peer_addresses(&self, me: NodeId) -> Vec<String> {
        let known = self.0.borrow();
        known.iter().filter(|(node, _)| **node != me).flat_map(|(_, places)| places.all().cloned()).collect()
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
            let places = changes.borrow_and_update().get(&member.node).cloned();
            let candidates = match &places {
                Some(places) => places.all().cloned().collect(),
                None => vec![member.address.clone()],
            };
            let at = |address| {
                let candidate = Member { node: member.node, address };
                let attempt = attempt(candidate.clone());
                Box::pin(async move { Ok((attempt.await?, candidate)) })
            };
            let is_news = |known: &BTreeMap<NodeId, Places>| known.get(&member.node) != places.as_ref();
            tokio::select! {
                reached = select_ok(candidates.into_iter().map(at)) => {
                    let ((reached, found), _) = reached?;
                    self.on_found(&found);
                    return Ok((reached, found));
                }
                // The member may be at another address, and this attempt may take long.
                Ok(_) = changes.wait_for(is_news) => {}
            }
        }
    }

    /// Returns when a member is known to have left the address at which it was reached.
    pub async fn left(&self, member: &Member) {
        let has_left = |known: &BTreeMap<NodeId, Places>| {
            known.get(&member.node).is_some_and(|places| !places.include(&member.address))
        };
        // This cannot fail, because the sender is `self`.
        let _ = self.0.subscribe().wait_for(has_left).await;
    }

    fn on_found(&self, found: &Member) {
        self.change(|known| {
            if let Some(places) = known.get_mut(&found.node) {
                places.is_there = places.registered.as_ref() == Some(&found.address);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Places>)) {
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
    async fn a_member_that_moved_is_found_where_it_says_that_it_is() {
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
    async fn an_attempt_that_takes_long_ends_when_the_member_is_known_to_be_elsewhere() {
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
