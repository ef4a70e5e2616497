//! Whether a request fails on all servers, or only on some.
//!
//! `CREATE EXTENSION x` fails everywhere if the name is misspelt, and on one server if only that one lacks the package. The error is the
//! same. So a server that meets it casts a vote and waits. A server on which the request succeeds does not vote, and goes past it.

use std::collections::BTreeSet;

use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

/// The servers on which one request has failed.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Ballot {
    /// Their names.
    pub failed: BTreeSet<String>,
    /// Whether the error is the request's result. That is stored before any server goes on, and holds for all who come later.
    pub agreed: bool,
}

/// What is known of a server. It has to be read before the ballot, or a server that has agreed and gone on would seem to have succeeded.
#[derive(Clone, Copy, Debug)]
pub struct Voter<'a> {
    /// Its name.
    pub name: &'a str,
    /// The next position that it lacks.
    pub position: u64,
    /// Whether it runs.
    pub runs: bool,
    /// Whether it serves clients, if it runs.
    pub serves: bool,
}

/// What a ballot says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Count<'a> {
    /// The error is the request's result.
    Agreed,
    /// This server has gone past the request without that error.
    Passed(&'a str),
    /// This server has not got there yet.
    Awaited(&'a str),
}

impl Ballot {
    /// Counts the votes for a request at this position. Nobody waits for a server that is away or replays, since a misspelt statement would
    /// stop all others until it is back. A server that is only slow is waited for until the ballot `is_overdue`: then a majority decides.
    #[must_use]
    pub fn count<'a>(&self, position: u64, voters: &[Voter<'a>], is_overdue: bool) -> Count<'a> {
        if mutant!(AgreementForgotten => false, else self.agreed) {
            return Count::Agreed;
        }
        if let Some(voter) = voters.iter().find(|voter| voter.position > position) {
            return Count::Passed(voter.name);
        }
        let votes = voters.iter().filter(|voter| self.failed.contains(voter.name)).count();
        let is_near = |voter: &&Voter<'_>| voter.runs && (voter.serves || voter.position == position);
        match voters.iter().filter(is_near).find(|voter| !self.failed.contains(voter.name)) {
            Some(voter) if !is_overdue || votes <= voters.len() / 2 => Count::Awaited(voter.name),
            _ => Count::Agreed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_a_result_when_all_who_can_have_met_it() {
        let ballot = |names: &[&str]| Ballot {
            failed: names.iter().map(ToString::to_string).collect(),
            agreed: false,
        };
        let at = |name, position| Voter { name, position, runs: true, serves: true };
        let with = |third| [at("a", 7), at("b", 7), third];
        let two = ballot(&["a", "b"]);
        assert_eq!(ballot(&["a", "b", "c"]).count(7, &with(at("c", 5)), false), Count::Agreed);
        assert_eq!(two.count(7, &with(at("c", 5)), false), Count::Awaited("c"));
        assert_eq!(two.count(7, &with(at("c", 5)), true), Count::Agreed);
        assert_eq!(ballot(&["a"]).count(7, &with(at("c", 5)), true), Count::Awaited("b"));
        assert_eq!(two.count(7, &with(Voter { runs: false, ..at("c", 7) }), false), Count::Agreed);
        assert_eq!(two.count(7, &with(Voter { serves: false, ..at("c", 5) }), false), Count::Agreed);
        assert_eq!(two.count(7, &with(Voter { serves: false, ..at("c", 7) }), false), Count::Awaited("c"));
        // A client of this server may have been told that the request is done, so no majority can overrule it.
        assert_eq!(two.count(7, &with(Voter { runs: false, ..at("c", 8) }), true), Count::Passed("c"));
        assert_eq!(Ballot { agreed: true, ..two }.count(7, &with(at("c", 8)), false), Count::Agreed);
    }
}
