//! Numbers, sizes and times for people.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

/// The year 10000 in Unix milliseconds, which RFC 3339 cannot represent.
const END_OF_DATES_MS: i64 = 253_402_300_800_000;

/// An integer with thousands separators.
pub fn grouped(number: impl Display) -> String {
    let text = number.to_string();
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    format!("{sign}{}", groups.join(","))
}

/// A count with its noun, whose plural ends in `s`: `1 key`, `1,200 keys`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = grouped(count);
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// A size in binary units: `512 B`, `1.5 MiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    match bytes.checked_ilog(1024).unwrap_or(0) {
        0 => format!("{bytes} B"),
        power => format!("{:.1} {}", bytes as f64 / 1024_u64.pow(power) as f64, units[power as usize]),
    }
}

/// A duration in its largest units: `250 µs`, `1.5 ms`, `12 s`, `3 h 5 min`.
#[must_use]
pub fn duration(time: Duration) -> String {
    match (time.as_secs(), time.as_micros()) {
        (0, micros @ ..1_000) => format!("{micros} µs"),
        (0, micros @ ..10_000) => format!("{:.1} ms", micros as f64 / 1e3),
        (0, micros) => format!("{} ms", micros / 1_000),
        (seconds @ ..60, _) => format!("{seconds} s"),
        (seconds @ ..3_600, _) => format!("{} min {} s", seconds / 60, seconds % 60),
        (seconds @ ..86_400, _) => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        (seconds, _) => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Unix milliseconds as RFC 3339, in UTC.
#[must_use]
pub fn moment(time_ms: i64) -> String {
    if time_ms >= END_OF_DATES_MS {
        return format!("{time_ms} ms after 1970");
    }
    let time = u64::try_from(time_ms).ok().and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
    time.map_or_else(|| "no time".to_owned(), |time| humantime::format_rfc3339_millis(time).to_string())
}
