//! PostgreSQL's binary form of decimal numbers: digits of base 10,000.

use bytes::{BufMut, BytesMut};

use crate::wire::{Body, WireError};

const NEGATIVE: u16 = 0x4000;

/// Encodes a decimal such as `-12.50`. Returns false if the text is not a number.
pub(super) fn put(out: &mut BytesMut, text: &str) -> bool {
    let (sign, digits) = text.strip_prefix('-').map_or((0, text), |digits| (NEGATIVE, digits));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() && fraction.is_empty() || !is_number(whole) || !is_number(fraction) {
        return false;
    }
    let whole = whole.trim_start_matches('0');
    // Groups of four digits on both sides of the point.
    let padding = whole.len().next_multiple_of(4) - whole.len();
    let padded = format!(
        "{:0<padding$}{whole}{fraction}{:0<after$}",
        "",
        "",
        after = fraction.len().next_multiple_of(4) - fraction.len()
    );
    let mut groups: Vec<u16> = padded.as_bytes().chunks(4).map(group).collect();
    let mut weight = (whole.len() + padding) / 4;
    while groups.last() == Some(&0) {
        groups.pop();
    }
    let zeros = groups.iter().take_while(|group| **group == 0).count();
    groups.drain(..zeros);
    // The weight is that of the first group, or 0 for zero.
    let weight = if groups.is_empty() {
        0
    } else {
        i64::try_from(std::mem::take(&mut weight)).unwrap_or(0) - 1 - i64::try_from(zeros).unwrap_or(0)
    };
    let (Ok(count), Ok(weight), Ok(scale)) =
        (u16::try_from(groups.len()), i16::try_from(weight), u16::try_from(fraction.len()))
    else {
        return false;
    };
    out.put_u16(count);
    out.put_i16(weight);
    out.put_u16(if groups.is_empty() { 0 } else { sign });
    out.put_u16(scale);
    groups.iter().for_each(|group| out.put_u16(*group));
    true
}

fn group(digits: &[u8]) -> u16 {
    digits.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'))
}

/// The text of a number.
pub(super) fn text(bytes: &[u8]) -> Result<String, WireError> {
    let mut body = Body(bytes);
    let (count, weight) = (body.i16()?, body.i16()?);
    let (sign, scale) = (body.i16()?.cast_unsigned(), usize::from(body.i16()?.cast_unsigned()));
    match sign {
        0xC000 => return Ok("NaN".to_owned()),
        0xD000 => return Ok("Infinity".to_owned()),
        0xF000 => return Ok("-Infinity".to_owned()),
        _ => {}
    }
    let groups = (0..count).map(|_| body.i16()).collect::<Result<Vec<_>, _>>()?;
    let at = |place: i32| {
        usize::try_from(i32::from(weight) - place)
            .ok()
            .and_then(|index| groups.get(index))
            .copied()
            .unwrap_or(0)
    };
    let mut text = String::new();
    for place in (0..=i32::from(weight).max(0)).rev() {
        text.push_str(&format!("{:04}", at(place)));
    }
    let zeros = text.bytes().take_while(|digit| *digit == b'0').count().min(text.len() - 1);
    text.drain(..zeros);
    if sign == NEGATIVE {
        text.insert(0, '-');
    }
    if scale > 0 {
        text.push('.');
        let point = text.len();
        let mut place = -1;
        while text.len() < point + scale {
            text.push_str(&format!("{:04}", at(place)));
            place -= 1;
        }
        text.truncate(point + scale);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip() {
        for number in [
            "0",
            "1",
            "-1",
            "12.50",
            "0.0001",
            "0.00001",
            "123456789012345678901234567890.12345",
            "-10000",
            "10000.0001",
            "0.00",
        ] {
            let mut out = BytesMut::new();
            assert!(put(&mut out, number), "{number}");
            assert_eq!(text(&out).as_deref(), Ok(number));
        }
        for none in ["", "-", ".", "1e5", "a", "1.2.3", "+1"] {
            assert!(!put(&mut BytesMut::new(), none), "{none}");
        }
        // As PostgreSQL sends 12.5.
        let mut out = BytesMut::new();
        put(&mut out, "12.5");
        assert_eq!(&out[..], [0, 2, 0, 0, 0, 0, 0, 1, 0, 12, 0x13, 0x88]);
    }
}
