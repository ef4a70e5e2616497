//! The decisions of the election, as pure functions of a listing of its znodes: who leads, which znode to
//! watch, and whether to enrol now.

use std::time::Duration;

use quorumkv_zookeeper::HostPort;

use crate::EnrolPolicy;

/// A znode of the election: `<host:port>_<sequence>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The znode's name, without its path.
    pub(crate) name: String,
    /// The address of the node that owns the znode.
    pub(crate) address: String,
    /// ZooKeeper's sequence number of the znode, counted for each election folder.
    ///
    /// ZooKeeper counts in signed 32 bits and wraps. After 2^31 enrolments and departures, the numbers turn
    /// negative, and new znodes sort before the existing ones. That only costs some changes of the leader,
    /// because epochs decide whose writes count, not the election. All nodes compare in the same way, so they
    /// agree on who leads.
    pub(crate) sequence: i32,
}

impl Candidate {
    /// Parses a znode's name. Returns `None` if it cannot be that of a candidate.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        // A host name may contain '_', so the sequence is the part after the last one.
        let (address, digits) = name.rsplit_once('_')?;
        let unsigned = digits.strip_prefix('-').unwrap_or(digits);
        if digits.len() < 10 || !unsigned.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let sequence = digits.parse().ok()?;
        let canonical: HostPort = address.parse().ok()?;
        (canonical.to_string() == address).then(|| Self {
            name: name.to_owned(),
            address: address.to_owned(),
            sequence,
        })
    }
}

/// All candidates at the time of one listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Ordered by sequence. The first one leads.
    candidates: Vec<Candidate>,
    /// Malformed names, sorted.
    pub(crate) foreign: Vec<String>,
}

/// The rank of a znode among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank<'a> {
    /// The znode does not exist.
    Absent,
    /// The znode is the lowest.
    Leads,
    /// Another znode directly precedes it. This is the only one to watch.
    Follows(&'a Candidate),
}

impl Listing {
    /// Sorts the names of a listing.
    pub(crate) fn new(names: Vec<String>) -> Self {
        let mut listing = Self::default();
        for name in names {
            match Candidate::parse(&name) {
                Some(candidate) => listing.candidates.push(candidate),
                None => listing.foreign.push(name),
            }
        }
        listing.candidates.sort_by(|a, b| (a.sequence, &a.name).cmp(&(b.sequence, &b.name)));
        listing.foreign.sort();
        listing
    }

    /// The candidate that leads.
    pub(crate) fn lowest(&self) -> Option<&Candidate> {
        self.candidates.first()
    }

    /// The addresses of the candidates, in their order.
    pub(crate) fn into_addresses(self) -> Vec<String> {
        self.candidates.into_iter().map(|candidate| candidate.address).collect()
    }

    /// The rank of the znode `name`.
    pub(crate) fn rank(&self, name: &str) -> Rank<'_> {
        match self.candidates.iter().position(|candidate| candidate.name == name) {
            None => Rank::Absent,
            Some(0) => Rank::Leads,
            Some(at) => Rank::Follows(&self.candidates[at - 1]),
        }
    }

    /// The znode that the owner of `own` may delete if the node at `leader` is gone: the lowest one, if it
    /// belongs to that node and `own` is the next. If that address has several znodes, they are deleted one
    /// after the other.
    pub(crate) fn deposable(&self, own: &str, leader: &str) -> Option<&Candidate> {
        let lowest = self.lowest().filter(|lowest| lowest.address == leader)?;
        let next = self.candidates.iter().find(|candidate| candidate.address != leader)?;
        (next.name == own).then_some(lowest)
    }

    /// The candidates before the first one of this address; none if it is not enrolled.
    pub(crate) fn before(&self, address: &str) -> &[Candidate] {
        &self.candidates
            [..self.candidates.iter().position(|candidate| candidate.address == address).unwrap_or(0)]
    }

    /// The names of all znodes of one address, lowest first: our own, and those that earlier sessions of ours
    /// left.
    pub(crate) fn names_of(&self, address: &str) -> Vec<String> {
        let of_address = self.candidates.iter().filter(|candidate| candidate.address == address);
        of_address.map(|candidate| candidate.name.clone()).collect()
    }

    /// Removes a znode that was just deleted.
    pub(crate) fn remove(&mut self, name: &str) {
        self.candidates.retain(|candidate| candidate.name != name);
    }
}

/// Whether a node without a znode may create one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permit {
    /// The node may enrol now.
    Enrol,
    /// The node must wait this much longer, unless the listing or the policy changes.
    HoldBack(Duration),
}

/// Decides whether to enrol. `held` is how long the session has existed under this policy.
pub(crate) fn permit(policy: &EnrolPolicy, listing: &Listing, held: Duration) -> Permit {
    match policy {
        EnrolPolicy::Enrol => Permit::Enrol,
        EnrolPolicy::Wait { incumbent, at_most } => {
            let incumbent_leads = listing.lowest().is_some_and(|lowest| lowest.address == *incumbent);
            match at_most.checked_sub(held) {
                Some(left) if !left.is_zero() && !incumbent_leads => Permit::HoldBack(left),
                _ => Permit::Enrol,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(names: &[&str]) -> Listing {
        Listing::new(names.iter().map(|&name| name.to_owned()).collect())
    }

    #[test]
    fn names_are_read_from_the_right() {
        for (name, address, sequence) in [
            ("127.0.0.1:5000_0000000007", "127.0.0.1:5000", 7),
            ("proj_kv_1:5000_2147483647", "proj_kv_1:5000", i32::MAX),
            ("[::1]:5000_0000000000", "[::1]:5000", 0),
            ("kv1:5000_-2147483648", "kv1:5000", i32::MIN),
            ("kv1:5000_-000000005", "kv1:5000", -5),
        ] {
            let candidate = Candidate::parse(name).expect(name);
            assert_eq!((candidate.address.as_str(), candidate.sequence), (address, sequence));
        }
    }

    #[test]
    fn foreign_names_are_set_aside() {
        let names = [
            "",
            "lock",
            "_0000000001",
            "kv1_0000000001",
            "kv1:5000",
            "kv1:5000_1",
            "kv1:5000_+000000001",
            "kv1:5000_9999999999",
            "kv1:5000_00000000x1",
            "KV1:5000_0000000001",
        ];
        let listing = listing(&names);
        assert_eq!(listing.lowest(), None);
        assert_eq!(listing.foreign.len(), names.len());
    }

    #[test]
    fn the_lowest_sequence_leads_whatever_the_names_sort_like() {
        let listing = listing(&["a:1_0000000010", "z:1_0000000002", "m:1_0000000005", "junk"]);
        assert_eq!(listing.lowest().map(|c| c.address.as_str()), Some("z:1"));
        assert_eq!(listing.rank("z:1_0000000002"), Rank::Leads);
        let Rank::Follows(before) = listing.rank("a:1_0000000010") else { panic!("a follows") };
        assert_eq!(before.address, "m:1");
        assert_eq!(listing.rank("a:1_0000000011"), Rank::Absent);
    }

    #[test]
    fn only_the_next_in_line_deposes_and_nobody_but_the_leader() {
        let listing = listing(&["a:1_0000000001", "b:1_0000000002", "c:1_0000000003"]);
        let znode = |own, leader| listing.deposable(own, leader).map(|candidate| candidate.name.as_str());
        assert_eq!(znode("b:1_0000000002", "a:1"), Some("a:1_0000000001"));
        assert_eq!(znode("c:1_0000000003", "a:1"), None, "b is the next");
        assert_eq!(znode("b:1_0000000002", "c:1"), None, "c is not the lowest");
        assert_eq!(znode("a:1_0000000001", "a:1"), None, "nobody deposes itself");
        assert_eq!(znode("d:1_0000000004", "a:1"), None, "a node without a znode is not in line");
        assert_eq!(Listing::default().deposable("b:1_0000000002", "a:1"), None);
        let twice = Listing::new(
            ["a:1_0000000001", "a:1_0000000002", "b:1_0000000003"].map(ToOwned::to_owned).into(),
        );
        assert_eq!(twice.deposable("b:1_0000000003", "a:1").map(|c| c.sequence), Some(1));
    }

    #[test]
    fn leftovers_of_one_address_are_found_lowest_first() {
        let mut listing = listing(&["a:1_0000000010", "b:1_0000000002", "a:1_0000000005"]);
        assert_eq!(listing.names_of("a:1"), ["a:1_0000000005", "a:1_0000000010"]);
        listing.remove("b:1_0000000002");
        assert_eq!(listing.rank("a:1_0000000005"), Rank::Leads);
    }

    #[test]
    fn a_waiting_node_enrols_behind_the_incumbent_or_when_time_is_up() {
        let second = Duration::from_secs(1);
        let wait = EnrolPolicy::Wait { incumbent: "a:1".to_owned(), at_most: 3 * second };
        let behind = listing(&["a:1_0000000001", "b:1_0000000002"]);
        let before = listing(&["b:1_0000000000", "a:1_0000000001"]);
        assert_eq!(permit(&wait, &behind, Duration::ZERO), Permit::Enrol);
        assert_eq!(permit(&wait, &before, second), Permit::HoldBack(2 * second));
        assert_eq!(permit(&wait, &Listing::default(), second), Permit::HoldBack(2 * second));
        assert_eq!(permit(&wait, &Listing::default(), 3 * second), Permit::Enrol);
        assert_eq!(permit(&wait, &Listing::default(), 9 * second), Permit::Enrol);
        assert_eq!(permit(&EnrolPolicy::Enrol, &before, Duration::ZERO), Permit::Enrol);
    }
}
