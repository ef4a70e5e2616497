//! The headers and trailers that gRPC defines.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

use crate::status::{Code, Status};

/// The content type of requests and responses.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// The header with the time that a call may take.
pub const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The header that names the compression of a call's messages, and the only one that is served.
pub(crate) const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) const GZIP: HeaderValue = HeaderValue::from_static("gzip");

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

const MAX_DIGITS: usize = 8;
const UNITS: [(u8, Duration); 6] = [
    (b'n', Duration::from_nanos(1)),
    (b'u', Duration::from_micros(1)),
    (b'm', Duration::from_millis(1)),
    (b'S', Duration::from_secs(1)),
    (b'M', Duration::from_mins(1)),
    (b'H', Duration::from_hours(1)),
];

/// The value of [`TIMEOUT`], if it is well formed.
#[must_use]
pub fn parse_timeout(value: &HeaderValue) -> Option<Duration> {
    let (unit, digits) = value.as_bytes().split_last()?;
    if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0, |count, digit| count * 10 + u32::from(digit - b'0'));
    UNITS.iter().find(|(name, _)| name == unit).map(|(_, length)| *length * count)
}

/// A value for [`TIMEOUT`], rounded up to the finest unit that fits.
#[must_use]
pub fn format_timeout(timeout: Duration) -> HeaderValue {
    let mut texts = UNITS
        .iter()
        .map(|(name, length)| (timeout.as_nanos().div_ceil(length.as_nanos()), char::from(*name)))
        .filter(|(count, _)| *count < 100_000_000)
        .filter_map(|(count, name)| HeaderValue::try_from(format!("{count}{name}")).ok());
    texts.next().unwrap_or(HeaderValue::from_static("99999999H"))
}

/// Adds the outcome of a call to its trailers.
pub fn write_status(trailers: &mut HeaderMap, outcome: Result<(), &Status>) {
    let Err(status) = outcome else {
        trailers.insert(STATUS, HeaderValue::from_static("0"));
        return;
    };
    trailers.insert(STATUS, HeaderValue::from(status.code as u16));
    if let Ok(message) = HeaderValue::try_from(utf8_percent_encode(&status.message, ESCAPED).to_string()) {
        trailers.insert(MESSAGE, message);
    }
}

/// The outcome of a call, from its trailers or from the headers of a response without a body.
#[must_use]
pub fn read_status(trailers: &HeaderMap) -> Option<Result<(), Status>> {
    let number = trailers.get(STATUS)?.to_str().ok().and_then(|text| text.parse().ok());
    let code = number.map_or(Code::Unknown, Code::from_number);
    if code == Code::Ok {
        return Some(Ok(()));
    }
    let message = trailers.get(MESSAGE).map_or(&[][..], HeaderValue::as_bytes);
    Some(Err(Status::new(code, percent_decode(message).decode_utf8_lossy().into_owned())))
}
