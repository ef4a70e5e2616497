//! What of a write may come out differently on each server. It is executed all the same, unless the session is strict.
//!
//! Rows have no order of their own in PostgreSQL, and where they stand on the disk differs between servers. Only the words of a statement
//! are looked at, so a warning may be needless, and comparisons of the databases find what is missed.

use squawk_lexer::TokenKind;

use super::{Words, name};

/// Words by which rows get numbers or random values.
const VALUES: &[&str] =
    &["bigserial", "gen_random_uuid", "identity", "nextval", "random", "serial", "smallserial"];

/// Aggregates whose result has the order of their rows.
const AGGREGATES: &[&str] =
    &["array_agg", "json_agg", "json_object_agg", "jsonb_agg", "jsonb_object_agg", "string_agg", "xmlagg"];

/// Window functions whose result depends on the place of a row.
const PLACES: &[&str] = &["first_value", "lag", "last_value", "lead", "nth_value", "ntile", "row_number"];

/// Functions that return their rows in the same order everywhere.
const SERIES: &[&str] = &[
    "generate_series",
    "json_array_elements",
    "json_populate_recordset",
    "json_to_recordset",
    "jsonb_array_elements",
    "jsonb_populate_recordset",
    "jsonb_to_recordset",
    "unnest",
];

/// Texts that PostgreSQL takes for a moment of its own clock, if a time is wanted.
const MOMENTS: &[&str] = &["now", "today", "tomorrow", "yesterday"];

/// The types `date`, `time`, `timestamp`, `timestamptz` and `timetz`.
const TIMES: &[u32] = &[1082, 1083, 1114, 1184, 1266];

const MOMENT: &str =
    "a text such as 'now' is another time on every server, if a time is wanted: write now() or CURRENT_DATE";

/// What a client is warned of in the values of parameters. One whose type is not named may become a time.
#[must_use]
pub fn warning_of_parameters(types: &[u32], values: &[Option<Vec<u8>>]) -> Option<&'static str> {
    let may_be_time = |at: usize| types.get(at).is_none_or(|kind| *kind == 0 || TIMES.contains(kind));
    values
        .iter()
        .enumerate()
        .filter(|(at, _)| may_be_time(*at))
        .find_map(|(_, value)| warning_of_value(value.as_ref()?))
}

fn warning_of_value(value: &[u8]) -> Option<&'static str> {
    MOMENTS.iter().any(|moment| value.trim_ascii().eq_ignore_ascii_case(moment.as_bytes())).then_some(MOMENT)
}

/// What a client is warned of in a statement, or in the statements of a function.
pub(super) fn warning(words: &Words<'_>) -> Option<&'static str> {
    let (mut outer, mut level) = (Vec::new(), Level::default());
    // The word after the last one ends the statement.
    for at in 0..=words.len() {
        let found = match words.kind(at) {
            TokenKind::OpenParen => {
                let inner = level.open(words, at);
                outer.push(std::mem::replace(&mut level, inner));
                None
            }
            TokenKind::CloseParen => {
                let inner = std::mem::replace(&mut level, outer.pop()?);
                level.take_in(&inner);
                inner.warning()
            }
            TokenKind::Semi | TokenKind::Eof => std::mem::take(&mut level).warning(),
            TokenKind::Literal { .. } => warning_of_value(words.text(at).trim_matches('\'').as_bytes()),
            TokenKind::Ident if words.is(at, "query_canceled") => Some(
                "query_canceled happens on one server only, which would go on without the statement: do not catch it",
            ),
            TokenKind::Ident if words.is(at, "tablesample") => {
                Some("TABLESAMPLE chooses other rows on every server: choose them by their keys")
            }
            _ => {
                level.note(words, at);
                None
            }
        };
        if found.is_some() {
            return found;
        }
    }
    None
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Order {
    #[default]
    None,
    /// Rows may be equal in it.
    Partial,
    /// It has a column whose name is that of a key.
    ByKey,
}

/// What a pair of parentheses belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Owner {
    #[default]
    Other,
    /// An aggregate that has the order of its rows.
    Aggregate,
    /// `ARRAY(SELECT …)`.
    Array,
    /// The window of a function that depends on the place of a row.
    Window,
    /// `FROM`, `JOIN` or `USING`.
    Source,
    /// `EXISTS`, for which one row is as good as another.
    Exists,
    /// The arguments of a function that takes `FROM` for a comma.
    Arguments,
}

/// What stands in a statement or in one pair of its parentheses, without those within.
#[derive(Debug, Default)]
struct Level {
    owner: Owner,
    /// `insert`, `update`, `merge` or `alter`.
    verb: Option<&'static str>,
    order: Order,
    /// The first table that it reads.
    table: String,
    selects: bool,
    /// Whether its rows come from a table.
    scans: bool,
    /// Whether it has `FROM`.
    joins: bool,
    /// Whether it takes some of its rows.
    chooses: bool,
    /// Whether it draws numbers or random values.
    draws: bool,
    /// Whether the next window is that of a function which depends on the place of a row.
    places: bool,
    /// Whether it has `WHERE id = value`, and no `OR`.
    has_one_row: bool,
}

impl Level {
    fn open(&mut self, words: &Words<'_>, at: usize) -> Self {
        let follows = |those: &[&str]| words.is_one_of(at.wrapping_sub(1), those);
        self.places |= follows(PLACES);
        let owners: [(&[&str], Owner); 5] = [
            (AGGREGATES, Owner::Aggregate),
            (&["array"], Owner::Array),
            (&["from", "join", "using"], Owner::Source),
            (&["exists"], Owner::Exists),
            (&["extract", "overlay", "substring", "trim"], Owner::Arguments),
        ];
        let owner = if follows(&["over"]) && std::mem::take(&mut self.places) {
            Owner::Window
        } else if self.verb == Some("insert")
            && !self.selects
            && words.is(at + 1, "select")
            && words.text(at - 1) != "="
        {
            Owner::Source
        } else {
            owners.into_iter().find(|(those, _)| follows(those)).map_or(Owner::Other, |(_, owner)| owner)
        };
        Self { owner, ..Self::default() }
    }

    fn take_in(&mut self, inner: &Self) {
        self.draws |= inner.draws;
        self.scans |= inner.owner == Owner::Source && inner.is_unordered();
    }

    fn note(&mut self, words: &Words<'_>, at: usize) {
        let follows = |those: &[&str]| words.is_one_of(at.wrapping_sub(1), those);
        let is_privilege = words.is_one_of(0, &["grant", "revoke"]);
        if self.verb.is_none() && !is_privilege && !follows(&["after", "before", "for", "of", "on", "or"]) {
            self.verb = ["alter", "insert", "merge", "update"].into_iter().find(|verb| words.is(at, verb));
        }
        let is_source =
            words.is_one_of(at, &["from", "join"]) || self.verb == Some("merge") && words.is(at, "using");
        if is_source && !follows(&["distinct"]) && self.owner != Owner::Arguments {
            if !std::mem::replace(&mut self.joins, true) {
                self.table = name(words.text(if words.text(at + 2) == "." { at + 3 } else { at + 1 }));
            }
            self.scans |= words.kind(at + 1) != TokenKind::OpenParen && !words.is_one_of(at + 1, SERIES);
        } else if words.is(at, "by") && follows(&["order"]) {
            self.order = Order::Partial;
        } else if self.order == Order::Partial && is_key(words.text(at), &self.table) {
            self.order = Order::ByKey;
        } else if words.is(at, "where") {
            let at = if words.text(at + 2) == "." && !self.joins { at + 2 } else { at };
            let is_value =
                matches!(words.kind(at + 3), TokenKind::Literal { .. } | TokenKind::PositionalParam { .. });
            self.has_one_row = is_value && words.text(at + 2) == "=" && name(words.text(at + 1)) == "id";
        } else if words.is(at, "or") {
            self.has_one_row = false;
        } else if self.verb == Some("alter") && words.is(at, "default") && follows(&["set"])
            || words.is(at, "generated") && follows(&["add"])
            || words.is(at, "identity") && follows(&["drop", "replica"])
        {
            // The rows that are there stay as they are.
            self.verb = None;
        }
        self.draws |= self.verb == Some("update") && words.is(at, "default") && !words.is(0, "alter");
        self.selects |= words.is(at, "select");
        self.chooses |= words.is_one_of(at, &["fetch", "limit", "offset"])
            || words.is(at, "on") && follows(&["distinct"]);
        self.draws |= words.is_one_of(at, VALUES)
            && !follows(&["add", "alter", "column", "drop", "exists", "table", "to"])
            && (self.verb == Some("alter") || words.kind(at + 1) == TokenKind::OpenParen);
    }

    fn is_unordered(&self) -> bool {
        self.scans && self.order != Order::ByKey && !self.has_one_row
    }

    fn warning(&self) -> Option<&'static str> {
        let may_tie = self.order != Order::ByKey && !self.has_one_row;
        let changes_many = matches!(self.verb, Some("alter" | "update")) && !self.has_one_row;
        Some(if self.chooses && self.selects && self.scans && may_tie && self.owner != Owner::Exists {
            "LIMIT, OFFSET and DISTINCT ON may choose other rows on every server, unless the order ends with a key: ORDER BY …, id"
        } else if self.owner == Owner::Window && may_tie {
            "row_number(), lag() and the like may differ on every server, unless the order ends with a key: OVER (ORDER BY …, id)"
        } else if self.owner == Owner::Aggregate && self.order == Order::None
            || self.owner == Owner::Array && self.is_unordered()
        {
            "array_agg(), string_agg() and the like may have another order on every server: write array_agg(x ORDER BY id)"
        } else if matches!(self.verb, Some("insert" | "merge")) && self.is_unordered() {
            "INSERT … SELECT and MERGE may give rows other numbers or random defaults on every server, unless the order ends with a key: ORDER BY …, id"
        } else if self.draws && (changes_many || self.is_unordered()) {
            "if several rows get numbers or random values, also as a DEFAULT, their order may be another one on every server: fill them one by one"
        } else if self.verb == Some("update") && self.joins && self.scans {
            "UPDATE … FROM may take another match on every server, if a row has several: write SET x = (SELECT …)"
        } else {
            return None;
        })
    }
}

/// Whether a column has the name of a key. `order_id` is one in `orders`, and in other tables it refers to one.
fn is_key(word: &str, table: &str) -> bool {
    let name = name(word);
    let plural = name.strip_suffix("_id").and_then(|stem| table.strip_prefix(stem));
    matches!(name.as_str(), "id" | "uuid") || matches!(plural, Some("" | "s" | "es"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_without_an_order_are_warned_of_by_name() {
        for (sql, name) in [
            ("DELETE FROM t WHERE id IN (SELECT id FROM t LIMIT 5)", "LIMIT"),
            ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY random() LIMIT 5)", "LIMIT"),
            ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY paid LIMIT 5)", "LIMIT"),
            ("UPDATE t SET a = 1 WHERE id = (SELECT id FROM t ORDER BY rank LIMIT 1 FOR UPDATE)", "LIMIT"),
            ("INSERT INTO t SELECT (SELECT a FROM v LIMIT 1) FROM u ORDER BY id", "LIMIT"),
            ("INSERT INTO t SELECT DISTINCT ON (a) a, b FROM u ORDER BY a", "DISTINCT ON"),
            ("INSERT INTO t (a) SELECT a FROM u", "INSERT"),
            ("INSERT INTO t (a) (SELECT a FROM u)", "INSERT"),
            ("INSERT INTO t (a) SELECT a FROM (SELECT a FROM u) v", "INSERT"),
            ("WITH gone AS (DELETE FROM u RETURNING a) INSERT INTO t (a) SELECT a FROM gone", "INSERT"),
            ("MERGE INTO t USING u ON t.a = u.a WHEN NOT MATCHED THEN INSERT (a) VALUES (u.a)", "MERGE"),
            ("INSERT INTO t (a) SELECT a FROM u ORDER BY created", "INSERT"),
            ("DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY customer_id LIMIT 5)", "LIMIT"),
            ("UPDATE t SET token = DEFAULT", "DEFAULT"),
            ("UPDATE t SET a = (SELECT jsonb_object_agg(a, b) FROM u)", "string_agg"),
            ("ALTER TABLE t ADD COLUMN number bigserial", "numbers"),
            ("UPDATE t SET v = floor(random() * 6) WHERE a < 9", "random"),
            ("UPDATE t SET v = random() WHERE id = 9 OR a = 1", "random"),
            ("CREATE TABLE v AS SELECT a, gen_random_uuid() FROM t", "random"),
            ("UPDATE t SET at = 'now' WHERE id = 7", "'now'"),
            ("UPDATE t SET a = u.a FROM u WHERE u.b = t.b", "UPDATE … FROM"),
            ("UPDATE t SET a = (SELECT string_agg(b, ',') FROM u)", "string_agg"),
            ("UPDATE t SET a = ARRAY(SELECT b FROM u)", "array_agg"),
            ("INSERT INTO t SELECT row_number() OVER () FROM u ORDER BY id", "row_number"),
            ("DELETE FROM t WHERE id IN (SELECT id FROM t TABLESAMPLE SYSTEM (1))", "TABLESAMPLE"),
            ("BEGIN DELETE FROM v; INSERT INTO t SELECT a FROM u; END", "INSERT"),
        ] {
            let found = warning(&Words::of(sql));
            assert!(found.is_some_and(|found| found.contains(name)), "{sql}: {found:?}");
        }
    }

    #[test]
    fn a_parameter_may_be_a_moment_unless_it_is_a_text() {
        let now = [None, Some(b"Now".to_vec())];
        assert_eq!(warning_of_parameters(&[], &now), Some(MOMENT));
        assert_eq!(warning_of_parameters(&[25, 1184], &now), Some(MOMENT));
        assert_eq!(warning_of_parameters(&[1184, 25], &now), None);
    }

    #[test]
    fn what_is_the_same_everywhere_is_not() {
        for sql in [
            "UPDATE t SET a = 1 WHERE id = (SELECT id FROM t ORDER BY rank, id LIMIT 1)",
            "INSERT INTO t (a) SELECT a FROM shop.orders ORDER BY a, order_id",
            "ALTER TABLE t ADD FOREIGN KEY (u) REFERENCES u ON UPDATE SET DEFAULT",
            "INSERT INTO t (a) VALUES (random()), ((SELECT max(a) FROM u))",
            "INSERT INTO t (a) SELECT random() FROM generate_series(1, 9)",
            "INSERT INTO t (a) SELECT 1 WHERE NOT EXISTS (SELECT FROM t LIMIT 1)",
            "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET a = 1 WHERE t.a IS DISTINCT FROM 1",
            "UPDATE t SET n = n + 1, serial = extract(year FROM at)",
            "UPDATE t SET token = gen_random_uuid() WHERE id = $1",
            "UPDATE t SET a = v.a FROM (VALUES (1, 2)) v (id, a) WHERE v.id = t.id",
            "UPDATE t SET a = (SELECT array_agg(b ORDER BY b) FROM u)",
            "CREATE TABLE t (id serial, u int REFERENCES u ON UPDATE CASCADE, r uuid DEFAULT gen_random_uuid())",
            "ALTER TABLE t ALTER id SET DEFAULT nextval('s')",
            "ALTER TABLE t ALTER id ADD GENERATED ALWAYS AS IDENTITY",
            "UPDATE t SET token = gen_random_uuid() WHERE \"t\".\"id\" = $1",
            "ALTER TABLE t ADD COLUMN serial text",
            "REVOKE INSERT, UPDATE ON t FROM clerk",
            ") (",
        ] {
            assert_eq!(warning(&Words::of(sql)), None, "{sql}");
        }
    }
}
