//! Tokenizes SQL by the rules of its dialect.
//!
//! SQLite differs from PostgreSQL in where comments and quotes end: its comments do not nest, only a line
//! feed ends `--`, identifiers may be in brackets or backticks, and there are no `E'…'` or dollar-quoted
//! strings.

use std::ops::Range;

use squawk_lexer::{TokenKind, tokenize};

use super::Dialect;

/// The tokens of a text with their ranges, including whitespace and comments.
pub(super) fn lex(dialect: Dialect, sql: &str) -> impl Iterator<Item = (TokenKind, Range<usize>)> {
    let mut postgres = tokenize(sql);
    let mut end = 0;
    std::iter::from_fn(move || {
        let (kind, length) = match dialect {
            Dialect::Postgres => postgres.next().map(|token| (token.kind, token.len as usize))?,
            Dialect::Sqlite => sqlite_token(&sql[end..])?,
        };
        end += length;
        Some((kind, end - length..end))
    })
}

/// The first token of a text, and its length.
fn sqlite_token(text: &str) -> Option<(TokenKind, usize)> {
    let after = |start: usize, end: &str| text[start..].find(end).map(|at| start + at + end.len());
    let quoted = |end: Option<usize>| {
        (TokenKind::QuotedIdent { terminated: end.is_some(), uescape: false }, end.unwrap_or(text.len()))
    };
    Some(match text.as_bytes() {
        [] => return None,
        [b'-', b'-', ..] => (TokenKind::LineComment, after(2, "\n").unwrap_or(text.len())),
        [b'/', b'*', ..] => {
            let end = after(2, "*/");
            (TokenKind::BlockComment { terminated: end.is_some() }, end.unwrap_or(text.len()))
        }
        [b'[', ..] => quoted(after(1, "]")),
        [b'`', ..] => {
            let mut end = after(1, "`");
            while let Some(doubled) = end.filter(|&end| text[end..].starts_with('`')) {
                end = after(doubled + 1, "`");
            }
            quoted(end)
        }
        [b'e' | b'E', b'\'', ..] => (TokenKind::Ident, 1),
        [b'$', rest @ ..] => {
            let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(**byte, b'_' | b'$' | 0x80..);
            let length = 1 + rest.iter().take_while(is_part).count();
            (TokenKind::PositionalParam { trailing_junk_start: 0 }, length)
        }
        _ => tokenize(text).next().map(|token| (token.kind, token.len as usize))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{split, transactions};

    #[test]
    fn statements_of_sqlite_end_where_sqlite_ends_them() {
        for statement in [
            "DELETE FROM t /* made by jobs/*.sql */ WHERE id = 1",
            "DELETE FROM t /*/ ; */ WHERE id = 1",
            "DELETE FROM t -- one\r; two\n WHERE id = 1",
            "UPDATE t SET v = [a--b], w = [;] WHERE id = 1",
            "UPDATE t SET v = `it's`, w = `a``;--` WHERE id = 1",
            "SELECT e'\\'",
            "SELECT $a$, $$",
            "CREATE TABLE trigger (begin)",
            "CREATE TRIGGER a AFTER INSERT ON t BEGIN UPDATE t SET end = new.begin; SELECT CASE 1 WHEN 1 THEN 2 END; END",
        ] {
            let sql = format!("{statement}; /* logs/* */ SELECT 2");
            assert_eq!(split(Dialect::Sqlite, &sql), [statement, "SELECT 2"]);
        }
        assert_eq!(transactions(Dialect::Sqlite, "END; /* /* */ SELECT 1"), ["END; /* /* */ ", "SELECT 1"]);
    }
}
