//! Dates and times: SQLite's texts, and the numbers that PostgreSQL sends.

use std::fmt::Write as _;

use jiff::SignedDuration;
use jiff::civil::{Date, date};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;

/// The days from 1970 to 2000, PostgreSQL's epoch.
const TO_2000: i64 = 10_957;

/// The days of 400 years, after which the calendar repeats.
const CYCLE: i64 = 146_097;

const EPOCH: Date = date(1970, 1, 1);

/// Writes `2024-02-29`, from a day since 1970.
fn put_date(out: &mut String, day: i64) {
    // PostgreSQL's years go beyond 9999, where those of jiff end.
    let date = EPOCH.saturating_add(SignedDuration::from_hours(24 * day.rem_euclid(CYCLE)));
    let year = i64::from(date.year()) + 400 * day.div_euclid(CYCLE);
    let _ = write!(out, "{year:04}-{:02}-{:02}", date.month(), date.day());
}

/// `2024-02-29 12:00:00.5` from microseconds since 1970, with as many digits as there are.
pub(super) fn timestamp_text(micros: i64) -> String {
    let mut text = String::with_capacity(26);
    put_date(&mut text, micros.div_euclid(DAY));
    let (seconds, fraction) = (micros.rem_euclid(DAY) / SECOND, micros.rem_euclid(SECOND));
    let _ = write!(text, " {:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    if fraction > 0 {
        let _ = write!(text, ".{fraction:06}");
        text.truncate(text.trim_end_matches('0').len());
    }
    text
}

/// A date that PostgreSQL sends in binary.
pub(super) fn date_from_postgres(day: i32) -> String {
    match day {
        i32::MAX => "infinity".to_owned(),
        i32::MIN => "-infinity".to_owned(),
        day => {
            let mut text = String::with_capacity(10);
            put_date(&mut text, i64::from(day) + TO_2000);
            text
        }
    }
}

/// A time that PostgreSQL sends in binary.
pub(super) fn timestamp_from_postgres(micros: i64) -> String {
    match micros {
        i64::MAX => "infinity".to_owned(),
        i64::MIN => "-infinity".to_owned(),
        micros => timestamp_text(micros.saturating_add(TO_2000 * DAY)),
    }
}

/// The time within a day that PostgreSQL sends in binary.
pub(super) fn time_from_postgres(micros: i64) -> String {
    timestamp_text(micros.rem_euclid(DAY)).split_off(11)
}

/// Splits off `count` digits at the beginning.
fn digits(text: &str, count: usize) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_at_checked(count)?;
    let number = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())??;
    Some((number, rest))
}

fn day_of(text: &str) -> Option<(i64, &str)> {
    let (year, rest) = digits(text, 4)?;
    let (month, rest) = digits(rest.strip_prefix('-')?, 2)?;
    let (day, rest) = digits(rest.strip_prefix('-')?, 2)?;
    let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    Some((date.duration_since(EPOCH).as_hours() / 24, rest))
}

/// The day of a text such as `2024-02-29`, as PostgreSQL counts.
pub(super) fn date_to_postgres(text: &str) -> Option<i32> {
    match day_of(text)? {
        (day, "") => i32::try_from(day - TO_2000).ok(),
        _ => None,
    }
}

/// The time of a text such as `2024-02-29T12:00:00.5Z`, as PostgreSQL counts. Without a zone it is UTC, as
/// everywhere in SQLite.
pub(super) fn timestamp_to_postgres(text: &str) -> Option<i64> {
    let (day, rest) = day_of(text)?;
    let day = (day - TO_2000) * DAY;
    let Some(rest) = rest.strip_prefix([' ', 'T']) else { return rest.is_empty().then_some(day) };
    let (hours, rest) = digits(rest, 2)?;
    let (minutes, mut rest) = digits(rest.strip_prefix(':')?, 2)?;
    let (mut seconds, mut fraction) = (0, 0);
    if let Some(more) = rest.strip_prefix(':') {
        (seconds, rest) = digits(more, 2)?;
    }
    if let Some(more) = rest.strip_prefix('.') {
        let count = more.bytes().take_while(u8::is_ascii_digit).count();
        // PostgreSQL has six digits, and so do its clients.
        let known = &more[..count.min(6)];
        fraction = format!("{known:0<6}").parse().ok()?;
        rest = &more[count..];
    }
    let zone = zone(rest)?;
    let valid = hours < 24 && minutes < 60 && seconds < 60;
    valid.then_some(day + ((hours * 60 + minutes) * 60 + seconds - zone * 60) * SECOND + fraction)
}

/// The minutes that a zone such as `+09:30` is ahead of UTC.
fn zone(text: &str) -> Option<i64> {
    let sign = match text.bytes().next() {
        None => return Some(0),
        Some(b'Z' | b'z') if text.len() == 1 => return Some(0),
        Some(b'+') => 1,
        Some(b'-') => -1,
        Some(_) => return None,
    };
    let (hours, rest) = digits(&text[1..], 2)?;
    let rest = rest.strip_prefix(':').unwrap_or(rest);
    let minutes = if rest.is_empty() { 0 } else { digits(rest, 2).filter(|(_, end)| end.is_empty())?.0 };
    Some(sign * (hours * 60 + minutes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_round_trip() {
        for (text, micros) in [
            ("2000-01-01 00:00:00", 0),
            ("1999-12-31 23:59:59.999999", -1),
            ("2024-02-29 12:30:05.25", 762_525_005_250_000),
            ("0001-01-01 00:00:00", -63_082_281_600_000_000),
            ("9999-12-31 23:59:59", 252_455_615_999_000_000),
        ] {
            assert_eq!(timestamp_from_postgres(micros), text);
            assert_eq!(timestamp_to_postgres(text), Some(micros), "{text}");
        }
        for day in (-800_000..2_900_000).step_by(997) {
            assert_eq!(
                date_to_postgres(&date_from_postgres(day)),
                Some(day).filter(|day| *day >= -730_485),
                "{day}"
            );
        }
        assert_eq!(date_from_postgres(2_145_031_948), "5874897-12-31");
        assert_eq!(time_from_postgres(5_000_000), "00:00:05");
    }

    #[test]
    fn other_spellings_are_the_same_moment() {
        let noon = timestamp_to_postgres("2024-02-29 12:00:00");
        for text in [
            "2024-02-29T12:00Z",
            "2024-02-29 12:00",
            "2024-02-29 21:00:00+09",
            "2024-02-29 06:30:00.000-05:30",
        ] {
            assert_eq!(timestamp_to_postgres(text), noon, "{text}");
        }
        for text in
            ["2023-02-29 12:00", "2024-02-29 24:00", "2024-13-01", "12:00", "1709208000", "2024-02-29 12", ""]
        {
            assert_eq!(timestamp_to_postgres(text), None, "{text}");
        }
        assert_eq!(date_to_postgres("2024-02-29 12:00"), None);
    }
}
