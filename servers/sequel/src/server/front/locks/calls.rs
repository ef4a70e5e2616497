//! The calls of lock functions in one statement, so that it can be repeated: by the appliers with the same
//! results, or by the session from the same state.

use std::collections::BTreeMap;

use crate::core::locks::Lock;
use crate::sql::Statement;

/// The maximum number of calls in a statement, besides those of `pg_advisory_xact_lock()`.
pub(super) const MAX_CALLS: usize = 100_000;

const LOCK: &str = "pg_advisory_lock";
const TRY: &str = "pg_try_advisory_lock";
const UNLOCK: &str = "pg_advisory_unlock";
const REPORTED: [&str; 4] = [LOCK, TRY, UNLOCK, "pg_try_advisory_xact_lock"];

/// Functions, with their arguments and results.
#[derive(Debug, Default)]
pub(in crate::server::front) struct Calls(Vec<(&'static str, Lock, bool)>);

impl Calls {
    /// Adds the report of a wrapper. Returns false if there are too many.
    pub(super) fn push(&mut self, report: &str) -> bool {
        let parse = || {
            let (name, rest) = report.split_once(' ')?;
            let (lock, result) = rest.split_once(' ')?;
            Some((
                REPORTED.into_iter().find(|known| *known == name)?,
                Lock::parse(lock)?,
                result.parse().ok()?,
            ))
        };
        self.0.extend(parse());
        self.0.len() <= MAX_CALLS
    }

    pub(in crate::server::front) fn clear(&mut self) {
        self.0 = Vec::new();
    }

    /// The statement that gives the results to `sequel.recorded_result()`. They are grouped by lock, since another
    /// server may visit rows in another order.
    pub(in crate::server::front) fn record(&self) -> Option<Statement> {
        let mut results = BTreeMap::<String, String>::new();
        for (name, lock, result) in self.0.iter().filter(|(name, ..)| *name != LOCK) {
            results.entry(format!(";{name} {lock}=")).or_default().push(if *result { 't' } else { 'f' });
        }
        let text: String = results.into_iter().flat_map(<[String; 2]>::from).collect();
        let sql = "SELECT sequel.record_results($1)";
        (!text.is_empty()).then(|| Statement {
            sql: sql.to_owned(),
            values: vec![Some(text.into())],
            ..Statement::default()
        })
    }

    /// The statements that undo the changes to locks of the session, which a rollback keeps.
    pub(in crate::server::front) fn undo(&self) -> impl Iterator<Item = String> {
        self.0.iter().rev().filter_map(|&(name, lock, result)| match (name, result) {
            (LOCK | TRY, true) => Some(format!("SELECT sequel.advisory('{UNLOCK}', {lock})")),
            (UNLOCK, true) => Some(format!("SELECT sequel.advisory('{LOCK}', {lock})")),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_recorded_and_only_changes_to_the_session_are_undone() {
        let mut calls = Calls::default();
        for report in [
            "pg_try_advisory_lock -1,false,false false",
            "pg_try_advisory_xact_lock 2,true,true true",
            "pg_try_advisory_lock -1,false,false true",
            "nonsense 1,false,false true",
        ] {
            assert!(calls.push(report));
        }
        let results = ";pg_try_advisory_lock -1,false,false=ft;pg_try_advisory_xact_lock 2,true,true=t";
        assert_eq!(calls.record().expect("results").values, [Some(results.into())]);
        assert_eq!(
            calls.undo().collect::<Vec<_>>(),
            ["SELECT sequel.advisory('pg_advisory_unlock', -1,false,false)"]
        );
    }
}
