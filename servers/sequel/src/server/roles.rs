//! Rejects writes that change roles while two servers of the log share one PostgreSQL. Roles belong to all of
//! its databases, so the write would succeed for the first server and stop the other.

use std::collections::BTreeMap;

use squawk_lexer::TokenKind;

use super::servers::ServerInfo;
use crate::core::request::Request;
use crate::sql::{Tokens, begins_with, block_body};
use crate::wire::Message;

/// Whether a request creates, alters or drops a role, or changes a membership.
pub(super) fn changes_roles(request: &Request) -> bool {
    request.statements().iter().any(|statement| {
        if begins_with(&statement.sql, &["do"]) {
            return executable_text(&statement.sql)
                .split(';')
                .map(Tokens::of)
                .any(|tokens| (0..tokens.len()).any(|at| is_role_statement(&tokens, at)));
        }
        begins_with(&statement.sql, &["create", "alter", "drop", "grant", "revoke"])
            && is_role_statement(&Tokens::of(&statement.sql), 0)
    })
}

/// The text of a `DO` without quotes. Its literals are kept only if it may execute them.
fn executable_text(sql: &str) -> String {
    let body = block_body(&Tokens::of(sql));
    let executes = |tokens: &Tokens<'_>| {
        (0..tokens.len())
            .any(|at| tokens.is(at, "execute") || tokens.is(at, "do") && tokens.begins_statement(at))
    };
    match body.as_deref().map(Tokens::of).filter(|tokens| !executes(tokens)) {
        Some(tokens) => {
            let code = (0..tokens.len()).filter(|&at| !matches!(tokens.kind(at), TokenKind::Literal { .. }));
            code.map(|at| tokens.text(at)).collect::<Vec<_>>().join(" ")
        }
        None => sql.replace(['$', '\''], " "),
    }
}

fn is_role_statement(tokens: &Tokens<'_>, at: usize) -> bool {
    if tokens.is_one_of(at, &["grant", "revoke"]) {
        return !tokens.have(&["on", "privileges"]);
    }
    tokens.is_one_of(at, &["create", "alter", "drop"])
        && tokens.is_one_of(at + 1, &["role", "user", "group"])
        && !tokens.is(at + 2, "mapping")
        && (at == 0 || !tokens.have(&["table"]))
}

/// The error for such a request, if two of these servers share a PostgreSQL.
pub(super) fn refusal(servers: &BTreeMap<String, (ServerInfo, bool)>) -> Option<Message> {
    servers.iter().find_map(|(name, server)| {
        let (other, _) = servers.iter().find(|(_, other)| share_postgres(server, other))?;
        let message =
            format!("roles cannot be changed through sequeld: {name} and {other} share one PostgreSQL");
        let hint = "Run the statement directly on each PostgreSQL, or give each server its own.";
        Some(Message::error("0A000", message).hint(hint))
    })
}

/// Clones of one data directory have the same system identifier too, but another start time. That time is
/// current only for servers that serve.
fn share_postgres((a, a_runs): &(ServerInfo, bool), (b, b_runs): &(ServerInfo, bool)) -> bool {
    let both_serve = *a_runs && *b_runs && a.serving && b.serving;
    a.instance.as_ref().zip(b.instance.as_ref()).is_some_and(|(a, b)| {
        a.system == b.system && a.database != b.database && (a.started == b.started || !both_serve)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::Work;
    use crate::sql::Statement;
    use crate::storage::Instance;

    #[test]
    fn clones_of_one_data_directory_are_not_a_shared_postgresql() {
        let server = |database: &str, started: &str, runs| {
            let instance = Instance {
                system: "7".to_owned(),
                database: database.to_owned(),
                started: started.to_owned(),
            };
            (
                database.to_owned(),
                (ServerInfo { instance: Some(instance), serving: true, ..ServerInfo::default() }, runs),
            )
        };
        let is_refused = |other| refusal(&BTreeMap::from([server("a", "noon", true), other])).is_some();
        assert!(is_refused(server("b", "noon", true)));
        assert!(!is_refused(server("b", "dawn", true)));
        assert!(is_refused(server("b", "dawn", false)), "PostgreSQL may have restarted since");
    }

    #[test]
    fn role_statements_are_recognized() {
        let changes = |sql: &str| {
            let statement = Statement { sql: sql.to_owned(), ..Statement::default() };
            changes_roles(&Request { work: Work::Statements(vec![statement]), ..Request::default() })
        };
        for sql in [
            "/* first */ create user ann",
            "ALTER ROLE ann SET work_mem = '1MB'",
            "DROP GROUP staff",
            "GRANT staff TO ann",
            "DO 'BEGIN CREATE ROLE ann PASSWORD '';''; END'",
            "DO $$BEGIN IF true THEN EXECUTE 'CREATE ROLE ann'; END IF; END$$",
        ] {
            assert!(changes(sql), "{sql}");
        }
        for sql in [
            "GRANT SELECT ON t TO ann",
            "CREATE USER MAPPING FOR ann SERVER s",
            "ALTER TABLE t DROP role",
            "DO $$BEGIN INSERT INTO audit VALUES ('grant'); RAISE NOTICE 'create user'; END$$",
            "DO $$BEGIN ALTER TABLE t DROP role; GRANT ALL ON t TO ann; END$$",
            "INSERT INTO t VALUES ('CREATE ROLE ann')",
        ] {
            assert!(!changes(sql), "{sql}");
        }
    }
}
