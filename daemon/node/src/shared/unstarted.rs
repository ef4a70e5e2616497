//! Members that are added before their nodes exist, as etcd's tools do it (docs/design/membership.md#unstarted-members).
//!
//! Such a member has URLs as its address. One empty node claims its id, by a relocation to the plain address. The
//! leader [screens](screen) every change, so that an id is claimed at most once.

use std::fmt;

use kvd_election::HostPort;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, MAX_ADDRESS_LENGTH, Member};

use crate::url::{Url, texts};

/// A learner that replaces this id is promoted when it has caught up, and no voter leaves. Release 0.3.0 has
/// entered etcd's other voters like that, whose ids have no [`Intent`].
pub(crate) const NOBODY: NodeId = NodeId::new(0);

/// Precedes the address in a request that claims an id. It is never logged.
const CLAIM: &str = "claim://";

/// The bits of an id that show its [`Intent`]. The others are random.
const INTENT_BITS: u32 = 24;

/// The peer URLs of a member: at least one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PeerUrls(Vec<Url>);

/// The role in which etcd's API has added a member.
///
/// It is part of the id, which is the only field of a member that lasts through its claim, and which every later
/// leader knows. One random id in eight million has an intent by chance; that matters only while it is a learner's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Intent {
    /// The leader promotes it when it has caught up.
    Voter = 1,
    /// It waits for a request to promote it.
    Learner = 2,
}

/// Whether this is the address of an unstarted member, which cannot be dialled.
pub(crate) fn is_unstarted(address: &str) -> bool {
    address.contains("://")
}

/// Whether release 0.3.0 has converted a cluster from etcd, and fewer than a majority of etcd's voters vote
/// yet. A write would have fewer copies than its client expects.
pub(crate) fn awaits_founders(members: &Configuration) -> bool {
    let pending = members.replacements.iter().filter(|it| it.old == NOBODY && members.is_learner(it.new));
    pending.count() >= members.voters.len().max(1)
}

/// Whether a node at `address` may claim this member.
pub(crate) fn is_claimable(member: &Member, address: &str) -> bool {
    PeerUrls::parse(&member.address).is_some_and(|urls| urls.contains(address))
}

/// Whether two members, of which one or both are unstarted, share a `host:port`.
pub(crate) fn overlap(one: &Member, other: &Member) -> bool {
    match PeerUrls::parse(&one.address) {
        Some(urls) => {
            urls.addresses().any(|address| other.address == address || is_claimable(other, &address))
        }
        None => is_claimable(other, &one.address),
    }
}

/// The change by which the node at `address` claims an id.
pub(crate) fn claim(node: NodeId, address: &str) -> Change {
    Change::relocate(node, format!("{CLAIM}{address}"))
}

/// Whether the address in a change is valid. URLs come only from etcd's port, so from a node that `is_forwarder`.
pub(crate) fn is_well_formed(change: &Change, is_forwarder: bool) -> bool {
    let is_plain = |address: &str| address.parse::<HostPort>().is_ok();
    let is_valid = |address: &str| is_plain(address) || (is_forwarder && PeerUrls::parse(address).is_some());
    match change {
        Change::AddLearner(new) => is_valid(&new.address),
        Change::Replace { old, new } if *old == new.node => {
            is_valid(&new.address) || new.address.strip_prefix(CLAIM).is_some_and(is_plain)
        }
        Change::Replace { new, .. } => is_plain(&new.address),
        Change::Promote(_) | Change::Remove(_) => true,
    }
}

/// Translates a request for the replica, which knows nothing of URLs. `latest` must be its configuration at this step.
///
/// A request that has to fail becomes one that the replica refuses. So a retry still gets its first result.
pub(crate) fn screen(request: &mut ChangeRequest, latest: &Configuration) {
    let new = match &mut request.change {
        Change::AddLearner(new) => new,
        Change::Replace { old, new } if *old == new.node => {
            let Some(known) = latest.member(*old) else { return };
            // A forced move hands the old address to another member, whose id could then be claimed.
            request.force &= !is_unstarted(&known.address) && !is_unstarted(&new.address);
            new.address = destination(known, &new.address);
            new
        }
        Change::Replace { .. } | Change::Promote(_) | Change::Remove(_) => return,
    };
    if let Some(other) = latest.members().find(|other| other.node != new.node && overlap(other, new)) {
        new.address.clone_from(&other.address);
        request.force = false;
    }
}

/// The address that a relocation gives a member. Only a claim starts it, and nothing makes it unstarted again.
fn destination(known: &Member, wanted: &str) -> String {
    if let Some(claimant) = wanted.strip_prefix(CLAIM) {
        return if is_claimable(known, claimant) { claimant } else { &known.address }.to_owned();
    }
    match (known.address.split_once("://"), PeerUrls::parse(wanted)) {
        (Some((scheme, _)), None) => format!("{scheme}://{wanted}"),
        (None, Some(urls)) if urls.contains(&known.address) => known.address.clone(),
        (None, Some(urls)) => urls.0[0].address.to_string(),
        (Some(_), Some(_)) | (None, None) => wanted.to_owned(),
    }
}

impl PeerUrls {
    /// Parses URLs with commas between them, if they fit the address of a member. They are sorted, as in etcd.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.len() > MAX_ADDRESS_LENGTH {
            return None;
        }
        let mut urls: Vec<Url> = text.split(',').map(|url| url.parse().ok()).collect::<Option<_>>()?;
        urls.sort_by_cached_key(Url::to_string);
        // Another spelling, such as `unix:/path`, may grow.
        Some(Self(urls)).filter(|urls| urls.to_string().len() <= MAX_ADDRESS_LENGTH)
    }

    /// The URLs as they were written.
    pub(crate) fn urls(&self) -> Vec<String> {
        texts(&self.0)
    }

    /// The `host:port` of each URL, as a node advertises it.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|url| url.address.to_string())
    }

    /// Whether a URL has this `host:port`.
    pub(crate) fn contains(&self, address: &str) -> bool {
        self.addresses().any(|own| own == address)
    }
}

impl fmt::Display for PeerUrls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.urls().join(","))
    }
}

impl Intent {
    /// The intent in an id, if it has one.
    pub(crate) fn of(node: NodeId) -> Option<Self> {
        [Self::Voter, Self::Learner].into_iter().find(|intent| intent.mark(node.get()) == node)
    }

    /// Makes an id with this intent from a random number. Ids are stored, so the formula is stable.
    pub(crate) const fn mark(self, random: u64) -> NodeId {
        let high = random >> INTENT_BITS;
        let check = (high + self as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - INTENT_BITS);
        NodeId::new((high << INTENT_BITS) | check)
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::{ClientId, RequestId, Version};

    use super::*;

    const STARTED: NodeId = NodeId::new(1);
    const UNSTARTED: NodeId = NodeId::new(2);
    const URLS: &str = "https://B:1,https://c:1";

    /// The address of a forced change as the replica gets it, and whether it is still forced.
    fn screened(change: Change) -> (String, bool) {
        let members = [(STARTED, "a:1"), (UNSTARTED, URLS)]
            .map(|(node, address)| Member { node, address: address.to_owned() });
        let request = RequestId { client: ClientId::new(1), sequence: 1 };
        let mut request = ChangeRequest { request, floor: 1, since: Version::ZERO, change, force: true };
        screen(&mut request, &Configuration::first(members.into()));
        (request.change.new_member().expect("an address").address.clone(), request.force)
    }

    #[test]
    fn a_cluster_from_etcd_awaits_a_majority_of_its_voters() {
        let member = |node| Member { node: NodeId::new(node), address: format!("n{node}:1") };
        for (voting, all, awaits) in [(1, 1, false), (1, 2, true), (1, 3, true), (2, 3, false), (2, 5, true)]
        {
            let promotion =
                |node| quorumkv_protocol::membership::Replacement { old: NOBODY, new: NodeId::new(node) };
            let committed = Configuration {
                learners: (voting + 1..=all).map(member).collect(),
                replacements: (2..=all).map(promotion).collect(),
                ..Configuration::first((1..=voting).map(member).collect())
            };
            assert_eq!(awaits_founders(&committed), awaits);
        }
    }

    #[test]
    fn only_a_claim_from_its_address_starts_a_member_and_nothing_undoes_that() {
        for (change, address) in [
            (claim(UNSTARTED, "b:1"), "b:1"),
            (claim(UNSTARTED, "d:1"), URLS),
            (claim(STARTED, "d:1"), "a:1"),
            (Change::relocate(UNSTARTED, "d:1"), "https://d:1"),
            (Change::relocate(UNSTARTED, "http://d:1"), "http://d:1"),
            (Change::relocate(STARTED, "http://d:1"), "d:1"),
        ] {
            assert_eq!(screened(change), (address.to_owned(), false));
        }
        assert_eq!(screened(Change::relocate(STARTED, "d:1")), ("d:1".to_owned(), true));
    }

    #[test]
    fn an_address_is_taken_in_any_spelling() {
        let add =
            |address: &str| Change::AddLearner(Member { node: NodeId::new(3), address: address.to_owned() });
        for (change, taken) in [
            (add("http://d:1,http://A:1"), "a:1"),
            (add("http://c:1"), URLS),
            (add("b:1"), URLS),
            (Change::relocate(STARTED, "b:1"), URLS),
            (Change::relocate(UNSTARTED, "a:1"), "a:1"),
        ] {
            assert_eq!(screened(change), (taken.to_owned(), false));
        }
    }

    #[test]
    fn an_id_keeps_its_intent() {
        assert_eq!(Intent::Voter.mark(0), NodeId::new(0x9e_3779));
        for (intent, random) in [(Intent::Voter, u64::MAX), (Intent::Learner, 0x1234_5678_9abc_def0)] {
            assert_eq!(
                (Intent::of(intent.mark(random)), Intent::of(NodeId::new(random))),
                (Some(intent), None)
            );
        }
    }
}
