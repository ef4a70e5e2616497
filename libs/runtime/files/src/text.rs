//! Text for files and pipes that people read on a terminal.

use std::borrow::Cow;
use std::fmt::Write;

/// Writes DEL and the C1 controls as `\u0085`. JSON allows them as they are, but a terminal obeys them. JSON keeps its
/// meaning, because it has them only in strings.
#[must_use]
pub fn escape_c1(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|byte| byte == 0x7f || byte == 0xc2) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\u{7f}'..='\u{9f}' => drop(write!(escaped, "\\u{:04x}", u32::from(c))),
            c => escaped.push(c),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_del_and_c1_are_escaped() {
        assert_eq!(super::escape_c1("~\u{7f}\u{9b}2J\u{a0}é\n"), "~\\u007f\\u009b2J\u{a0}é\n");
    }
}
