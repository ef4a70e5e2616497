//! A value as the text of a form's field.

use quorumkv_values::json;
use quorumkv_values::text::is_text;

/// Longer formatted JSON might not fit in the body of a request.
const MAX_FORMATTED_BYTES: usize = 512 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Notation {
    Text,
    /// Checked, and saved as it is typed.
    Json,
    /// Formatted in the field, and saved without white space.
    CompactJson,
    Hex,
}

impl Notation {
    pub(super) const ALL: [Self; 4] = [Self::Text, Self::Json, Self::CompactJson, Self::Hex];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|notation| notation.name() == name)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::CompactJson => "compact",
            Self::Hex => "hex",
        }
    }

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Json => "JSON, saved as typed",
            Self::CompactJson => "JSON, saved on one line",
            Self::Text | Self::Hex => self.name(),
        }
    }

    /// The most readable notation that preserves a value exactly, and its text.
    pub(super) fn best(value: &[u8]) -> (Self, String) {
        let exact = |notation: Self| {
            let text = notation.write(value).ok()?;
            (notation.read(&text).ok()? == value).then_some((notation, text))
        };
        let as_json =
            json::document(value).and_then(|_| exact(Self::CompactJson).or_else(|| exact(Self::Json)));
        as_json.or_else(|| exact(Self::Text)).unwrap_or_else(|| (Self::Hex, to_hex(value)))
    }

    /// The value in this notation, or why a field cannot hold it so.
    pub(super) fn write(self, value: &[u8]) -> Result<String, String> {
        match self {
            // A browser does not preserve carriage returns in a text field.
            Self::Text | Self::Json if !is_text(value) || value.contains(&b'\r') => Err(
                "a text field would change this value, which has carriage returns or bytes that are not text"
                    .to_owned(),
            ),
            Self::Text => Ok(String::from_utf8_lossy(value).into_owned()),
            Self::Json => checked(value).map(str::to_owned),
            Self::CompactJson => Some(json::formatted(checked(value)?))
                .filter(|text| text.len() <= MAX_FORMATTED_BYTES)
                .ok_or_else(|| "the value is too large to be formatted".to_owned()),
            Self::Hex => Ok(to_hex(value)),
        }
    }

    /// The value, or why the text is not in this notation.
    pub(super) fn read(self, text: &str) -> Result<Vec<u8>, String> {
        match self {
            Self::Text => Ok(text.into()),
            Self::Json => checked(text.as_bytes()).map(Into::into),
            Self::CompactJson => checked(text.as_bytes()).map(|text| json::compact(text).into()),
            Self::Hex => from_hex(text)
                .ok_or_else(|| "hex needs two of the digits 0–9 and a–f for each byte".to_owned()),
        }
    }
}

fn checked(value: &[u8]) -> Result<&str, String> {
    json::check(value).map_err(|error| format!("this is not JSON ({error})"))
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
