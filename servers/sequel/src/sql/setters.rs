//! Finds the places at which a text may change a setting.

use squawk_lexer::TokenKind;

use super::Tokens;
use super::bodies::body;

/// The placeholder for the name of a setting that is computed.
pub(super) const COMPUTED: &str = "";

/// A `SET`, a `RESET`, a `set_config()` or an `UPDATE pg_settings`. One with a computed scope counts as two.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Setter {
    /// The name of the setting in lower case, or `COMPUTED`.
    pub name: String,
    /// Whether the value ends with the transaction.
    pub is_local: bool,
}

/// The name of a setting, and whether its scope is local, if that is known.
type Target = (String, Option<bool>);

/// The setters in a text, without those of the functions that it calls.
pub(super) fn setters(tokens: &Tokens<'_>) -> Vec<Setter> {
    let mut found = Vec::new();
    let mut add = |(name, scope): Target| {
        let scopes = [false, true].into_iter().filter(|is_local| scope.is_none_or(|own| own == *is_local));
        found.extend(scopes.map(|is_local| Setter { name: name.clone(), is_local }));
    };
    let mut open = Vec::new();
    for at in 0..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen => open.push(at.wrapping_sub(1)),
            TokenKind::CloseParen => {
                if let Some(call) = open.pop().filter(|&call| tokens.is_named(call, &["set_config"])) {
                    add((literal_name(tokens, call + 2), last_argument(tokens, at - 1)));
                }
            }
            _ if tokens.is_one_of(at, &["set", "reset"]) && tokens.begins_statement(at) => {
                command(tokens, at).into_iter().for_each(&mut add);
            }
            _ if tokens.is(at, "update") && tokens.is_named(tokens.last_part(at + 1), &["pg_settings"]) => {
                add((COMPUTED.to_owned(), Some(false)));
            }
            _ if tokens.is_call(at, &["set_limit"]) => {
                add(("pg_trgm.similarity_threshold".to_owned(), Some(false)));
            }
            _ => {}
        }
    }
    found
}

/// The name of a setting, if the argument at this token is a literal.
pub(super) fn literal_name(tokens: &Tokens<'_>, at: usize) -> String {
    let is_whole = matches!(tokens.text(at + 1), "," | ")")
        || tokens.is(at + 3, "text")
            && tokens.text(at + 1) == ":"
            && matches!(tokens.text(at + 4), "," | ")");
    body(tokens, at)
        .filter(|_| is_whole)
        .map_or_else(|| COMPUTED.to_owned(), |name| name.text.to_ascii_lowercase())
}

/// The value of the argument that ends at this token, if it is a boolean constant.
fn last_argument(tokens: &Tokens<'_>, last: usize) -> Option<bool> {
    match (tokens.text(last - 1), tokens.text(last).trim_matches('\'').to_ascii_lowercase().as_str()) {
        (",", "true" | "t") => Some(true),
        (",", "false" | "f") => Some(false),
        _ => None,
    }
}

/// The target of the `SET` or `RESET` at this token. In dynamic SQL, it may end early or have placeholders.
fn command(tokens: &Tokens<'_>, first: usize) -> Option<Target> {
    let mut at = first + 1;
    let mut scope = Some(tokens.is(at, "local") && tokens.text(at + 1) != ".");
    if tokens.is_one_of(at, &["local", "session"]) && tokens.text(at + 1) != "." {
        at += 1;
    } else if tokens.text(at) == "%" && tokens.text(at + 1) == "s" || at == tokens.len() {
        scope = None;
        at += if tokens.is_name(at + 2) && !tokens.is(at + 2, "to") { 2 } else { 0 };
    }
    let mut name = tokens.unquoted(at).to_ascii_lowercase();
    while tokens.is_name(at) && tokens.text(at + 1) == "." {
        at += 2;
        name = format!("{name}.{}", tokens.unquoted(at).to_ascii_lowercase());
    }
    let name = match name.as_str() {
        "characteristics" | "constraints" | "transaction" => return None,
        "time" => "timezone",
        "schema" => "search_path",
        "names" => "client_encoding",
        "xml" => "xmloption",
        "role" => "role",
        // Prose in a literal, such as "Reset all counters" or "Set 5 aside".
        "all" if tokens.is_name(at + 1) => return None,
        _ if !tokens.is_name(at) && !matches!(tokens.text(at), "" | "%") => return None,
        "all" | "authorization" | "session" => COMPUTED,
        _ if !tokens.is_name(at) || tokens.text(at + 1) == "%" => COMPUTED,
        name => name,
    };
    Some((name.to_owned(), scope))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_found_with_their_scope() {
        for (text, session, local) in [
            ("BEGIN SET ROLE web; SET LOCAL App.\"Who\" = 1; END", &["role"][..], &["app.who"][..]),
            (
                "SELECT set_config('a.b', f(x, true), false), set_config('c.d'::text, x, true)",
                &["a.b"],
                &["c.d"],
            ),
            ("SET ROLE %I; SET TIME ZONE 'UTC'", &["role", "timezone"], &[]),
            ("SET app.%s = 1", &[COMPUTED], &[]),
            ("SET %s app.x = 1", &["app.x"], &["app.x"]),
            ("SET local.x = 1", &["local.x"], &[]),
            ("SELECT set_config('app.' || x, 'y', false)", &[COMPUTED], &[]),
            ("SELECT set_config('app.x', 'y', is_local)", &["app.x"], &["app.x"]),
            ("UPDATE pg_catalog.pg_settings SET setting = 1", &[COMPUTED], &[]),
            ("BEGIN UPDATE t SET a = 1; SET CONSTRAINTS ALL DEFERRED; END", &[], &[]),
        ] {
            let found = setters(&Tokens::of(text));
            for (is_local, expected) in [(false, session), (true, local)] {
                let names = found.iter().filter(|own| own.is_local == is_local).map(|own| own.name.as_str());
                assert_eq!(Vec::from_iter(names), expected, "{text}");
            }
        }
    }
}
