//! Finds the statements that do nothing if their `SKIP LOCKED` skips every row.

use crate::sql::{Tokens, name};

/// The maximum nesting of subqueries, which bounds the recursion.
const MAX_DEPTH: usize = 8;

/// Keywords by which a query may have rows although one of its sources or conditions has none.
const WIDENING: &[&str] = &[
    "between", "case", "distinct", "except", "full", "group", "having", "left", "not", "or", "right", "union",
];

/// The command tag of a statement for the case that all rows are locked; `None` unless it certainly returns and
/// changes no row then.
#[must_use]
pub fn tag_without_rows(tokens: &Tokens<'_>) -> Option<&'static str> {
    query(tokens, 0, Vec::new(), 0)
}

/// The same for the query that begins at `first`. `empty` names the `WITH` queries that have no rows.
fn query(tokens: &Tokens<'_>, first: usize, mut empty: Vec<String>, depth: usize) -> Option<&'static str> {
    let level = (depth < MAX_DEPTH).then(|| level(tokens, first))?;
    let verbs = ["delete", "insert", "merge", "select", "update"];
    let (with, rest) = level.split_at(level.iter().position(|&at| tokens.is_one_of(at, &verbs))?);
    if !with.is_empty() && (!tokens.is(first, "with") || tokens.is(first + 1, "recursive")) {
        return None;
    }
    for part in with.get(1..).into_iter().flat_map(|parts| parts.split(|&at| tokens.text(at) == ",")) {
        let (called, start) = (name(tokens.text(*part.first()?)), part.last()? + 1);
        match query(tokens, start, empty.clone(), depth + 1) {
            Some(_) => empty.push(called),
            None if tokens.is(start, "select") => empty.retain(|outer| *outer != called),
            None => return None,
        }
    }
    let has = |words: &[&str]| rest.iter().any(|&at| tokens.is_one_of(at, words));
    let tags = [("select", "SELECT 0"), ("update", "UPDATE 0"), ("delete", "DELETE 0")];
    let (verb, tag) = tags.into_iter().find(|(verb, _)| tokens.is(rest[0], verb) && !has(&["into"]))?;
    if rest.iter().any(|&at| tokens.is(at, "skip") && tokens.is(at + 1, "locked")) {
        return Some(tag);
    }
    if has(WIDENING) || verb == "select" && may_aggregate(tokens, rest) {
        return None;
    }
    let is_empty = |at| tokens.text(at) == "(" && query(tokens, at + 1, empty.clone(), depth + 1).is_some();
    let rest = rest.split(|&at| tokens.is_one_of(at, &["limit", "offset", "order", "returning"])).next()?;
    let mut clauses = rest.split(|&at| tokens.is(at, "where"));
    let has_empty_source = clauses.next()?.iter().skip(3).any(|&at| {
        let is_named = empty.contains(&name(tokens.text(at))) && !matches!(tokens.text(at + 1), "." | "(");
        tokens.follows(at, &["from", "join", "using"]) && (is_named || is_empty(at))
    });
    let terms = clauses.next().unwrap_or_default().split(|&at| tokens.is(at, "and"));
    let is_false =
        |&at: &usize| (tokens.text(at - 1) == "=" || tokens.follows(at, &["any", "in"])) && is_empty(at);
    (has_empty_source || terms.filter_map(<[usize]>::last).any(is_false)).then_some(tag)
}

/// Whether a `SELECT` may call an aggregate, which returns a row for none. A plain column rules that out.
fn may_aggregate(tokens: &Tokens<'_>, select: &[usize]) -> bool {
    let column = tokens.last_part(select[0] + 1);
    let is_constant = tokens.is_constant(column)
        || tokens
            .begins_with_one_of(column, &["current_", "localtime", "session_user", "system_user", "user"]);
    let is_column = tokens.text(column) == "*" || tokens.is_name(column) && !is_constant;
    !(is_column && (tokens.text(column + 1) == "," || tokens.is(column + 1, "from")))
}

/// The tokens of the query that begins at `first`. An opening parenthesis stands for all that it encloses.
fn level(tokens: &Tokens<'_>, first: usize) -> Vec<usize> {
    let (mut level, mut depth) = (Vec::new(), 0_usize);
    for at in first..tokens.len() {
        match tokens.text(at) {
            ")" | ";" if depth == 0 => break,
            ")" => depth -= 1,
            text => {
                level.extend((depth == 0).then_some(at));
                depth += usize::from(text == "(");
            }
        }
    }
    level
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_has_no_rows_only_if_all_of_them_depend_on_the_locked_ones() {
        for (sql, expected) in [
            ("@", Some("SELECT 0")),
            ("UPDATE t SET a = 1 WHERE id = (@) RETURNING id", Some("UPDATE 0")),
            ("DELETE FROM t WHERE id IN (@) AND a;", Some("DELETE 0")),
            ("DELETE FROM t USING (@) q WHERE q.id = t.id", Some("DELETE 0")),
            ("WITH q AS (@), u AS (UPDATE t SET a = 1 FROM q) SELECT id, f(a) FROM q", Some("SELECT 0")),
            ("WITH q AS (@), u AS (UPDATE t SET a = 1) SELECT id FROM q", None),
            ("WITH t AS (@) DELETE FROM t", None),
            ("UPDATE t SET a = (@)", None),
            ("DELETE FROM t WHERE id NOT IN (@)", None),
            ("DELETE FROM t WHERE a OR id IN (@)", None),
            ("DELETE FROM t WHERE id IN (@) IS FALSE", None),
            ("SELECT count(*) FROM (@) q", None),
            ("SELECT NULL, count(*) FROM (@) q", None),
            ("SELECT a FROM t LEFT JOIN (@) q ON true", None),
            ("SELECT (@)", None),
            ("DECLARE c CURSOR FOR @", None),
            ("WITH , SELECT", None),
        ] {
            let sql = sql.replace('@', "SELECT id FROM t WHERE NOT a LIMIT 1 FOR UPDATE SKIP LOCKED");
            assert_eq!(tag_without_rows(&Tokens::of(&sql)), expected, "{sql}");
        }
    }
}
