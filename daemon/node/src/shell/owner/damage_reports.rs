//! Matches reports of damage with the database that they concern.
//!
//! A snapshot replaces the state on another thread, and the replica is told later. Until then, it would attribute
//! damage in the new database to the old one, and take the installation for its repair.

use std::mem;

use quorumkv_mutants::mutant;

/// Damage that a task has found.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) database: u64,
    pub(super) what: String,
    /// Whether no more entries can be applied to that database.
    pub(super) is_broken: bool,
}

/// What was reported about the database that the replica takes for the state, and about its successor.
#[derive(Debug)]
pub(in crate::shell) struct DamageReports {
    pub(super) database: u64,
    /// Whether a report about `database` was passed on.
    pub(super) is_reported: bool,
    /// Why no more entries can be applied, until it is clear whether the state will be replaced.
    pub(super) broken: Option<String>,
    /// The gravest report about a database of which the replica has not been told.
    early: Option<Report>,
}

impl DamageReports {
    pub(in crate::shell) const fn new(database: u64) -> Self {
        Self { database, is_reported: false, broken: None, early: None }
    }

    /// Returns the description if the replica is to be told now. `current` is the database that is the state.
    pub(super) fn screen(&mut self, report: Report, current: u64) -> Option<String> {
        if mutant!(ReplacedDamageCounts => false, else report.database != current) {
            return None;
        }
        if current != self.database {
            if report.is_broken || self.early.is_none() {
                self.early = Some(report);
            }
            return None;
        }
        self.is_reported = true;
        if report.is_broken {
            self.broken = Some(report.what.clone());
        }
        Some(report.what)
    }

    /// The replica is told that `current` is the state. Returns a report that was waiting for that.
    pub(super) fn installed(&mut self, current: u64) -> Option<Report> {
        let early = mem::replace(self, Self::new(current)).early;
        mutant!(EarlyDamageForgotten => None, else early)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(database: u64, is_broken: bool) -> Report {
        Report { database, what: format!("damage in {database}"), is_broken }
    }

    #[test]
    fn damage_in_a_replaced_database_does_not_concern_its_successor() {
        let mut reports = DamageReports::new(1);
        assert_eq!(reports.screen(report(1, true), 1).as_deref(), Some("damage in 1"));
        assert!(reports.is_reported && reports.broken.is_some());
        assert_eq!(reports.screen(report(1, true), 2), None);
        assert_eq!(reports.database, 1, "the replica has not been told, so the marker is for the old one");
        assert_eq!(reports.installed(2), None);
        assert_eq!(reports.screen(report(1, true), 2), None);
        assert_eq!((reports.database, reports.is_reported, reports.broken), (2, false, None));
    }

    #[test]
    fn damage_in_a_new_database_waits_until_the_replica_knows_of_it() {
        let mut reports = DamageReports::new(1);
        for is_broken in [false, true, false] {
            assert_eq!(reports.screen(report(2, is_broken), 2), None);
        }
        assert!(!reports.is_reported && reports.broken.is_none());
        let early = reports.installed(2).expect("it was kept");
        assert_eq!(reports.screen(early, 2).as_deref(), Some("damage in 2"));
        assert_eq!(reports.broken.as_deref(), Some("damage in 2"));
    }

    #[cfg(debug_assertions)]
    #[test]
    fn the_deliberate_bugs_are_detected() {
        use quorumkv_mutants::{Mutant, switch_for_this_thread};
        let tests: [(_, fn()); 2] = [
            (Mutant::ReplacedDamageCounts, damage_in_a_replaced_database_does_not_concern_its_successor),
            (Mutant::EarlyDamageForgotten, damage_in_a_new_database_waits_until_the_replica_knows_of_it),
        ];
        for (bug, test) in tests {
            switch_for_this_thread(Some(bug));
            assert!(std::panic::catch_unwind(test).is_err(), "{bug:?}");
        }
    }
}
