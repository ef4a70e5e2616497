//! A value as the text of a form's field.

use quorumkv_console::value::is_text;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Notation {
    Text,
    Hex,
}

impl Notation {
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::Text, Self::Hex].into_iter().find(|notation| notation.name() == name)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Hex => "hex",
        }
    }

    /// The value in this notation if a field preserves it so, and else in hex.
    pub(super) fn write(self, value: &[u8]) -> (Self, String) {
        // A browser does not preserve carriage returns in a text field.
        if self == Self::Text && is_text(value) && !value.contains(&b'\r') {
            (Self::Text, String::from_utf8_lossy(value).into_owned())
        } else {
            (Self::Hex, to_hex(value))
        }
    }

    /// `None` if the text is not in this notation.
    pub(super) fn read(self, text: &str) -> Option<Vec<u8>> {
        match self {
            Self::Text => Some(text.into()),
            Self::Hex => from_hex(text),
        }
    }
}

fn to_hex(bytes: &[u8]) -> String {
    let row = |row: &[u8]| row.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    bytes.chunks(16).map(row).collect::<Vec<_>>().join("\n")
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Vec<u32> =
        text.chars().filter(|c| !c.is_whitespace()).map(|c| c.to_digit(16)).collect::<Option<_>>()?;
    digits.chunks(2).map(|pair| u8::try_from(pair[0] * 16 + pair.get(1)?).ok()).collect()
}
