//! PostgreSQL's command tags.

use crate::sql::{Dialect, Tokens};

/// Keywords between `CREATE` and what is created.
const CREATE_MODIFIERS: &[&str] = &["unique", "virtual", "temp", "temporary"];

/// The tag of `CommandComplete`, without its counts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Tag {
    /// With the number of returned rows.
    Rows,
    /// With the number of rows that were written.
    Changes(&'static str),
    /// DDL, such as `CREATE TABLE`.
    Definition(String),
    /// Another word.
    Other(String),
}

impl Tag {
    /// The tag of a statement.
    pub(super) fn of(sql: &str) -> Self {
        let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
        let verb = verb(&tokens);
        match verb.as_str() {
            "INSERT" | "REPLACE" => Self::Changes("INSERT 0"),
            "UPDATE" => Self::Changes("UPDATE"),
            "DELETE" => Self::Changes("DELETE"),
            "CREATE" | "DROP" | "ALTER" => {
                let object = (1..4).find(|&at| !tokens.is_one_of(at, CREATE_MODIFIERS)).unwrap_or(1);
                Self::Definition(format!("{verb} {}", tokens.text(object).to_ascii_uppercase()))
            }
            "SELECT" | "VALUES" | "PRAGMA" => Self::Rows,
            _ => Self::Other(verb),
        }
    }

    /// The whole tag.
    pub(super) fn text(&self, rows: u64, changes: u64) -> String {
        match self {
            Self::Rows => format!("SELECT {rows}"),
            Self::Changes(verb) => format!("{verb} {changes}"),
            Self::Definition(text) | Self::Other(text) => text.clone(),
        }
    }

    /// The verb of the statement.
    pub(super) fn verb(&self) -> &str {
        match self {
            Self::Rows => "SELECT",
            Self::Changes(verb) => verb.trim_end_matches(" 0"),
            Self::Definition(text) | Self::Other(text) => text,
        }
    }
}

/// The first token, or that after the queries of a `WITH`.
fn verb(tokens: &Tokens<'_>) -> String {
    let (mut depth, mut at) = (0_usize, 0);
    if tokens.is(0, "with") {
        let verbs = ["select", "values", "insert", "replace", "update", "delete"];
        while at < tokens.len() && !(depth == 0 && tokens.is_one_of(at, &verbs)) {
            match tokens.text(at) {
                "(" => depth += 1,
                ")" => depth = depth.saturating_sub(1),
                _ => {}
            }
            at += 1;
        }
    }
    tokens.text(at).to_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_those_of_postgresql() {
        for (sql, text, verb) in [
            ("insert into t values (1), (2), (3)", "INSERT 0 3", "INSERT"),
            ("REPLACE INTO t VALUES (1)", "INSERT 0 3", "INSERT"),
            ("UPDATE t SET a = 1", "UPDATE 3", "UPDATE"),
            ("WITH a AS (SELECT 1), b(x) AS (VALUES (1)) DELETE FROM t", "DELETE 3", "DELETE"),
            ("WITH a AS (SELECT 1) SELECT * FROM a", "SELECT 4", "SELECT"),
            ("create unique index i on t (a)", "CREATE INDEX", "CREATE INDEX"),
            ("DROP VIEW v", "DROP VIEW", "DROP VIEW"),
            ("VALUES (1)", "SELECT 4", "SELECT"),
            ("REINDEX", "REINDEX", "REINDEX"),
        ] {
            let tag = Tag::of(sql);
            assert_eq!((tag.text(4, 3).as_str(), tag.verb()), (text, verb), "{sql}");
        }
    }
}
