//! The syntax of Java properties files, which `zoo.cfg` uses.

use std::collections::BTreeMap;

/// Keys and their values.
pub(super) type Properties = BTreeMap<String, String>;

/// Parses a file. Any text is valid, and the last value of a key wins.
pub(super) fn parse(text: &str) -> Properties {
    let mut properties = Properties::new();
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(str::trim_start);
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut line = line.to_owned();
        while line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }
        let (key, rest) = line.split_at(line.find(['=', ':', ' ', '\t']).unwrap_or(line.len()));
        let rest = rest.trim_start();
        properties.insert(key.to_owned(), unescape(rest.strip_prefix(['=', ':']).unwrap_or(rest).trim()));
    }
    properties
}

/// Removes the backslashes that Java writes before characters such as `:` and `=`.
fn unescape(value: &str) -> String {
    let mut characters = value.chars();
    std::iter::from_fn(|| characters.next().and_then(|c| if c == '\\' { characters.next() } else { Some(c) }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_separators_escapes_and_continuation_lines_are_parsed() {
        let text = "# a=0\r\n ! b=0\r\n\r\na=1\r\n b : 2 \rc 3\nd=h\\:1\\:2\ne=x, \\\n   y\nf\na=4\ng=\\";
        let expected =
            [("a", "4"), ("b", "2"), ("c", "3"), ("d", "h:1:2"), ("e", "x, y"), ("f", ""), ("g", "")];
        assert_eq!(parse(text), expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    }
}
