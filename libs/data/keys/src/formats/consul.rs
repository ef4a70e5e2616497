//! Decides whether the values of an array are base64. Consul reads an array of records with `key` and `value` so, with
//! or without `flags`, whereas kvctl's own records have literal values.

use std::collections::VecDeque;
use std::io;

use quorumkv_records::error::malformed;
use quorumkv_records::lines::{self, Record};
use quorumkv_records::text::from_base64;

/// The text of the records that are read before an array counts as kvctl's own.
const LOOKAHEAD_BYTES: usize = 16 << 20;

const AMBIGUOUS: &str = "the values of this array may be base64, as in a file for Consul, but no record has flags: add \
    \"flags\": 0 to the first to decode them, or import the output of `jq -c '.[]'` to store them as they are";
const LATE_FLAGS: &str = "this record has Consul's flags, but those before it were stored without decoding their \
    base64: add \"flags\": 0 to the first record, and import again";

/// A record of an array, and what its members say about its value.
struct Element {
    line: u64,
    record: Record,
    has_flags: bool,
    has_literal_value: bool,
}

/// The records of one array.
#[derive(Default)]
pub(super) struct Array {
    waiting: VecDeque<Element>,
    bytes: usize,
    /// `None` until it is decided.
    is_consuls: Option<bool>,
}

impl Array {
    pub(super) fn push(&mut self, line: u64, record: Record, text: &[u8]) -> io::Result<()> {
        let has_flags = lines::has_flags(text);
        if has_flags && self.is_consuls == Some(false) {
            return Err(malformed(line, LATE_FLAGS));
        }
        self.bytes = self.bytes.saturating_add(text.len());
        self.waiting.push_back(Element {
            line,
            record,
            has_flags,
            has_literal_value: lines::has_literal_value(text),
        });
        match self.is_consuls {
            None if has_flags => self.is_consuls = Some(true),
            None if self.bytes > LOOKAHEAD_BYTES => self.decide()?,
            _ => {}
        }
        Ok(())
    }

    /// Ends the lookahead. Short words such as `true` are base64 too, but they have no padding and decode to no text.
    pub(super) fn decide(&mut self) -> io::Result<()> {
        let decoded = |it: &Element| decoded(&it.record).filter(|_| it.has_literal_value);
        let is_telling = |it: &Element| {
            let is_text =
                |text: &str| !text.is_empty() && text.chars().all(|c| !c.is_control() || c.is_whitespace());
            it.record.value.ends_with(b"=")
                || decoded(it).is_some_and(|it| str::from_utf8(&it).is_ok_and(is_text))
        };
        if self.is_consuls.is_none()
            && self.waiting.iter().all(|it| decoded(it).is_some())
            && let Some(first) = self.waiting.iter().find(|it| is_telling(it))
        {
            return Err(malformed(first.line, AMBIGUOUS));
        }
        self.is_consuls.get_or_insert(false);
        Ok(())
    }

    /// The next record whose meaning is known.
    pub(super) fn pop(&mut self) -> Option<io::Result<Record>> {
        let is_consuls = self.is_consuls?;
        let Element { line, record, has_flags, has_literal_value } = self.waiting.pop_front()?;
        if !is_consuls || has_flags || !has_literal_value {
            return Some(Ok(record));
        }
        let problem = || malformed(line, "the value is not base64, although the array has Consul's flags");
        Some(decoded(&record).map(|value| Record { value, ..record }).ok_or_else(problem))
    }
}

fn decoded(record: &Record) -> Option<bytes::Bytes> {
    // `base64` wraps its lines, and Consul's decoder accepts that.
    from_base64(&str::from_utf8(&record.value).ok()?.replace(['\r', '\n'], "")).ok()
}
