//! Replaces the clock words in the data of a `COPY … FROM STDIN` by the times that they have meant.

use super::escapes::{backslashes, literal};
use super::{ClockWord, Tokens, name};
use crate::wire::Message;

/// The target and the format of a `COPY` in text or CSV.
#[derive(Debug)]
pub struct CopyFormat {
    /// The name of the table, as it is written.
    pub table: String,
    /// The listed columns; empty for all.
    pub columns: Vec<String>,
    delimiter: u8,
    /// The quote and the escape character, if it is CSV.
    csv: Option<(u8, u8)>,
    has_header: bool,
    /// The texts that stand for null and for the default.
    markers: Vec<String>,
}

impl CopyFormat {
    /// Reads both syntaxes of the options. `None` if the data is binary, which has no words.
    #[must_use]
    pub fn of(sql: &str) -> Option<Self> {
        let tokens = Tokens::of(sql);
        let from = (0..tokens.len()).find(|&at| tokens.is(at, "from") && tokens.is(at + 1, "stdin"))?;
        let mut depth = 0;
        let is_option = |&at: &usize| {
            // The lists of FORCE_NULL and the like have names of columns.
            depth += i32::from(tokens.text(at) == "(") - i32::from(tokens.text(at) == ")");
            depth <= 1
        };
        let options: Vec<usize> =
            (from..tokens.len()).take_while(|&at| !tokens.is(at, "where")).filter(is_option).collect();
        let value = |names: &[&str]| {
            let at = *options
                .iter()
                .find(|&&at| tokens.is_named(at, names) && !tokens.follows(at, &["force", "not"]))?;
            let at = at + 1 + usize::from(tokens.is(at + 1, "as"));
            Some(literal(sql, &tokens, at).map_or_else(|| name(tokens.text(at)), |(text, _)| text))
        };
        let byte = |names| value(names).and_then(|text| text.bytes().next());
        let is_format = |format| value(&[format]).is_some() || value(&["format"]).as_deref() == Some(format);
        if tokens.is(1, "binary") || is_format("binary") {
            return None;
        }
        let quote = byte(&["quote"]).unwrap_or(b'"');
        let csv = is_format("csv").then(|| (quote, byte(&["escape"]).unwrap_or(quote)));
        let table = tokens.last_part(1);
        Some(Self {
            table: (1..=table).map(|at| tokens.text(at)).collect(),
            columns: (table + 2..from).step_by(2).map(|at| name(tokens.text(at))).collect(),
            delimiter: byte(&["delimiter", "delimiters"]).unwrap_or(if csv.is_some() { b',' } else { b'\t' }),
            csv,
            has_header: value(&["header"])
                .is_some_and(|text| !["0", "false", "off"].contains(&text.to_ascii_lowercase().as_str())),
            markers: [value(&["null"]), value(&["default"])].into_iter().flatten().collect(),
        })
    }

    /// The data with fixed times, unless it is unchanged. PostgreSQL has accepted it. `types` and `clock` are the
    /// rows of `sequel.time_columns()` and `sequel.clock_words()`.
    ///
    /// # Errors
    ///
    /// A clock word is in a value that has both times and texts.
    pub fn pin(&self, data: &[u8], types: &[String], clock: &[String]) -> Result<Option<Vec<u8>>, Message> {
        if types.iter().all(|own| own == "other") {
            return Ok(None);
        }
        let (mut pinned, mut copied) = (Vec::new(), 0);
        let (mut start, mut column, mut is_header, mut value) = (0, 0, self.has_header, Vec::new());
        while start < data.len() {
            let end = start + self.read_field(&data[start..], &mut value);
            let is_value = !is_header && !self.markers.iter().any(|own| own.as_bytes() == &data[start..end]);
            let its_type = types.get(column).filter(|own| is_value && *own != "other");
            let words = its_type.map(|_| ClockWord::in_value(&value)).unwrap_or_default();
            if !words.is_empty() {
                if its_type.is_some_and(|own| own == "mixed") {
                    let message =
                        format!("column {} of the COPY has a word such as now in a row value", column + 1);
                    return Err(
                        Message::error("0A000", message).hint("Write the time itself, or use INSERT.")
                    );
                }
                for word in words.iter().rev() {
                    value.splice(word.range(), word.meaning(clock).bytes());
                }
                pinned.extend(&data[std::mem::replace(&mut copied, end)..start]);
                self.write_field(&value, &mut pinned);
            }
            column = if data.get(end) == Some(&self.delimiter) { column + 1 } else { 0 };
            is_header &= column > 0;
            start = end + 1;
        }
        Ok((copied > 0).then(|| [&pinned, &data[copied..]].concat()))
    }

    /// Decodes the first field into `value`, and returns its encoded length.
    fn read_field(&self, data: &[u8], value: &mut Vec<u8>) -> usize {
        value.clear();
        let (mut at, mut is_quoted) = (0, false);
        while let Some(&byte) = data.get(at) {
            match (self.csv, data.get(at + 1)) {
                _ if !is_quoted && (byte == self.delimiter || byte == b'\n' || byte == b'\r') => break,
                (Some((quote, escape)), Some(&next))
                    if is_quoted && byte == escape && [quote, escape].contains(&next) =>
                {
                    value.push(next);
                    at += 1;
                }
                (Some((quote, _)), _) if byte == quote => is_quoted = !is_quoted,
                (None, Some(&next)) if byte == b'\\' => {
                    value.extend([byte, next]);
                    at += 1;
                }
                _ => value.push(byte),
            }
            at += 1;
        }
        if self.csv.is_none()
            && value.contains(&b'\\')
            && let Some(text) = std::str::from_utf8(value).ok().and_then(backslashes)
        {
            *value = text.into_bytes();
        }
        at
    }

    fn write_field(&self, value: &[u8], out: &mut Vec<u8>) {
        out.extend(self.csv.map(|(quote, _)| quote));
        for &byte in value {
            out.extend(match self.csv {
                Some((quote, escape)) => [quote, escape].contains(&byte).then_some(escape),
                None => [self.delimiter, b'\\', b'\n', b'\r'].contains(&byte).then_some(b'\\'),
            });
            out.push(byte);
        }
        out.extend(self.csv.map(|(quote, _)| quote));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_in_columns_of_times_are_replaced() {
        let (types, clock) = (["other", "time"].map(String::from), ["1 2", "3", "4", "5"].map(String::from));
        for (options, data, expected) in [
            ("", "now\tnow\na\\\tnow\t\\156ow\n", "now\t1 2\na\\\tnow\t1 2\n"),
            ("DELIMITER AS ' ' NULL 'today'", "a now\r\nb today\r\n", "a 1\\ 2\r\nb today\r\n"),
            ("CSV HEADER", "a,now\n\"a\"\",\nnow\",n\"o\"w", "a,now\n\"a\"\",\nnow\",\"1 2\""),
            ("(FORMAT 'csv', HEADER false, DELIMITER E'\\t')", "a\t[today,tomorrow)", "a\t\"[3,4)\""),
        ] {
            let format = CopyFormat::of(&format!("COPY s.t (a, \"B\") FROM STDIN {options}")).expect(options);
            assert_eq!((&*format.table, &*format.columns.join(" ")), ("s.t", "a B"));
            assert_eq!(format.pin(data.as_bytes(), &types, &clock), Ok(Some(expected.into())), "{options}");
        }
        assert!(CopyFormat::of("COPY t FROM STDIN (FORMAT binary)").is_none());
    }
}
