//! The ballot that decides whether a request fails on all servers, or only on some.
//!
//! `CREATE EXTENSION x` fails everywhere if the name is misspelt, and on one server if only that one lacks
//! the package. The error is the same. So a server that gets it casts a vote and waits. A server on which the
//! request succeeds does not vote, and advances past it.
//!
//! The ballot only decides whether a server may propose the error as the outcome (`outcomes`). Without it, a
//! server that lacks a package would record its error, and stop all healthy ones.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

/// How long a majority does not wait for a server that has delayed a ballot, in microseconds.
const ABSENT_FOR: i64 = 30_000_000;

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
    /// Whether it is among the [`Absentees`].
    pub is_absentee: bool,
}

/// The servers that have recently delayed a ballot. Awaiting a slow one again would stall all writes for each
/// failing request.
#[derive(Debug, Default)]
pub struct Absentees(BTreeMap<String, Absence>);

#[derive(Debug)]
struct Absence {
    /// The timestamp of the request whose ballot was delayed. That ballot still gets its full time.
    request: i64,
    until: i64,
}

impl Absentees {
    /// Notes that a server delays the ballot on this subject.
    pub fn insert(&mut self, now: i64, name: &str, subject: &BallotSubject) {
        self.0.retain(|_, absence| now < absence.until);
        self.0.entry(name.to_owned()).or_insert(Absence { request: subject.time, until: now + ABSENT_FOR });
    }

    /// Whether a server has recently delayed the ballot on another subject.
    #[must_use]
    pub fn contains(&self, now: i64, name: &str, subject: &BallotSubject) -> bool {
        let absence = mutant!(AbsenteeAwaitedAgain => None, else self.0.get(name));
        absence.is_some_and(|absence: &Absence| now < absence.until && absence.request != subject.time)
    }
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
    /// the ballot `is_overdue`, unless it is an absentee. After that only serving servers count, and none if a
    /// majority has voted.
    #[must_use]
    pub fn tally<'a>(&self, position: u64, voters: &[Voter<'a>], is_overdue: bool) -> Tally<'a> {
        if mutant!(AgreementForgotten => false, else self.agreed) {
            return Tally::Agreed;
        }
        if let Some(voter) = voters.iter().find(|voter| voter.position > position) {
            return Tally::Passed(voter.name);
        }
        let has_majority = self.has_majority(voters);
        // The sender may succeed after all, but the record keeps it from acknowledging that while others commit
        // the error.
        let needs_sender = mutant!(SlowSenderAwaited => true, else false);
        let is_awaited = |voter: &&Voter<'_>| {
            if is_overdue || voter.is_absentee {
                voter.serves && (!has_majority || (voter.is_sender && needs_sender))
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
    use quorumkv_mutants::{Mutant, switch_for_this_thread};

    use super::*;

    fn ballot(names: &[&str]) -> Ballot {
        Ballot { failed: names.iter().map(ToString::to_string).collect(), agreed: false }
    }

    const fn at(name: &str, position: u64) -> Voter<'_> {
        Voter { name, position, runs: true, serves: true, is_sender: false, is_absentee: false }
    }

    const fn with(third: Voter<'_>) -> [Voter<'_>; 3] {
        [at("a", 7), at("b", 7), third]
    }

    #[test]
    fn an_error_is_a_result_when_every_serving_server_has_met_it() {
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
        // This server may have acknowledged the request to a client, so no majority can overrule it.
        assert_eq!(two.tally(7, &with(Voter { runs: false, ..at("c", 8) }), true), Tally::Passed("c"));
        assert_eq!(Ballot { agreed: true, ..two }.tally(7, &with(at("c", 8)), false), Tally::Agreed);
    }

    #[test]
    fn a_majority_waits_for_a_slow_sender_only_until_the_ballot_is_overdue() {
        let voters = with(Voter { is_sender: true, ..at("c", 5) });
        assert_eq!(ballot(&["a", "b"]).tally(7, &voters, false), Tally::Awaited("c"));
        assert_eq!(ballot(&["a", "b"]).tally(7, &voters, true), Tally::Agreed, "one server stops all");
        assert_eq!(ballot(&["a"]).tally(7, &voters, true), Tally::Awaited("b"));
    }

    #[test]
    fn a_server_that_has_delayed_a_ballot_is_not_awaited_for_a_while() {
        let subject = |time| BallotSubject { position: 7, time, sender: 1, needs_majority: false };
        let mut absentees = Absentees::default();
        absentees.insert(0, "c", &subject(1));
        absentees.insert(1_000_000, "c", &subject(2));
        let tally = |now, time, names: &[&str]| {
            let voter =
                |name| Voter { is_absentee: absentees.contains(now, name, &subject(time)), ..at(name, 7) };
            ballot(names).tally(7, &["a", "b", "c"].map(voter), false)
        };
        assert_eq!(tally(1_000_000, 1, &["a", "b"]), Tally::Awaited("c"));
        assert_eq!(tally(1_000_000, 2, &["a", "b"]), Tally::Agreed, "it costs another timeout");
        assert_eq!(tally(1_000_000, 2, &["a"]), Tally::Awaited("b"));
        assert_eq!(tally(ABSENT_FOR, 3, &["a", "b"]), Tally::Awaited("c"));
    }

    #[test]
    #[should_panic = "it costs another timeout"]
    fn the_deliberate_bug_in_absences_is_found() {
        switch_for_this_thread(Some(Mutant::AbsenteeAwaitedAgain));
        a_server_that_has_delayed_a_ballot_is_not_awaited_for_a_while();
    }

    #[test]
    #[should_panic = "one server stops all"]
    fn the_deliberate_bug_in_waiting_is_found() {
        switch_for_this_thread(Some(Mutant::SlowSenderAwaited));
        a_majority_waits_for_a_slow_sender_only_until_the_ballot_is_overdue();
    }
}
