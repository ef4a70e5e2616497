//! Rejects writes that reach beyond the application's tables: into a remote database, which would receive
//! them from every server, or into the schema `sequel`, which is in the search path of every write.

use super::{Catalog, Reach, SideEffects, Tokens, begins_with};
use crate::sql::Statement;
use crate::wire::Message;

/// The tables of the schema `sequel`.
pub(super) const OWN_TABLES: &[&str] = &["applied", "named", "senders", "sequences"];

/// Settings with which a slow or failing write terminates the applier's session.
pub(super) const ENDS_SESSION: &[&str] = &["exit_on_error", "transaction_timeout"];

/// Statements that fail, on every server, if the write before them has locked a foreign table for writing,
/// has changed something in the schema `sequel`, or has put a sequence out of sequeld's reach.
const CHECK_FOREIGN: &str = include_str!("check_foreign.sql");
const CHECK_SCHEMA: &str = include_str!("check_schema.sql");
const CHECK_SEQUENCES: &str = include_str!("check_sequences.sql");

/// If no schema of the session's search path exists, PostgreSQL creates objects in `sequel`. The rows of this
/// transaction and of its subtransactions have no positive age.
const CHECK_CREATION: &str = include_str!("check_creation.sql");

/// The applier may hold a lock on its table `sequences` before a request, so this checks the search path.
const CHECK_PATH: &str = "DO $$BEGIN IF pg_catalog.to_regclass('sequences') = 'sequel.sequences'::regclass THEN \
    RAISE undefined_table USING MESSAGE = 'relation \"sequences\" does not exist'; END IF; END$$";

/// Checks the side effects of a write whose session has this search path.
///
/// # Errors
/// The write cannot be executed by every server.
pub fn check_boundaries(
    effects: &SideEffects,
    statements: &[Statement],
    catalog: &Catalog,
    search_path: &str,
) -> Result<(), Message> {
    let remote = |what: String| {
        Message::error(
            "0A000",
            format!("every server would execute {what}, so the other database would get it several times"),
        )
        .hint("Write to that database directly.")
    };
    if effects.has_remote_command {
        return Err(remote("the command of dblink".to_owned()));
    }
    for (schema, table) in &effects.targets {
        if catalog.is_foreign(schema, table, search_path) {
            return Err(remote(format!("the write to the foreign table {table}")));
        }
        let is_own =
            schema.is_empty() && OWN_TABLES.contains(&table.as_str()) && catalog.table(table).is_none();
        if is_own && !statements.iter().any(|statement| statement.sql.to_ascii_lowercase().contains("create"))
        {
            return Err(Message::error("42P01", format!("relation \"{table}\" does not exist")));
        }
    }
    if effects.waits_for_clock {
        let message =
            "a loop that waits for clock_timestamp() would never end: the clock is constant during a write";
        return Err(Message::error("0A000", message)
            .hint("Bound the loop by a count, or repeat the write in the client."));
    }
    Ok(())
}

/// Checks the settings that a write may change.
///
/// # Errors
/// One of them would end the applier's session.
pub fn check_setters(reach: &Reach) -> Result<(), Message> {
    ENDS_SESSION.iter().find(|name| reach.sets(name)).map_or(Ok(()), |name| Err(ends_session(name)))
}

pub(super) fn ends_session(setting: &str) -> Message {
    Message::error(
        "0A000",
        format!("a write cannot set {setting}, which would end the session that executes all writes"),
    )
}

/// The statements to append to a write, for what only the database can detect: the effects of its own
/// definitions, of rules and of dynamic SQL. `has_own_path` means that its session has set `search_path`.
#[must_use]
pub fn boundary_checks(
    effects: &SideEffects,
    statements: &[Statement],
    catalog: &Catalog,
    has_own_path: bool,
) -> Vec<Statement> {
    let mut has_foreign = catalog.has_foreign_tables();
    let mut may_name_own = effects.is_dynamic
        || effects
            .targets
            .iter()
            .any(|(schema, table)| schema.is_empty() && OWN_TABLES.contains(&table.as_str()));
    let (mut may_lose_sequence, mut may_create) = (false, false);
    let changes_rights = |statement: &Statement| begins_with(&statement.sql, &["reassign", "revoke"]);
    let redefines = statements.iter().any(|statement| statement.redefines() || changes_rights(statement));
    // A check gives the write a transaction of its own, so it is added only where it can fail.
    let mut may_write_foreign = has_foreign && redefines || catalog.may_reach_foreign(effects);
    for statement in statements.iter().filter(|_| redefines) {
        let (text, tokens) = (statement.sql.to_ascii_lowercase(), Tokens::of(&statement.sql));
        // If no schema of the path exists, a table is created in `sequel`.
        may_name_own |= has_own_path || ["search_path", "sequel"].iter().any(|word| text.contains(word));
        may_name_own |= OWN_TABLES.iter().any(|table| text.contains(table))
            || tokens.is_one_of(0, &["alter", "do", "drop"])
                && !tokens.is_one_of(1, &["index", "table", "trigger", "view"]);
        may_write_foreign |= has_foreign
            && tokens.is_one_of(0, &["call", "delete", "do", "insert", "select", "update", "with"]);
        may_create |= tokens.is_one_of(0, &["create", "do"]) && text.contains("create");
        has_foreign |= tokens.is(1, "foreign");
        may_lose_sequence |= ["extension", "owne", "revoke", "schema"].iter().any(|word| text.contains(word));
    }
    // PostgreSQL locks the tables that such a definition would write to.
    may_write_foreign &= !statements.iter().all(|statement| is_stored_code(&statement.sql));
    let has_sequences =
        effects.targets.iter().any(|(schema, table)| schema.is_empty() && table == "sequences")
            && statements.iter().any(|statement| statement.sql.to_ascii_lowercase().contains("sequences"));
    let checks = [
        (may_write_foreign, CHECK_FOREIGN),
        (may_create, CHECK_CREATION),
        (may_name_own, CHECK_SCHEMA),
        (may_lose_sequence, CHECK_SEQUENCES),
        (has_sequences, CHECK_PATH),
    ];
    let needed = checks.into_iter().filter(|(is_needed, _)| *is_needed);
    needed.map(|(_, sql)| Statement { sql: sql.to_owned(), ..Statement::default() }).collect()
}

fn is_stored_code(sql: &str) -> bool {
    begins_with(sql, &["create"]) && {
        let tokens = Tokens::of(sql);
        tokens.is_one_of(if tokens.is(1, "or") { 3 } else { 1 }, &["function", "procedure", "rule", "view"])
    }
}

/// Rejects a statement whose literals sequeld would delimit differently than PostgreSQL does with
/// `standard_conforming_strings = off`.
///
/// # Errors It has a quote that a backslash escapes.
pub fn check_escaped_quotes(sql: &str) -> Result<(), Message> {
    if sql.replace(r"\\", "").contains(r"\'") {
        let message = r"a write cannot contain \' while standard_conforming_strings is off";
        return Err(Message::error("0A000", message).hint("Write '' for a quote in a literal."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_may_reach_a_foreign_table_is_checked_for_it() {
        for (sql, is_reachable, expected) in [
            ("INSERT INTO t VALUES (1)", false, false),
            ("INSERT INTO t VALUES (1)", true, true),
            ("INSERT INTO remote VALUES (1)", false, true),
            ("DO $$BEGIN EXECUTE 'INSERT INTO rem' || 'ote VALUES (1)'; END$$", false, true),
        ] {
            let foreign = serde_json::json!({"schema": "far", "name": "remote", "has_namesake": true, "is_reachable": is_reachable});
            let definitions = serde_json::json!({"tables": [], "functions": [], "foreign": [foreign]});
            let catalog = Catalog::new(serde_json::from_value(definitions).expect("definitions"));
            let statements = [Statement { sql: sql.to_owned(), ..Statement::default() }];
            let checks =
                boundary_checks(&catalog.side_effects(&Tokens::of(sql)), &statements, &catalog, false);
            assert_eq!(checks.iter().any(|check| check.sql == CHECK_FOREIGN), expected, "{sql}");
        }
    }
}
