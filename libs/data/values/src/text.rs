//! Bytes as text that cannot control a terminal.

use std::fmt::Write;

/// Whether these bytes are UTF-8 without control characters other than tabs and line breaks.
#[must_use]
pub fn is_text(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes)
        .is_ok_and(|text| text.chars().all(|c| !c.is_control() || matches!(c, '\n' | '\r' | '\t')))
}

/// Escapes invalid UTF-8 and control characters. With `keeps_lines`, line feeds and tabs stay.
pub fn escaped(bytes: &[u8], keeps_lines: bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\n' | '\t' if keeps_lines => text.push(character),
                '\n' | '\t' | '\r' => text.extend(character.escape_default()),
                _ if character.is_ascii_control() => _ = write!(text, "\\x{:02x}", u32::from(character)),
                _ if character.is_control() || is_bidi_control(character) => {
                    text.extend(character.escape_unicode());
                }
                _ => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Like [`escaped`], on one line. Backslashes are doubled, so different bytes give different text.
pub fn printable(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.split(|&byte| byte == b'\\').map(|part| escaped(part, false))).join(r"\\")
}

/// Escapes only the bidirectional controls.
pub fn bidi_escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_bidi_control(character) {
            escaped.extend(character.escape_unicode());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// These would make one name look like another.
const fn is_bidi_control(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Rows of 16 bytes, with offsets and ASCII.
pub fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (row, chunk) in bytes.chunks(16).enumerate() {
        let digits: Vec<String> = chunk.iter().map(|byte| format!("{byte:02x}")).collect();
        let printable = |&byte: &u8| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '.' };
        let ascii: String = chunk.iter().map(printable).collect();
        _ = writeln!(dump, "{:06x}  {:47}  {ascii}", row * 16, digits.join(" "));
    }
    dump
}
