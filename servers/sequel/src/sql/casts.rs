//! Keeps a write from reading the clock by a cast of a stored or computed text, such as `note::date`.
//!
//! The operand gets a *guard*, which fails on every server if its value has a clock word. The guard uses only
//! PostgreSQL's own functions, so servers of all versions execute it alike.

use std::collections::HashSet;
use std::ops::Range;

use serde::Deserialize;
use squawk_lexer::TokenKind;

use super::bodies::body;
use super::effects::Verb;
use super::times::{ends_expression, is_time_keyword};
use super::{ClockWord, Tokens, name};

/// PostgreSQL quotes this as the invalid value in its error.
const REFUSAL: &str = "each server would read its own clock: use a function for the text ";

const TIME_TYPES: &[&str] = &[
    "date",
    "datemultirange",
    "daterange",
    "time",
    "timestamp",
    "timestamptz",
    "timetz",
    "tsmultirange",
    "tsrange",
    "tstzmultirange",
    "tstzrange",
];
const TEXT_TYPES: &[&str] = &["bpchar", "char", "character", "citext", "text", "varchar"];

/// Functions that may return a text, and may be evaluated twice.
const PURE: &[&str] = &[
    "btrim",
    "cast",
    "coalesce",
    "concat",
    "concat_ws",
    "current_setting",
    "format",
    "greatest",
    "initcap",
    "json_extract_path_text",
    "jsonb_extract_path_text",
    "least",
    "left",
    "lower",
    "ltrim",
    "max",
    "min",
    "nullif",
    "regexp_replace",
    "replace",
    "reverse",
    "right",
    "rtrim",
    "split_part",
    "string_to_array",
    "substr",
    "substring",
    "translate",
    "trim",
    "upper",
    "varchar",
];

/// The longest operand that gets a guard. Without a limit, nested casts would take quadratic space.
const MAX_OPERAND_TOKENS: usize = 64;

/// Names by their types.
#[derive(Deserialize, Debug, Default)]
pub(super) struct Types {
    /// Columns or variables that are texts, and those that are times. Namesakes are in both.
    texts: HashSet<String>,
    times: HashSet<String>,
    /// Domains over times.
    domains: HashSet<String>,
}

/// The casts of a statement or of a body.
struct Casts<'a> {
    tokens: &'a Tokens<'a>,
    columns: &'a Types,
    variables: Types,
    /// Whether it is the body of a function, whose `$1` may be a text.
    has_text_parameter: bool,
}

/// The edits for a text. `definition` is the statement whose body it is, if any.
pub(super) fn guards(
    sql: &str,
    tokens: &Tokens<'_>,
    definition: Option<&Tokens<'_>>,
    columns: &Types,
) -> Vec<(Range<usize>, String)> {
    let has_text_parameter = definition.is_some_and(|own| own.have(TEXT_TYPES));
    let mut casts = Casts { tokens, columns, variables: Types::default(), has_text_parameter };
    definition.into_iter().flat_map(|own| [own, tokens]).for_each(|own| casts.declare(own));
    let operands: Vec<_> = (1..tokens.len()).filter_map(|at| casts.operand(at)).collect();
    if operands.is_empty() || sql.contains(REFUSAL) {
        return Vec::new();
    }
    let is_ddl = definition.is_none() && tokens.is_one_of(0, &["alter", "create"]);
    // Indexes and generated columns must stay immutable, and PostgreSQL refuses casts of texts in them.
    let is_evaluated =
        !is_ddl || tokens.have(&["select"]) || tokens.have(&["using"]) && tokens.have(&["type"]);
    // A guard would hide a cast of a time from an index, so code for reads gets one only for a known text.
    let is_for_writes = definition.map_or(!is_ddl || tokens.is(1, "table"), |own| {
        own.is(0, "do")
            || own.have(&["trigger"])
            || (0..tokens.len()).any(|at| Verb::at(tokens, at).is_some())
    }) && !tokens.have(&["conflict"]);
    let mut edits = Vec::new();
    for operand in operands {
        let Range { start, end } = tokens.range(operand.start).start..tokens.range(operand.end - 1).end;
        if casts.is_late_now(operand.clone(), definition.is_some()) {
            edits.push((start..end, " sequel.now()".to_owned()));
        } else if is_evaluated
            && casts.is_repeatable(operand.clone())
            && casts.is_text(operand).unwrap_or(is_for_writes)
        {
            let guard = format!(
                "(CASE WHEN pg_catalog.current_setting('sequel.time', true) <> '' AND ('{REFUSAL}' || substring(lower(({})::text), \
                 'now|today|tomorrow|yesterday'))::date IS NOT NULL THEN NULL ELSE ",
                &sql[start..end]
            );
            edits.extend([(start..start, guard), (end..end, " END)".to_owned())]);
        }
    }
    edits
}

/// Whether stored code has a literal with a clock word where a time is expected.
pub(super) fn has_clock_literal(tokens: &Tokens<'_>, columns: &Types) -> bool {
    let has_word = |&at: &usize| {
        body(tokens, at).is_some_and(|own| !ClockWord::in_value(own.text.as_bytes()).is_empty())
    };
    let mut literals = (1..tokens.len()).filter(has_word).peekable();
    let mut casts = Casts { tokens, columns, variables: Types::default(), has_text_parameter: false };
    if literals.peek().is_some() {
        casts.declare(tokens);
    }
    literals.any(|at| casts.expects_time(at))
}

impl Casts<'_> {
    fn declare(&mut self, tokens: &Tokens<'_>) {
        for at in (1..tokens.len()).filter(|&at| tokens.is_name(at - 1) && !tokens.is(at - 1, "as")) {
            let Types { texts, times, .. } = &mut self.variables;
            for (names, types) in [(texts, TEXT_TYPES), (times, TIME_TYPES)] {
                names.extend(tokens.is_named(at, types).then(|| name(tokens.text(at - 1))));
            }
        }
    }

    fn is_time_type(&self, first: usize) -> bool {
        let at = self.tokens.last_part(first);
        self.tokens.is_named(at, TIME_TYPES) || self.columns.domains.contains(&name(self.tokens.text(at)))
    }

    fn is_among(&self, at: usize, names: fn(&Types) -> &HashSet<String>) -> bool {
        let name = name(self.tokens.text(at));
        names(self.columns).contains(&name) || names(&self.variables).contains(&name)
    }

    fn is_cast(&self, at: usize) -> bool {
        self.tokens.text(at) == ":" && self.tokens.text(at + 1) == ":"
    }

    /// The tokens of the operand that ends before this one, if it is cast to a time.
    fn operand(&self, at: usize) -> Option<Range<usize>> {
        let tokens = self.tokens;
        let start = if self.is_cast(at) && self.is_time_type(at + 2) {
            self.term_start(at)?
        } else if tokens.is(at, "as") && self.is_time_type(at + 1) {
            self.opening(at).filter(|&open| tokens.follows(open, &["cast"]))? + 1
        } else if tokens.text(at) == ";" {
            self.assigned_text(at)?
        } else if tokens.text(at) == ")" {
            let first = tokens.qualified(at - 1);
            let call = first.checked_sub(2)?;
            let is_call = tokens.is_call(call, &["date", "timestamptz", "timetz"]);
            (is_call && !ends_expression(tokens, call.checked_sub(1)?) && tokens.qualified(call) == call)
                .then_some(first)?
        } else {
            return None;
        };
        (start < at).then_some(start..at)
    }

    /// The first token of the name that ends before this one, if PL/pgSQL assigns it to a time and it is a text.
    fn assigned_text(&self, end: usize) -> Option<usize> {
        let first = self.tokens.qualified(end - 1);
        let is_assignment = |at: &usize| (self.tokens.text(at + 1), self.tokens.text(at + 2)) == (":", "=");
        let result = self.tokens.follows(first, &["return"]).then(|| first - 1);
        let target = result.or_else(|| first.checked_sub(3).filter(is_assignment))?;
        (self.is_time(target) && self.is_among(end - 1, |own| &own.texts)).then_some(first)
    }

    /// Whether this token is a time type, a name that is certainly a time, or the `RETURN` of a time.
    fn is_time(&self, at: usize) -> bool {
        self.tokens.is(at, "return") && self.variables.times.contains("returns")
            || self.is_time_type(at)
            || self.is_among(at, |own| &own.times) && !self.is_among(at, |own| &own.texts)
    }

    /// The innermost parenthesis or bracket that is open before this token.
    fn opening(&self, end: usize) -> Option<usize> {
        let mut depth = 0_i32;
        (0..end).rev().take(MAX_OPERAND_TOKENS).find(|&at| {
            depth += i32::from(matches!(self.tokens.text(at), ")" | "]"));
            depth -= i32::from(matches!(self.tokens.text(at), "(" | "["));
            depth < 0
        })
    }

    /// The first token of the term to which a `::` at this token applies.
    fn term_start(&self, end: usize) -> Option<usize> {
        let (tokens, mut at) = (self.tokens, end - 1);
        while end - at <= MAX_OPERAND_TOKENS {
            if matches!(tokens.text(at), ")" | "]") {
                at = self.opening(at)?;
            } else if tokens.is(at, "end") {
                at = (0..at)
                    .rev()
                    .take(MAX_OPERAND_TOKENS)
                    .find(|&at| tokens.is_one_of(at, &["case", "end"]))?;
                return tokens.is(at, "case").then_some(at);
            }
            let before = at.checked_sub(1)?;
            at = match tokens.text(before) {
                "." => before.checked_sub(1)?,
                ":" if self.is_cast(before.checked_sub(1)?) => before.checked_sub(2)?,
                _ if !ends_expression(tokens, before) => return Some(at),
                _ if matches!(tokens.text(at), "(" | "[") => before,
                // It is the last of several words, as in `double precision`.
                _ => return None,
            };
        }
        None
    }

    /// Whether an operand is a `'now'` that is converted at each execution, as in old defaults.
    fn is_late_now(&self, operand: Range<usize>, is_body: bool) -> bool {
        let words = operand.map(|at| self.tokens.text(at)).filter(|text| !matches!(*text, "(" | ")" | ":"));
        let text = words.collect::<String>().to_ascii_lowercase();
        text == "'now'text" || is_body && text == "'now'"
    }

    fn is_repeatable(&self, mut operand: Range<usize>) -> bool {
        let tokens = self.tokens;
        operand.all(|at| {
            let is_call = tokens.is_name(at) && tokens.text(at + 1) == "(" && ends_expression(tokens, at);
            (!is_call || tokens.is_named(at, PURE)) && !is_time_keyword(tokens, at) && !tokens.is(at, "array")
        })
    }

    /// Whether an operand is a text; `None` if its names are unknown or ambiguous.
    fn is_text(&self, mut operand: Range<usize>) -> Option<bool> {
        let tokens = self.tokens;
        let is_value =
            |&at: &usize| tokens.is_name(at) && !tokens.is(at, "null") && tokens.text(at + 1) != ".";
        let mut names = operand.clone().filter(is_value);
        let is_operator = |at| matches!((tokens.text(at), tokens.text(at + 1)), ("|", "|") | (">", ">"));
        let is_parameter = matches!(tokens.kind(operand.start), TokenKind::PositionalParam { .. });
        let last = operand.end - 1;
        if tokens.text(last - 1) == ":" && self.is_time_type(last) {
            Some(false)
        } else if self.is_among(last, |own| &own.texts) && self.is_among(last, |own| &own.times) {
            None
        } else if operand.any(is_operator)
            || names.clone().any(|at| tokens.is_named(at, TEXT_TYPES) || self.is_among(at, |own| &own.texts))
            || is_parameter && self.has_text_parameter
        {
            Some(true)
        } else {
            let is_constant = names.clone().next().is_none();
            let is_time = |at| self.is_time_type(at) || self.is_among(at, |own| &own.times);
            (is_constant || names.any(is_time)).then_some(false)
        }
    }

    /// Whether the literal at this token is cast to a time, assigned to one, compared with one, or inserted
    /// into a column that may be one.
    fn expects_time(&self, literal: usize) -> bool {
        let tokens = self.tokens;
        let next = (literal + 1..tokens.len())
            .find(|&at| !matches!(tokens.text(at), ":" | ")") && !tokens.is(at, "text"));
        let is_cast = |at: usize| self.is_time_type(at + usize::from(tokens.is(at, "as")));
        if self.is_cast(literal + 1) || tokens.is(literal + 1, "as") {
            return next.is_some_and(is_cast);
        }
        let is_operator = |at| matches!(tokens.text(at), ":" | "=" | "<" | ">") || tokens.is(at, "default");
        let before = (0..literal).rfind(|&at| !is_operator(at)).unwrap_or_default();
        if self.is_time(before) || tokens.is(before, "zone") {
            return true;
        }
        let Some(row) = self.opening(literal).filter(|&open| tokens.follows(open, &["values"])) else {
            return false;
        };
        let place =
            (row..literal).filter(|&at| tokens.text(at) == "," && self.opening(at) == Some(row)).count();
        let list = row.checked_sub(2).filter(|&at| tokens.text(at) == ")").and_then(|at| self.opening(at));
        let is_one_word = tokens
            .text(literal)
            .split(|letter: char| !letter.is_alphabetic())
            .filter(|word| !word.is_empty())
            .count()
            == 1;
        matches!((tokens.text(literal - 1), tokens.text(literal + 1)), ("(" | ",", ")" | ","))
            && list.map_or(is_one_word, |list| self.is_among(list + 1 + 2 * place, |own| &own.times))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::writes::edited;

    fn columns() -> Types {
        Types { texts: ["note".into()].into(), times: ["due".into()].into(), ..Types::default() }
    }

    #[test]
    fn operands_that_may_be_texts_get_a_guard() {
        for marked in [
            "UPDATE t SET due = «t.note»::date, b = CAST(«trim(note)» AS time), c = date(«note»)",
            "SELECT «(doc ->> 'a')»::timestamptz, «unknown[1]»::date WHERE «note::text»::date::timestamp > due",
            "SELECT due::date, $1::date, NULL::date, '2020-01-01'::date, next(note)::date, ARRAY[]::date[]",
            "INSERT INTO date (note) SELECT a::timestamp with time zone::date ON CONFLICT DO NOTHING",
            "CREATE INDEX ON t ((unknown::date))",
            "ALTER TABLE t ALTER a TYPE date USING «a»::date",
        ] {
            let sql = marked.replace(['«', '»'], "");
            let mut edits = guards(&sql, &Tokens::of(&sql), None, &columns());
            edits.iter_mut().for_each(|(_, text)| *text = if text == " END)" { "»" } else { "«" }.to_owned());
            assert_eq!(edited(&sql, edits), marked);
        }
    }

    #[test]
    fn a_literal_counts_where_a_time_is_expected() {
        for (code, expected) in [
            ("NEW.due := 'now'", true),
            ("DECLARE a date := 'today'", true),
            ("('now'::text)::date", true),
            ("INSERT INTO t (note, due) VALUES (f(1, 2), 'now')", true),
            ("INSERT INTO t (due, note) VALUES (f(1, 2), 'now')", false),
            ("RETURNS date; RETURN 'today'", true),
            ("RETURNS text; RETURN 'today'", false),
            ("INSERT INTO t VALUES ('buy now')", false),
            ("INSERT INTO t VALUES ('now'::text)", false),
            ("IF period = 'today' THEN RETURN json_build_object('now', 1)", false),
        ] {
            assert_eq!(has_clock_literal(&Tokens::of(code), &columns()), expected, "{code}");
        }
    }
}
