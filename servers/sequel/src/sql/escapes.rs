//! Removes escapes from names and from the bodies of functions, so that checks see what PostgreSQL sees.

use std::borrow::Cow;
use std::ops::Range;

use squawk_lexer::{LiteralKind, TokenKind};

use super::bodies::{MAX_BODY_DEPTH, bodies, body};
use super::rewrites::edited;
use super::{Tokens, begins_with};

/// A statement of PostgreSQL with the same meaning, without `U&"…"` names, and with each body in one literal that
/// has no escapes. An invalid escape stays, for PostgreSQL to refuse.
#[must_use]
pub(crate) fn unescaped(sql: &str) -> Cow<'_, str> {
    unescaped_at(sql, 0)
}

fn unescaped_at(sql: &str, depth: usize) -> Cow<'_, str> {
    if depth > MAX_BODY_DEPTH || !sql.contains("&\"") && !begins_with(sql, &["create", "do"]) {
        return sql.into();
    }
    let tokens = Tokens::of(sql);
    let mut edits: Vec<_> = (0..tokens.len()).filter_map(|at| unicode_name(&tokens, at)).collect();
    for (at, plain) in bodies(&tokens) {
        let Some((text, last)) = literal(sql, &tokens, at) else { continue };
        let inner = unescaped_at(&text, depth + 1);
        if plain.is_none() || inner != text {
            edits.push((tokens.range(at).start..tokens.range(last).end, dollar_quoted(&inner)));
        }
    }
    if edits.is_empty() { sql.into() } else { edited(sql, edits).into() }
}

fn dollar_quoted(text: &str) -> String {
    let mut tag = "$body".to_owned();
    while text.contains(&tag) {
        tag.push('_');
    }
    format!(" {tag}${text}{tag}$")
}

fn unicode_name(tokens: &Tokens<'_>, at: usize) -> Option<(Range<usize>, String)> {
    if tokens.kind(at) != (TokenKind::QuotedIdent { terminated: true, uescape: true }) {
        return None;
    }
    let (text, (escape, last)) = (tokens.text(at), escape_character(tokens, at)?);
    let name = unicode(&text[3..text.len() - 1].replace("\"\"", "\""), escape)?;
    Some((tokens.range(at).start..tokens.range(last).end, format!(" \"{}\" ", name.replace('"', "\"\""))))
}

/// The escape character of the name or literal that ends at this token, and the last token of its `UESCAPE`.
fn escape_character(tokens: &Tokens<'_>, at: usize) -> Option<(char, usize)> {
    if !tokens.is(at + 1, "uescape") {
        return Some(('\\', at));
    }
    Some((body(tokens, at + 2)?.text.parse().ok()?, at + 2))
}

/// The value of the literal that begins at this token, and its last token. It continues after a line break.
pub(super) fn literal(sql: &str, tokens: &Tokens<'_>, at: usize) -> Option<(String, usize)> {
    let TokenKind::Literal { kind } = tokens.kind(at) else { return None };
    let prefix = match kind {
        LiteralKind::Str { terminated: true } => 0,
        LiteralKind::EscStr { terminated: true } => 1,
        LiteralKind::UnicodeEscStr { terminated: true } => 2,
        _ => return Some((body(tokens, at)?.text.into_owned(), at)),
    };
    let decoded = |quoted: &str| {
        let inner = &quoted[1..quoted.len() - 1];
        if prefix == 1 { backslashes(inner) } else { Some(inner.replace("''", "'")) }
    };
    let (mut text, mut last) = (decoded(&tokens.text(at)[prefix..])?, at);
    while tokens.kind(last + 1) == (TokenKind::Literal { kind: LiteralKind::Str { terminated: true } }) {
        if !sql[tokens.range(last).end..tokens.range(last + 1).start].contains(['\n', '\r']) {
            return None;
        }
        last += 1;
        text += &decoded(tokens.text(last))?;
    }
    if prefix == 2 {
        let (escape, last) = escape_character(tokens, last)?;
        return Some((unicode(&text, escape)?, last));
    }
    Some((text, last))
}

/// Decodes the escapes of `U&`.
fn unicode(mut text: &str, escape: char) -> Option<String> {
    let mut units = Vec::new();
    while let Some((plain, rest)) = text.split_once(escape) {
        units.extend(plain.encode_utf16());
        let (code, rest) = match (rest.strip_prefix(escape), rest.strip_prefix('+')) {
            (Some(rest), _) => (escape.into(), rest),
            (_, Some(rest)) => number(rest, 16, 6..7)?,
            _ => number(rest, 16, 4..5)?,
        };
        match u16::try_from(code) {
            // It may be half of a surrogate pair.
            Ok(unit) => units.push(unit),
            Err(_) => units.extend_from_slice(char::from_u32(code)?.encode_utf16(&mut [0; 2])),
        }
        text = rest;
    }
    units.extend(text.encode_utf16());
    String::from_utf16(&units).ok().filter(|text| !text.contains('\0'))
}

/// Decodes the escapes of `E'…'`.
pub(super) fn backslashes(mut text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    while let Some((plain, rest)) = text.split_once('\\') {
        bytes.extend(plain.replace("''", "'").bytes());
        let first = rest.chars().next()?;
        let after = &rest[first.len_utf8()..];
        let byte = match first {
            '0'..='7' => number(rest, 8, 1..4),
            'x' => number(after, 16, 1..3),
            _ => None,
        };
        if let Some((code, rest)) = byte {
            bytes.push(code.to_le_bytes()[0]);
            text = rest;
            continue;
        }
        let (code, rest) = match first {
            'u' => number(after, 16, 4..5)?,
            'U' => number(after, 16, 8..9)?,
            'b' => (8, after),
            'f' => (12, after),
            'n' => (10, after),
            'r' => (13, after),
            't' => (9, after),
            // Its meaning depends on the version.
            'v' => return None,
            other => (other.into(), after),
        };
        bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
        text = rest;
    }
    bytes.extend(text.replace("''", "'").bytes());
    String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// Parses a number with this many digits at the start of a text. Returns it and the rest.
fn number(text: &str, radix: u32, digits: Range<usize>) -> Option<(u32, &str)> {
    let count = text.chars().take(digits.end - 1).take_while(|digit| digit.is_digit(radix)).count();
    let code = u32::from_str_radix(&text[..count], radix).ok()?;
    digits.contains(&count).then(|| (code, &text[count..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_bodies_lose_their_escapes() {
        for (sql, expected) in [
            (r#"SELECT U&"n\006fw"(), u&"!+01F600!!" UESCAPE '!'"#, r#"SELECT  "now" (),  "😀!" "#),
            (r#"SELECT U&"\D83D\DE00\0022""#, r#"SELECT  "😀""" "#),
            (r"DO E'a\n\'''\x41\101\u0041\q\xg'", "DO  $body$a\n''AAAqxg$body$"),
            ("DO 'a'\n'$body' LANGUAGE plpgsql", "DO  $body_$a$body$body_$ LANGUAGE plpgsql"),
            (r"CREATE PROCEDURE p() AS U&'*0041' UESCAPE '*'", "CREATE PROCEDURE p() AS  $body$A$body$"),
            (r#"DO $$ U&"now"() $$"#, r#"DO  $body$  "now" () $body$"#),
        ] {
            assert_eq!(unescaped(sql), expected);
        }
        for sql in
            [r#"SELECT U&"\00""#, r"DO E'\0'", r"DO E'\xff'", "DO 'a' 'b'", "DO 'a''b'", r"SELECT E'\n'"]
        {
            assert_eq!(unescaped(sql), sql);
        }
    }
}
