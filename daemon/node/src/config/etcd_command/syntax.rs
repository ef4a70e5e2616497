//! The values of flags, as Go's standard library reads them.

use std::time::Duration;

/// The type of a flag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Text,
    /// One of these words, which are separated by `|`.
    OneOf(&'static str),
    Switch,
    /// An integer that is not negative.
    Count,
    Integer,
    Time,
    /// It stands alone as a switch does, or has any value.
    Obsolete,
}

impl Kind {
    pub(super) fn accepts(self, text: &str) -> bool {
        match self {
            Self::Text | Self::Obsolete => true,
            Self::OneOf(words) => text.is_empty() || words.split('|').any(|word| word == text),
            Self::Switch => switch(text).is_some(),
            Self::Count => integer(text).is_some_and(|number| number >= 0),
            Self::Integer => integer(text).is_some(),
            Self::Time => duration(text).is_some(),
        }
    }

    /// What it accepts, for the help and for errors.
    pub(super) const fn expected(self) -> &'static str {
        match self {
            Self::Text | Self::Obsolete => "text",
            Self::OneOf(words) => words,
            Self::Switch => "true|false",
            Self::Count => "a whole number from 0",
            Self::Integer => "a whole number",
            Self::Time => "a duration such as 500ms or 1h30m",
        }
    }
}

pub(super) fn switch(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// An integer of 64 bits and a sign, in the base that its prefix names.
pub(super) fn integer(text: &str) -> Option<i128> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase().replace('_', "");
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x', ..] => (16, &digits[2..]),
        [b'0', b'o', ..] => (8, &digits[2..]),
        [b'0', b'b', ..] => (2, &digits[2..]),
        [b'0', ..] => (8, &*digits),
        _ => (10, &*digits),
    };
    let size = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Some(if text.starts_with('-') { -size } else { size })
}

/// Numbers with units, such as `1.5h30s`, of at most 292 years. A negative duration counts as zero.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(rest, "" | "0") {
        return (rest == "0").then_some(Duration::ZERO);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut seconds = 0.0;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit = match unit {
            "ns" => 1e-9,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit;
        rest = tail;
    }
    let total =
        Duration::try_from_secs_f64(seconds).ok().filter(|it| i64::try_from(it.as_nanos()).is_ok())?;
    Some(if text.starts_with('-') { Duration::ZERO } else { total })
}
