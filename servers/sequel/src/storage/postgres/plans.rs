//! Chooses between custom and generic plans by the text of a request.
//!
//! PostgreSQL switches after five executions in a session, and the two kinds differ in more than speed. A custom
//! plan evaluates expressions of parameters beforehand: it fails before `nextval()` is called, and also if no
//! row matches. Servers restart at different positions, so the count must not decide.

use squawk_lexer::TokenKind;

use crate::core::request::Request;
use crate::sql::{Statement, Tokens, begins_with};

/// The setting for a request, unless it takes generic plans, which are the session's default.
///
/// Custom plans are what a new session has. Generic ones save the planning of keyed updates, and of the
/// triggers and foreign keys that run for each row of a large write.
pub(super) fn plan_cache_mode(request: &Request) -> Option<(&'static str, &'static str)> {
    (!request.statements().iter().all(takes_generic_plan)).then_some(("plan_cache_mode", "force_custom_plan"))
}

fn takes_generic_plan(statement: &Statement) -> bool {
    if statement.values.is_empty() {
        return begins_with(&statement.sql, &["delete", "insert", "merge", "update"]);
    }
    begins_with(&statement.sql, &["delete", "update"]) && is_keyed(&Tokens::of(&statement.sql))
}

/// Whether a statement has one table, and only conditions such as `id = $1`, whose values hardly change the plan.
fn is_keyed(tokens: &Tokens<'_>) -> bool {
    let Some(filter) = (0..tokens.len()).find(|&at| tokens.is(at, "where")) else { return false };
    let end = (filter..tokens.len()).find(|&at| tokens.is(at, "returning")).unwrap_or(tokens.len());
    let is_condition = |at: usize| {
        tokens.is_one_of(at, &["where", "and"])
            && tokens.is_name(at + 1)
            && tokens.text(at + 2) == "="
            && matches!(tokens.kind(at + 3), TokenKind::PositionalParam { .. } | TokenKind::Literal { .. })
    };
    (filter..end).step_by(4).all(is_condition)
        && !(2..tokens.len()).any(|at| tokens.is_one_of(at, &["from", "select", "using"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keyed_statements_with_parameters_take_generic_plans() {
        for (sql, expected) in [
            ("UPDATE t SET n = n + $1 WHERE id = $2", true),
            ("DELETE FROM t WHERE a = $1 AND b = 'x' RETURNING a", true),
            ("DELETE FROM t WHERE a = $1 OR b = $2", false),
            ("DELETE FROM t WHERE a = $1 / 2", false),
            ("DELETE FROM t WHERE a LIKE $1", false),
            ("DELETE FROM t USING u WHERE a = $1", false),
            ("UPDATE t SET n = $1", false),
            ("INSERT INTO t VALUES ($1)", false),
            ("CALL p($1)", false),
        ] {
            let statement = Statement { sql: sql.to_owned(), values: vec![None], ..Statement::default() };
            assert_eq!(takes_generic_plan(&statement), expected, "{sql}");
        }
    }
}
