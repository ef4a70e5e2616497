//! Gives a write's parameters the types that its client has encoded their values for, on every server.

use squawk_lexer::TokenKind;

use super::rewrites::edited;
use super::{Catalog, Dialect, Tokens};
use crate::sql::Statement;

/// The first OID of user-defined types, whose OIDs differ between databases.
const FIRST_USER_OID: u32 = 16_384;

/// Pins the types of a statement's parameters. `described` holds those that were described to the client when
/// it prepared the statement: they apply even if a column's type has changed since.
pub fn pin_types(dialect: Dialect, statement: &mut Statement, described: &[u32], catalog: &Catalog) {
    if statement.types.len() < described.len() {
        statement.types.resize(described.len(), 0);
    }
    for (at, (named, &told)) in statement.types.iter_mut().zip(described).enumerate() {
        let format = if let [all] = &statement.formats[..] { Some(all) } else { statement.formats.get(at) };
        let is_pinned = match dialect {
            Dialect::Postgres => told < FIRST_USER_OID || catalog.type_name(told).is_some(),
            // SQLite's types are guesses, and a value in text form may be anything.
            Dialect::Sqlite => format == Some(&1),
        };
        if *named == 0 && is_pinned {
            *named = told;
        }
    }
    if statement.types.iter().any(|&oid| oid >= FIRST_USER_OID) {
        name_user_types(statement, catalog);
    }
}

/// Replaces the OIDs of user-defined types by casts to their names.
fn name_user_types(statement: &mut Statement, catalog: &Catalog) {
    let (tokens, oids) = (Tokens::of(&statement.sql), statement.types.clone());
    let mut edits = Vec::new();
    for at in (0..tokens.len()).filter(|&at| matches!(tokens.kind(at), TokenKind::PositionalParam { .. })) {
        let index = tokens.text(at)[1..].parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(index) = index
            && let Some(name) = oids.get(index).and_then(|&oid| catalog.type_name(oid))
        {
            edits.push((tokens.range(at), format!("({}::{name})", tokens.text(at))));
            statement.types[index] = 0;
        }
    }
    statement.sql = edited(&statement.sql, edits);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn described_types_hold_and_user_types_go_by_name() {
        let catalog = Catalog::of(r#"[[], {"20000": "public.state"}, []]"#).expect("a catalog");
        let written = Statement {
            sql: "SELECT $1, $2, $3, $4, '$3'".to_owned(),
            types: vec![20],
            formats: vec![1, 1, 0, 0],
            ..Statement::default()
        };
        let mut statement = written.clone();
        pin_types(Dialect::Postgres, &mut statement, &[20, 23, 20_000, 20_001], &catalog);
        assert_eq!(statement.sql, "SELECT $1, $2, ($3::public.state), $4, '$3'");
        assert_eq!(statement.types, [20, 23, 0, 0]);
        let mut statement = written;
        pin_types(Dialect::Sqlite, &mut statement, &[20, 701, 20, 25], &Catalog::default());
        assert_eq!(statement.types, [20, 701, 0, 0]);
    }
}
