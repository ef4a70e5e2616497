//! The ballot that decides whether a request fails on all servers, or only on some.
//!
//! `CREATE EXTENSION x` fails everywhere if the name is misspelt, and on one server if only that one lacks
//! the package. The error is the same. So a server that gets it casts a vote and waits. A server on which the
//! request succeeds does not vote, and advances past it.
//!
//! The ballot only decides whether a server may propose the error as the outcome (`outcomes`). Without it, a
//! server that lacks a package would record its error, and stop all healthy ones. Servers of older versions,
//! which read no records, also wait for the votes.

use std::collections::BTreeSet;

use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

/// The request that a ballot decides.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BallotSubject {
    /// The position of its batch.
    pub position: u64,
    /// Its timestamp, which is unique.
    pub time: i64,
    /// The process that submitted it.
    pub sender: u64,
    /// Whether the error is a result only if a majority of all known servers has it.
    pub needs_majority: bool,
}

/// The servers on which one request has failed.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Ballot {
    /// Their names.
    pub failed: BTreeSet<String>,
    /// Whether the error is the request's result. This is stored before any server proceeds, and binds all
    /// later ones.
    pub agreed: bool,
}

/// The published state of a server. It has to be read before the ballot, or a server that has agreed and
/// advanced would appear to have succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Voter<'a> {
    /// Its name.
    pub name: &'a str,
    /// The next position to apply.
    pub position: u64,
    /// Whether the server is running.
    pub runs: bool,
    /// Whether the server serves clients, if it runs.
    pub serves: bool,
    /// Whether the request comes from one of its clients, which will receive that server's result.
    pub is_sender: bool,
}

/// The result of a ballot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tally<'a> {
    /// The error is the request's result.
    Agreed,
    /// This server has advanced past the request without the error.
    Passed(&'a str),
    /// This server has not reached the request yet.
    Awaited(&'a str),
}

impl Ballot {
    /// Whether a majority of the known servers has the error.
    #[must_use]
    pub fn has_majority(&self, voters: &[Voter<'_>]) -> bool {
        voters.iter().filter(|voter| self.failed.contains(voter.name)).count() > voters.len() / 2
    }

    /// Counts the votes for a request at this position. Offline and replaying servers are not awaited, since
    /// a misspelt statement would block all others until they return. A slow or stuck server is awaited until
    /// the ballot `is_overdue`. After that only serving servers count, and only the sender if a majority has
    /// voted.
    #[must_use]
    pub fn tally<'a>(&self, position: u64, voters: &[Voter<'a>], is_overdue: bool) -> Tally<'a> {
        if mutant!(AgreementForgotten => false, else self.agreed) {
            return Tally::Agreed;
        }
        if let Some(voter) = voters.iter().find(|voter| voter.position > position) {
            return Tally::Passed(voter.name);
        }
        let has_majority = self.has_majority(voters);
        let is_awaited = |voter: &&Voter<'_>| {
            if is_overdue {
                voter.serves && (voter.is_sender || !has_majority)
            } else {
                voter.serves || voter.position == position
            }
        };
        let mut silent = voters.iter().filter(|voter| voter.runs && !self.failed.contains(voter.name));
        silent.find(is_awaited).map_or(Tally::Agreed, |voter| Tally::Awaited(voter.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_a_result_when_every_serving_server_has_met_it() {
        let ballot = |names: &[&str]| Ballot {
            failed: names.iter().map(ToString::to_string).collect(),
            agreed: false,
        };
        let at = |name, position| Voter { name, position, runs: true, serves: true, is_sender: false };
        let with = |third| [at("a", 7), at("b", 7), third];
        let two = ballot(&["a", "b"]);
        assert_eq!(ballot(&["a", "b", "c"]).tally(7, &with(at("c", 5)), false), Tally::Agreed);
        assert_eq!(two.tally(7, &with(at("c", 5)), false), Tally::Awaited("c"));
        assert_eq!(two.tally(7, &with(at("c", 5)), true), Tally::Agreed);
        assert_eq!(ballot(&["a"]).tally(7, &with(at("c", 5)), true), Tally::Awaited("b"));
        assert_eq!(two.tally(7, &with(Voter { runs: false, ..at("c", 7) }), false), Tally::Agreed);
        assert_eq!(two.tally(7, &with(Voter { serves: false, ..at("c", 5) }), false), Tally::Agreed);
        assert_eq!(two.tally(7, &with(Voter { serves: false, ..at("c", 7) }), false), Tally::Awaited("c"));
        let stuck = [at("a", 7), Voter { serves: false, ..at("b", 7) }];
        assert_eq!(ballot(&["a"]).tally(7, &stuck, true), Tally::Agreed);
        assert_eq!(two.tally(7, &with(Voter { is_sender: true, ..at("c", 7) }), true), Tally::Awaited("c"));
        // This server may have acknowledged the request to a client, so no majority can overrule it.
        assert_eq!(two.tally(7, &with(Voter { runs: false, ..at("c", 8) }), true), Tally::Passed("c"));
        assert_eq!(Ballot { agreed: true, ..two }.tally(7, &with(at("c", 8)), false), Tally::Agreed);
    }
}
