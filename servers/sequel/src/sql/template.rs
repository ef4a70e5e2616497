//! Statements that clients have prepared with `PREPARE`. The log gets them with their values, since only one
//! session knows their names.

use squawk_lexer::TokenKind;

use super::Tokens;

/// The text after `PREPARE name`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template {
    /// The types of the parameters, as far as they are named.
    types: Vec<String>,
    sql: String,
}

impl Template {
    /// The name and the statement of a `PREPARE`.
    #[must_use]
    pub fn of(sql: &str, tokens: &Tokens<'_>) -> Option<(String, Self)> {
        if !tokens.is(0, "prepare") {
            return None;
        }
        let (types, end) = list(sql, tokens, 2);
        let body = tokens.is(end, "as").then(|| &sql[tokens.range(end).end..])?;
        Some((name(tokens.text(1)), Self { types, sql: body.trim().to_owned() }))
    }

    /// The statement.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// The statement with the values of this `EXECUTE`.
    #[must_use]
    pub fn fill(&self, execute: &str, tokens: &Tokens<'_>) -> String {
        let (values, _) = list(execute, tokens, 2);
        let own = Tokens::of(&self.sql);
        let (mut filled, mut copied) = (String::with_capacity(self.sql.len()), 0);
        for at in 0..own.len() {
            let number = own.text(at).strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
            let Some(number) = number.filter(|_| matches!(own.kind(at), TokenKind::PositionalParam { .. }))
            else {
                continue;
            };
            let Some(value) = values.get(number.wrapping_sub(1)) else { continue };
            let kind = self.types.get(number - 1).filter(|kind| !kind.eq_ignore_ascii_case("unknown"));
            filled.push_str(&self.sql[copied..own.range(at).start]);
            filled.push_str(
                &kind.map_or_else(|| format!("({value})"), |kind| format!("CAST({value} AS {kind})")),
            );
            copied = own.range(at).end;
        }
        filled + &self.sql[copied..]
    }
}

/// Normalizes an identifier as PostgreSQL does.
#[must_use]
pub fn name(word: &str) -> String {
    match word.strip_prefix('"').and_then(|word| word.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => word.to_ascii_lowercase(),
    }
}

/// The items between the commas in the parentheses that open at this token, and the index of the token after
/// them.
fn list(sql: &str, tokens: &Tokens<'_>, first: usize) -> (Vec<String>, usize) {
    if tokens.kind(first) != TokenKind::OpenParen {
        return (Vec::new(), first);
    }
    let (mut found, mut depth, mut start) = (Vec::new(), 0_usize, tokens.range(first).end);
    for at in first..tokens.len() {
        let is_end = match tokens.kind(at) {
            TokenKind::OpenParen | TokenKind::OpenBracket => {
                depth += 1;
                false
            }
            TokenKind::CloseParen | TokenKind::CloseBracket => {
                depth = depth.saturating_sub(1);
                depth == 0
            }
            TokenKind::Comma => depth == 1,
            _ => false,
        };
        if is_end {
            found.push(sql[start..tokens.range(at).start].trim().to_owned());
            start = tokens.range(at).end;
            if depth == 0 {
                return (found, at + 1);
            }
        }
    }
    (found, tokens.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prepared_statement_gets_its_values() {
        for (prepare, execute, expected) in [
            ("PREPARE p AS DELETE FROM t", "EXECUTE p", "DELETE FROM t"),
            (
                "PREPARE p AS INSERT INTO t VALUES ($2, $1)",
                "EXECUTE p ('a,b', 7)",
                "INSERT INTO t VALUES ((7), ('a,b'))",
            ),
            (
                "prepare P (int, varchar(9), unknown) as INSERT INTO t VALUES ($1, $2, $3, '$1')",
                "execute p(f(1, 2), ARRAY[1, 2], NULL)",
                "INSERT INTO t VALUES (CAST(f(1, 2) AS int), CAST(ARRAY[1, 2] AS varchar(9)), (NULL), '$1')",
            ),
            // PostgreSQL reports the error.
            ("PREPARE p AS DELETE FROM t WHERE a = $1", "EXECUTE p", "DELETE FROM t WHERE a = $1"),
        ] {
            let (name, template) = Template::of(prepare, &Tokens::of(prepare)).expect(prepare);
            assert_eq!(
                (name.as_str(), template.fill(execute, &Tokens::of(execute)).as_str()),
                ("p", expected)
            );
        }
        assert_eq!(Template::of("PREPARE TRANSACTION 'a'", &Tokens::of("PREPARE TRANSACTION 'a'")), None);
        assert_eq!((name("Abc"), name("\"A\"\"b\"")), ("abc".to_owned(), "A\"b".to_owned()));
    }
}
