//! Rewrites a write to be deterministic, or rejects it.

use std::cell::OnceCell;
use std::ops::Range;

use squawk_lexer::TokenKind;

use super::bodies::{Body, MAX_BODY_DEPTH, bodies, body, is_scalar};
use super::boundaries::{ENDS_SESSION, ends_session};
use super::handlers::{RERAISE, catches_missing_extension, unguarded};
use super::kind::LARGE_OBJECTS;
use super::locks::{calls_unwrapped, is_wrapper};
use super::warnings::{Text, warning};
use super::{Catalog, Dialect, SideEffects, Tokens, casts, clock_words, times, unescaped};
use crate::wire::Message;

/// A statement that every database executes identically.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Write {
    /// The statement.
    pub sql: String,
    /// A warning, if its results may still differ.
    pub warning: Option<String>,
    /// Its side effects.
    pub effects: SideEffects,
}

/// PostgreSQL's functions whose result depends on the server, the session or the clock.
const NON_DETERMINISTIC: &[&str] = &[
    "array_sample",
    "array_shuffle",
    "gen_random_bytes",
    "gen_salt",
    "inet_client_addr",
    "inet_client_port",
    "inet_server_addr",
    "inet_server_port",
    "lo_creat",
    "lo_create",
    "lo_export",
    "lo_from_bytea",
    "lo_import",
    "moddatetime",
    "mxid_age",
    "normal_rand",
    "pg_backend_pid",
    "pg_blocking_pids",
    "pg_cancel_backend",
    "pg_conf_load_time",
    "pg_database_size",
    "pg_export_snapshot",
    "pg_indexes_size",
    "pg_is_in_recovery",
    "pg_logical_emit_message",
    "pg_my_temp_schema",
    "pg_notification_queue_usage",
    "pg_postmaster_start_time",
    "pg_table_size",
    "pg_tablespace_size",
    "pg_terminate_backend",
    "pg_total_relation_size",
    "pgp_pub_encrypt",
    "pgp_pub_encrypt_bytea",
    "pgp_sym_encrypt",
    "pgp_sym_encrypt_bytea",
    "uuid_generate_v1",
    "uuid_generate_v1mc",
    "uuid_generate_v4",
    "uuidv4",
    "uuidv7",
    "version",
];

/// The prefixes of more such functions. Whether an advisory lock is free depends on one server's sessions.
const NON_DETERMINISTIC_PREFIXES: &[&str] = &[
    "pg_control_",
    "pg_current_",
    "pg_last_",
    "pg_ls_",
    "pg_read_",
    "pg_relation_file",
    "pg_relation_size",
    "pg_stat_file",
    "pg_stat_get_",
    "pg_try_advisory_",
    "pg_xact_",
    "txid_",
];

const SESSION_LOCKS: &[&str] = &[
    "pg_advisory_lock",
    "pg_advisory_lock_shared",
    "pg_advisory_unlock",
    "pg_advisory_unlock_all",
    "pg_advisory_unlock_shared",
];

/// Columns that expose the physical location or version of a row.
const SYSTEM_COLUMNS: &[&str] = &["ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"];

/// Functions without arguments that take their result from the request, if they are those of sequeld's
/// schema.
pub(super) const REQUEST_FUNCTIONS: &[&str] = &[
    "clock_timestamp",
    "gen_random_uuid",
    "now",
    "statement_timestamp",
    "timeofday",
    "transaction_timestamp",
];

/// The lookahead for the end of an argument. Without a limit, nested calls would take quadratic time.
const MAX_ARGUMENT_TOKENS: usize = 256;

/// Functions with arguments that sequeld overrides. The built-in `age()` reads the clock, and
/// `current_setting()` reveals whether the session ever had a setting.
const SESSION_FUNCTIONS: &[&str] = &["age", "current_setting"];

/// Checks a statement, and rewrites it to use the request's time.
///
/// # Errors
///
/// It is non-deterministic.
pub fn write(dialect: Dialect, sql: &str, catalog: &Catalog) -> Result<Write, Message> {
    if dialect == Dialect::Sqlite {
        if super::begins_with(sql, &["alter"]) {
            check_rename(sql)?;
        }
        // SQLite stores tables in key order, and its non-deterministic functions are overridden.
        return Ok(Write { sql: sql.to_owned(), ..Write::default() });
    }
    let tokens = Tokens::of(sql);
    check(&tokens)?;
    let mut found = warning(&tokens, catalog, Text::Statement);
    let bodies = bodies(&tokens);
    let kind = if !bodies.is_empty() && is_scalar(&tokens) { Text::Scalar } else { Text::Body };
    for (_, body) in bodies {
        let Some(Body { text, .. }) = body else {
            found = Some(
                "a body with escapes or in several literals cannot be checked, and may differ \
                between servers: quote it with $$"
                    .to_owned(),
            );
            continue;
        };
        let inner = Tokens::of(&text);
        if let Some(name) = inner.call(LARGE_OBJECTS) {
            let message = format!(
                "a function cannot call {name}(), which would change large objects on one server only"
            );
            return Err(Message::error("0A000", message).hint("Keep the data in a column of the type bytea."));
        }
        match check(&inner) {
            Err(error) if tokens.is(0, "do") => return Err(error),
            // A function may be meant for reads.
            Err(error) => found = Some(format!("{}: call this function in reads only", error.message)),
            Ok(()) if catches_missing_extension(&inner) => {
                found =
                    Some("the handler may hide that an extension is missing on some servers only".to_owned());
            }
            Ok(()) => found = found.or_else(|| warning(&inner, catalog, kind)),
        }
    }
    Ok(Write {
        sql: rewritten(sql, &tokens, None, catalog, 0),
        warning: found,
        effects: catalog.side_effects(&tokens),
    })
}

/// SQLite's authorizer is not told the new name of a table.
fn check_rename(sql: &str) -> Result<(), Message> {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let is_reserved = |at| {
        let name = tokens.text(at).trim_start_matches(['"', '\'', '`', '[']).to_ascii_lowercase();
        tokens.follows(at, &["to"]) && tokens.follows(at - 1, &["rename"]) && name.starts_with("_sequel_")
    };
    if (0..tokens.len()).any(is_reserved) {
        return Err(Message::error("42501", "tables whose names begin with _sequel_ belong to sequeld"));
    }
    Ok(())
}

/// Whether the warnings of a statement depend on the definitions. Those of a plain definition do not, so a
/// migration does not have the catalog read after each of its steps.
#[must_use]
pub fn needs_catalog(tokens: &Tokens<'_>) -> bool {
    !tokens.is_one_of(0, &["alter", "comment", "create", "drop", "grant", "revoke"])
        || tokens.have(&["select"])
        || tokens.is(0, "alter") && tokens.have(&["default", "using"])
        || !bodies(tokens).is_empty()
}

/// The first non-deterministic function or column in a text.
pub(super) fn non_deterministic(tokens: &Tokens<'_>) -> Option<String> {
    let upsert = OnceCell::new();
    let is_upsert = || *upsert.get_or_init(|| tokens.have(&["conflict"]));
    (0..tokens.len()).filter(|&at| tokens.is_name(at)).find_map(|at| {
        let word = tokens.unquoted(at);
        if tokens.kind(at + 1) != TokenKind::OpenParen {
            // After an upsert, this indicates whether the row is new, which is deterministic.
            let is_new = tokens.is_named(at, &["xmax"])
                && (tokens.text(at + 1), tokens.text(at + 2)) == ("=", "0")
                && is_upsert();
            return (tokens.is_named(at, SYSTEM_COLUMNS) && !is_new).then(|| word.to_owned());
        }
        let first = tokens.qualified(at);
        let is_table = tokens.follows(first, &["exists", "into", "references", "table", "view"])
            || tokens.is(0, "drop")
            || tokens.follows(first, &["on"]) && (tokens.is(1, "index") || tokens.is(2, "index"));
        let differs = tokens.is_named(at, NON_DETERMINISTIC)
            || tokens.begins_with_one_of(at, NON_DETERMINISTIC_PREFIXES);
        (differs && !is_table && !is_wrapper(tokens, at)).then(|| format!("{word}()"))
    })
}

/// Rejects non-deterministic features.
fn check(tokens: &Tokens<'_>) -> Result<(), Message> {
    if tokens.is(0, "declare")
        && (1..tokens.len()).any(|at| tokens.is(at - 1, "with") && tokens.is(at, "hold"))
    {
        return Err(Message::error("0A000", "a cursor WITH HOLD cannot be part of a write")
            .hint("Declare it in a message of its own."));
    }
    if let Some(name) = non_deterministic(tokens) {
        let hint = if name.eq_ignore_ascii_case("moddatetime()") {
            "Write a trigger function that sets the column to now()."
        } else if name.ends_with("()") {
            "Query the value first, and send it with the statement; for random identifiers, use gen_random_uuid()."
        } else {
            "Identify rows by a key."
        };
        return Err(Message::error("0A000", format!("{name} is non-deterministic")).hint(hint));
    }
    if tokens.is(0, "execute") {
        let message = format!("this session has no statement {} from PREPARE", tokens.text(1));
        return Err(Message::error("26000", message));
    }
    if let Some(name) = calls_unwrapped(tokens, SESSION_LOCKS) {
        return Err(Message::error(
            "0A000",
            format!("{name}() cannot be part of a write, which another session executes"),
        )
        .hint("Call it in a message of its own."));
    }
    let is_own = |at| tokens.is(at, "sequel") || tokens.text(at) == "\"sequel\"";
    for at in 0..tokens.len() {
        let prepares = tokens.is(at, "prepare") && (tokens.is(at + 2, "as") || tokens.text(at + 2) == "(");
        if (prepares || tokens.is(at, "deallocate"))
            && tokens.is_name(at + 1)
            && at > 0
            && tokens.begins_statement(at)
        {
            let command = tokens.text(at).to_ascii_uppercase();
            let message = format!("{command} cannot be part of a write, which another session executes");
            return Err(Message::error("0A000", message));
        }
        if tokens.follows(at, &["set"]) && tokens.is_named(at, ENDS_SESSION) && is_routine(tokens) {
            return Err(ends_session(tokens.unquoted(at)));
        }
        if is_own(at) && tokens.is_one_of(0, &["release", "rollback", "savepoint"]) {
            return Err(Message::error("42939", "the savepoint sequel belongs to sequeld")
                .hint("Choose another name."));
        }
        let is_inside = is_own(at)
            && tokens.kind(at + 1) == TokenKind::Dot
            && !is_wrapper(tokens, at + 2)
            && !tokens.is_named(at + 2, REQUEST_FUNCTIONS)
            && !tokens.is_named(at + 2, &["set_config"])
            && !tokens.is_named(at + 2, SESSION_FUNCTIONS);
        if is_inside || tokens.is(at, "schema") && is_own(at + 1) {
            return Err(Message::error("42501", "the schema sequel belongs to sequeld")
                .hint("It holds the position of this database in the log."));
        }
    }
    Ok(())
}

fn is_routine(tokens: &Tokens<'_>) -> bool {
    (1..4).any(|at| tokens.is_one_of(at, &["function", "procedure", "routine"]))
}

/// The statement with the time and the identifiers of the request, and with guarded exception handlers.
/// Functions are named with their schema, because a later `search_path` may not have it.
fn rewritten(
    sql: &str,
    tokens: &Tokens<'_>,
    definition: Option<&Tokens<'_>>,
    catalog: &Catalog,
    depth: usize,
) -> String {
    let mut edits = casts::guards(sql, tokens, definition, &catalog.column_types);
    edits.extend(times::edits(tokens));
    edits.extend(clock_words::plain_literals(sql, tokens));
    edits.extend((0..tokens.len()).filter_map(|at| function_of_request(tokens, at, depth > 0)));
    for (at, body) in bodies(tokens).into_iter().filter(|_| depth < MAX_BODY_DEPTH) {
        let Some(body) = body else { continue };
        edits.push((
            tokens.range(at),
            body.quoted(&rewritten(&body.text, &Tokens::of(&body.text), Some(tokens), catalog, depth + 1)),
        ));
    }
    if depth > 0 {
        edits.extend(nested_definitions(sql, tokens, catalog, depth));
        edits.extend((0..tokens.len()).filter_map(|at| dynamic_times(tokens, at)));
        let ends = unguarded(tokens).into_iter().map(|at| tokens.range(at).end);
        edits.extend(ends.map(|end| (end..end, RERAISE.to_owned())));
    }
    edited(sql, edits)
}

/// The edit for the time keywords of the `EXECUTE` at this token, if its statement is one literal.
fn dynamic_times(tokens: &Tokens<'_>, execute: usize) -> Option<(Range<usize>, String)> {
    let at = execute + if tokens.is_call(execute + 1, &["format"]) { 3 } else { 1 };
    let literal =
        (tokens.is(execute, "execute") && tokens.text(at + 1) != "|").then(|| body(tokens, at))??;
    let edits = times::edits(&Tokens::of(&literal.text));
    (!edits.is_empty()).then(|| (tokens.range(at), literal.quoted(&edited(&literal.text, edits))))
}

/// The edits for the functions that a body creates, and for the blocks that it executes.
fn nested_definitions(
    sql: &str,
    tokens: &Tokens<'_>,
    catalog: &Catalog,
    depth: usize,
) -> Vec<(Range<usize>, String)> {
    let (mut edits, mut first) = (Vec::new(), None);
    for at in 1..=tokens.len() {
        if first.is_none() && tokens.is_one_of(at, &["create", "do"]) && tokens.begins_statement(at) {
            first = Some(tokens.range(at).start);
        } else if matches!(tokens.kind(at), TokenKind::Semi | TokenKind::Eof)
            && let Some(start) = first.take()
        {
            let place = start..tokens.range(at - 1).end;
            let statement = unescaped(&sql[place.clone()]);
            let own = Tokens::of(&statement);
            if depth < MAX_BODY_DEPTH && !bodies(&own).is_empty() {
                edits.push((place, rewritten(&statement, &own, None, catalog, depth + 1)));
            }
        }
    }
    edits
}

/// The edit that makes a call one of sequeld's schema.
fn function_of_request(tokens: &Tokens<'_>, at: usize, is_body: bool) -> Option<(Range<usize>, String)> {
    let first = tokens.qualified(at);
    let is_defined = tokens.follows(first, &["function", "routine"])
        || tokens.follows(first, &["exists"]) && tokens.is(0, "drop");
    // A function may have a search path of its own.
    let is_own =
        tokens.is_named(first, &["pg_catalog"]) || is_body && tokens.is_named(first, &["current_setting"]);
    if tokens.is_call(at, SESSION_FUNCTIONS) && is_own && !is_defined {
        let is_replaced = !tokens.is_named(at, &["age"]) || has_one_argument(tokens, at);
        return is_replaced
            .then(|| (tokens.range(first).start..tokens.range(at).start, "sequel.".to_owned()));
    }
    if !tokens.is_call(at, REQUEST_FUNCTIONS) || tokens.text(at + 2) != ")" || is_defined {
        return None;
    }
    // pgcrypto has a gen_random_uuid() of its own, in whichever schema it is installed.
    let is_replaced =
        first == at || tokens.is_named(first, &["pg_catalog"]) || tokens.is_named(at, &["gen_random_uuid"]);
    is_replaced.then(|| (tokens.range(first).start..tokens.range(at).start, "sequel.".to_owned()))
}

fn has_one_argument(tokens: &Tokens<'_>, function: usize) -> bool {
    let mut depth = 0_usize;
    for at in (function + 2..tokens.len()).take(MAX_ARGUMENT_TOKENS) {
        match tokens.kind(at) {
            TokenKind::OpenParen | TokenKind::OpenBracket => depth += 1,
            TokenKind::CloseParen | TokenKind::CloseBracket if depth > 0 => depth -= 1,
            // The age of a transaction id is another function.
            TokenKind::CloseParen => {
                return !tokens.is_one_of(at - 1, &["datfrozenxid", "relfrozenxid", "xid", "xmin"]);
            }
            TokenKind::Comma if depth == 0 => return false,
            _ => {}
        }
    }
    false
}

/// Applies edits to a text. An edit that overlaps an earlier one is ignored.
pub(super) fn edited(sql: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_by_key(|(place, _)| place.start);
    let (mut changed, mut copied) = (String::with_capacity(sql.len()), 0);
    for (place, new) in edits {
        if place.start >= copied {
            changed.push_str(&sql[copied..place.start]);
            changed.push_str(&new);
            copied = place.end;
        }
    }
    changed + &sql[copied..]
}

#[cfg(test)]
mod tests;
