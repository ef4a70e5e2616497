//! Query strings and forms. Values are bytes, since keys need not be UTF-8.

use std::fmt;
use std::str::FromStr;

use axum::http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// Further parameters are ignored.
const MAX_PARAMETERS: usize = 32;

/// The parameters of a request.
#[derive(Clone, Debug, Default)]
pub struct Query(Vec<(Vec<u8>, Vec<u8>)>);

impl Query {
    /// The parameters in an address.
    #[must_use]
    pub fn of(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default().as_bytes())
    }

    /// Parses `application/x-www-form-urlencoded`.
    #[must_use]
    pub fn parse(encoded: &[u8]) -> Self {
        let decode = |part: Option<&[u8]>| -> Vec<u8> {
            let spaced: Vec<u8> =
                part.unwrap_or_default().iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
            percent_decode(&spaced).collect()
        };
        let pairs = encoded.split(|&byte| byte == b'&').take(MAX_PARAMETERS).map(|pair| {
            let mut parts = pair.splitn(2, |&byte| byte == b'=');
            (decode(parts.next()), decode(parts.next()))
        });
        Self(pairs.collect())
    }

    /// The first parameter of this name.
    #[must_use]
    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.iter().find(|(found, _)| found == name.as_bytes()).map(|(_, value)| value.as_slice())
    }

    /// A parameter that is UTF-8.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.bytes(name)?).ok()
    }

    /// A parameter that parses as `T`.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }
}

/// An address within the console, which `Display` writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Link(String);

impl Link {
    /// A link to this path, which must be encoded already.
    #[must_use]
    pub fn to(path: impl Into<String>) -> Self {
        Self(path.into())
    }

    /// Adds a parameter, unless its value is empty.
    #[must_use]
    pub fn with(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        if value.as_ref().is_empty() {
            return self;
        }
        let separator = if self.0.contains('?') { '&' } else { '?' };
        Self(format!("{}{separator}{name}={}", self.0, encode(value)))
    }
}

impl fmt::Display for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Percent-encodes the value of a parameter. Slashes stay.
pub fn encode(value: impl AsRef<[u8]>) -> String {
    percent_encode(value.as_ref(), ESCAPED).to_string()
}
