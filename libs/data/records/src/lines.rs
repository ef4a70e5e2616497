//! JSON lines: the format of import and export.

use std::borrow::Cow;
use std::io::{self, BufRead};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorumkv_protocol::Limit;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::error::{MAX_VALUE_BYTES, located};
pub use crate::record::{Omission, Record};
use crate::text::{from_base64, shortened, text_or_base64, to_json};

/// The maximum size of a record in bytes: the longest value in base64, plus overhead.
pub const MAX_RECORD: u64 = 88 << 20;

/// An example record, for error messages.
pub const EXAMPLE: &str = r#"{"key": "user/1", "value": "Anna"}"#;

/// The prefix of the first and the last line of a backup. No other importable input starts with it.
const BACKUP_BEGINNING: &[u8] = br#"{"quorumkv_backup":"#;

/// Finds the record in a line, if it has one.
type Parser = fn(&[u8]) -> Result<Option<Record>, String>;

/// A line of input.
#[derive(Debug)]
pub struct Line {
    /// Counted from 1.
    pub number: u64,
    /// Bytes from the beginning of the input to the end of this line.
    pub end: u64,
    /// CRC-32C of these bytes.
    pub checksum: u32,
    /// Whether it ends with a newline, as all but perhaps the last do.
    pub complete: bool,
    /// The record; `None` for a blank line; or the problem.
    pub record: Result<Option<Record>, String>,
}

/// Reads JSON lines one by one.
pub struct Lines<R> {
    reader: R,
    parser: Parser,
    number: u64,
    end: u64,
    checksum: u32,
    buffer: Vec<u8>,
}

impl<R: BufRead> Lines<R> {
    /// The lines of an export, or of any other file of records.
    pub const fn new(reader: R) -> Self {
        Self::with_parser(reader, parse)
    }

    pub(crate) const fn with_parser(reader: R, parser: Parser) -> Self {
        Self { reader, parser, number: 0, end: 0, checksum: 0, buffer: Vec::new() }
    }

    /// The text of the last line.
    pub fn text(&self) -> &[u8] {
        &self.buffer
    }

    /// The next line; `None` at the end.
    #[expect(clippy::should_implement_trait, reason = "callers read the text of each line between the calls")]
    pub fn next(&mut self) -> io::Result<Option<Line>> {
        let Some(complete) = self.advance()? else { return Ok(None) };
        let record = self.parse_with(self.parser);
        let Self { number, end, checksum, .. } = *self;
        Ok(Some(Line { number, end, checksum, complete, record }))
    }

    /// The number of the last line, counted from 1.
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Whether only the start of the last line was read.
    pub(crate) const fn is_too_long(&self) -> bool {
        self.buffer.len() as u64 > MAX_RECORD
    }

    /// Parses the last line.
    pub(crate) fn parse_with<T>(&self, parser: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
        if self.is_too_long() { Err(format!("longer than {MAX_RECORD} bytes")) } else { parser(&self.buffer) }
    }

    /// Reads a line into the buffer. Returns whether it is complete, or `None` at the end.
    pub(crate) fn advance(&mut self) -> io::Result<Option<bool>> {
        self.buffer.clear();
        let mut reader = io::Read::take(&mut self.reader, MAX_RECORD + 1);
        let read =
            reader.read_until(b'\n', &mut self.buffer).map_err(|error| located(error, self.number + 1))?;
        if read == 0 {
            return Ok(None);
        }
        self.number += 1;
        self.end += read as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, &self.buffer);
        Ok(Some(self.buffer.ends_with(b"\n")))
    }
}

/// A line of the file. `kvctl scan -o json` and backups add `version`, which an import ignores.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordJson<'a, V> {
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    key_base64: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    value_base64: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<V>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

/// A record as a line, without its newline.
pub fn format(key: &[u8], value: &[u8]) -> String {
    format_with(key, value, None::<()>)
}

/// As [`format()`], with the record's TTL.
pub fn format_record(record: &Record) -> String {
    to_json(&RecordJson { ttl_ms: record.ttl_ms, ..record_json(&record.key, &record.value, None::<()>) })
}

/// As [`format()`], with a `version` member.
pub(crate) fn format_with(key: &[u8], value: &[u8], version: Option<impl Serialize>) -> String {
    to_json(&record_json(key, value, version))
}

fn record_json<'a, V>(key: &'a [u8], value: &'a [u8], version: Option<V>) -> RecordJson<'a, V> {
    let (key, key_base64) = text_or_base64(key);
    // Escapes take up to six times the bytes, which for a longer value could exceed `MAX_RECORD`.
    let (value, value_base64) = if value.len() > MAX_VALUE_BYTES {
        (None, Some(STANDARD.encode(value)))
    } else {
        text_or_base64(value)
    };
    RecordJson {
        key: key.map(Cow::Borrowed),
        key_base64: key_base64.map(Cow::Owned),
        value: value.map(Cow::Borrowed),
        value_base64: value_base64.map(Cow::Owned),
        version,
        ttl_ms: None,
    }
}

/// The record in a line; `None` for a blank one.
pub fn parse(line: &[u8]) -> Result<Option<Record>, String> {
    content(line).map(parse_object).transpose()
}

/// The text of a line, unless it is blank.
pub(crate) fn content(line: &[u8]) -> Option<&[u8]> {
    // Each of several concatenated files may begin with a byte-order mark.
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    (!line.trim_ascii().is_empty()).then_some(line)
}

/// Whether a line is the header of a backup, or its trailer, which begins alike.
pub(crate) fn is_backup_header(line: &[u8]) -> bool {
    line.trim_ascii_start().starts_with(BACKUP_BEGINNING)
}

/// The record in a JSON value.
pub fn parse_object(text: &[u8]) -> Result<Record, String> {
    let (record, version) = parse_with::<Box<RawValue>>(text)?;
    // The line may be taken from a backup.
    Ok(record.omitting(Omission::Lease, version.is_some_and(|version| version.get().contains(r#""lease""#))))
}

/// As [`parse_object`], with the `version` member.
pub(crate) fn parse_with<V: DeserializeOwned>(text: &[u8]) -> Result<(Record, Option<V>), String> {
    // An array would count as a struct with its members in order.
    if !text.trim_ascii_start().starts_with(b"{") {
        let text = shortened(text.trim_ascii(), 40);
        return Err(format!("not a JSON object, but {text}; a record looks like {EXAMPLE}"));
    }
    if is_backup_header(text) {
        return Err("this file is a backup: `kvctl restore FILE` checks it, and then writes it".to_owned());
    }
    let RecordJson { key, key_base64, value, value_base64, version, ttl_ms } =
        match serde_json::from_slice(text) {
            Ok(record) => record,
            Err(error) => return Ok((of_consul(text).ok_or_else(|| explain(text, &error))??, None)),
        };
    let part = |name, plain, base64| {
        one_of(name, plain, base64).map_err(|problem| blame_member(text).unwrap_or(problem))
    };
    let key = part("key", key, key_base64)?;
    if key.is_empty() {
        return Err("the key is empty".to_owned());
    }
    if ttl_ms.is_some_and(|ttl| ttl < Limit::MinTtl.value()) {
        return Err(format!(
            "ttl_ms is below {}: leave it out for a key that does not expire",
            Limit::MinTtl.value()
        ));
    }
    Ok((Record { ttl_ms, ..Record::new(key, part("value", value, value_base64)?) }, version))
}

fn one_of(name: &str, text: Option<Cow<'_, str>>, base64: Option<Cow<'_, str>>) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into_owned().into()),
        (None, Some(base64)) => {
            from_base64(&base64).map_err(|error| format!("{name}_base64 is not base64: {error}"))
        }
        (None, None) => {
            Err(format!("neither {name} nor {name}_base64 is present, and \"\" would be an empty one"))
        }
        (Some(_), Some(_)) => Err(format!("both {name} and {name}_base64 are present")),
    }
}

/// A record as Consul writes it: `consul kv export`, and with capitals its HTTP API. The flags field
/// indicates that the value is base64.
#[derive(Deserialize)]
struct ConsulJson<'a> {
    #[serde(borrow, alias = "Key")]
    key: Cow<'a, str>,
    /// It may be null, but not missing: a misspelt member would empty the key.
    #[serde(alias = "Value", deserialize_with = "Option::deserialize")]
    value: Option<Cow<'a, str>>,
    #[serde(alias = "Flags")]
    flags: u64,
    #[serde(alias = "Session")]
    session: Option<String>,
    #[serde(alias = "Namespace")]
    namespace: Option<String>,
    #[serde(alias = "Partition")]
    partition: Option<String>,
}

/// Whether a record has Consul's flags, so that its value was decoded.
pub fn has_flags(text: &[u8]) -> bool {
    serde_json::from_slice::<ConsulJson<'_>>(text).is_ok()
}

/// Whether a record has the member `value`.
pub fn has_literal_value(text: &[u8]) -> bool {
    serde_json::from_slice::<MembersJson<'_>>(text).is_ok_and(|members| members.value.is_some())
}

fn of_consul(line: &[u8]) -> Option<Result<Record, String>> {
    let ConsulJson { key, value, flags, session, namespace, partition } =
        serde_json::from_slice(line).ok()?;
    if key.is_empty() {
        return Some(Err("the key is empty".to_owned()));
    }
    let value = from_base64(value.as_deref().unwrap_or_default()).map_err(|error| {
        format!("the value is not base64, although there are flags, as Consul writes them: {error}")
    });
    let is_set = |name: Option<String>| name.is_some_and(|name| !name.is_empty() && name != "default");
    Some(value.map(|value| {
        Record::new(key.into_owned().into(), value)
            .omitting(Omission::Flags, flags != 0)
            .omitting(Omission::Session, is_set(session))
            .omitting(Omission::Namespace, is_set(namespace) || is_set(partition))
    }))
}

/// The members that may have caused an error. They stay unparsed, because a tree takes many times the memory
/// of its text.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MembersJson<'a> {
    #[serde(borrow, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    #[serde(borrow, deserialize_with = "present")]
    key_base64: Option<&'a RawValue>,
    #[serde(borrow, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(borrow, deserialize_with = "present")]
    value_base64: Option<&'a RawValue>,
    #[serde(rename = "Key")]
    capital_key: Option<IgnoredAny>,
    #[serde(rename = "Value")]
    capital_value: Option<IgnoredAny>,
    /// Present on every key of an etcd response.
    mod_revision: Option<IgnoredAny>,
}

/// Deserializes a member that is present, even if it is null.
fn present<'de, D: Deserializer<'de>>(member: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(member).map(Some)
}

/// Explains why an object is not a record.
fn explain(text: &[u8], error: &serde_json::Error) -> String {
    if text.windows(3).any(|bytes| bytes == b"}\r{") {
        return "its records end with CR: convert them with `tr '\\r' '\\n'`".to_owned();
    }
    blame_member(text).unwrap_or_else(|| describe(error))
}

/// The problem with the first member that has a wrong name or type.
fn blame_member(text: &[u8]) -> Option<String> {
    let members: MembersJson<'_> = serde_json::from_slice(text).ok()?;
    if members.mod_revision.is_some() {
        let hint =
            "this is a key from an etcd response: import the output of `etcdctl get -w json` unchanged";
        return Some(hint.to_owned());
    }
    let capitals = [("Key", members.capital_key), ("Value", members.capital_value)];
    if let Some((name, _)) = capitals.iter().find(|(_, member)| member.is_some()) {
        return Some(format!(
            "{name} has to be written {}; what comes from Consul has its values in base64, which is value_base64",
            name.to_lowercase()
        ));
    }
    let MembersJson { key, key_base64, value, value_base64, .. } = members;
    let named = [("key", key), ("key_base64", key_base64), ("value", value), ("value_base64", value_base64)];
    named.into_iter().find_map(|(name, member)| {
        let what = match member?.get().as_bytes().first()? {
            b'"' => return None,
            b'n' => "null",
            b't' | b'f' => "a boolean",
            b'[' => "an array",
            b'{' => "an object",
            _ => "a number",
        };
        Some(format!("{name} is {what}: write it as text, as in {EXAMPLE}"))
    })
}

/// Describes a parse error, without the parser's own line number.
pub fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let problem = text.split(" at line ").next().unwrap_or_default();
    // The parser quotes the input, which may be long.
    format!("{} (column {})", shortened(problem.as_bytes(), 200), error.column())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn lines(input: &str) -> Vec<Line> {
        let mut lines = Lines::new(input.as_bytes());
        std::iter::from_fn(|| lines.next().expect("memory can be read")).collect()
    }

    #[test]
    fn every_record_round_trips() {
        let samples: [&[u8]; 5] = [b"k", "grün\n\"\\\u{0}".as_bytes(), &[0xff, 0xfe], b" ", &[0]];
        for key in samples {
            for value in samples.into_iter().chain([b"".as_slice()]) {
                let line = format(key, value);
                assert!(!line.contains('\n'));
                let record = Record::new(key.to_vec().into(), value.to_vec().into());
                assert_eq!(parse(line.as_bytes()), Ok(Some(record)), "{line}");
            }
        }
    }

    #[test]
    fn the_line_of_any_value_can_be_read_again() {
        assert!(format(b"k", &vec![0; MAX_VALUE_BYTES + 1]).len() < 2 * MAX_VALUE_BYTES);
        let value = (6 * Limit::ValueBytes.value()).max(Limit::LargeValueBytes.value().div_ceil(3) * 4);
        assert!(value + 6 * Limit::KeyBytes.value() + 1024 < MAX_RECORD);
    }

    #[test]
    fn malformed_lines_have_a_reason() {
        let problems: Vec<String> = [
            "{",
            "[]",
            "\"k\"",
            r#"{"key":"k"}"#,
            r#"{"value":"v"}"#,
            r#"{"key":"","value":"v"}"#,
            r#"{"key":"k","key_base64":"aw==","value":"v"}"#,
            r#"{"key_base64":"?","value":"v"}"#,
            r#"{"key":"k","value":"v","valeu":"v"}"#,
            r#"{"key":"k","value":7}"#,
            r#"{"key":"k","value":"v"} x"#,
        ]
        .iter()
        .map(|line| parse(line.as_bytes()).expect_err(line))
        .collect();
        expect![[r#"
            EOF while parsing an object (column 1)
            not a JSON object, but []; a record looks like {"key": "user/1", "value": "Anna"}
            not a JSON object, but "k"; a record looks like {"key": "user/1", "value": "Anna"}
            neither value nor value_base64 is present, and "" would be an empty one
            neither key nor key_base64 is present, and "" would be an empty one
            the key is empty
            both key and key_base64 are present
            key_base64 is not base64: Invalid symbol 63, offset 0.
            unknown field `valeu`, expected one of `key`, `key_base64`, `value`, `value_base64`, `version`, `ttl_ms` (column 30)
            value is a number: write it as text, as in {"key": "user/1", "value": "Anna"}
            trailing characters (column 25)"#]]
        .assert_eq(&problems.join("\n"));
    }

    #[test]
    fn lines_are_counted_with_blank_ones_and_a_last_one_without_newline() {
        let all =
            lines("{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"value\":\"2\",\"version\":\"9\"}");
        let keys: Vec<_> =
            all.iter().map(|line| line.record.as_ref().unwrap().as_ref().map(|r| r.key.clone())).collect();
        assert_eq!(keys, [Some("a".into()), None, Some("b".into())]);
        assert_eq!(
            all.iter().map(|line| (line.number, line.complete)).collect::<Vec<_>>(),
            [(1, true), (2, true), (3, false)]
        );
    }
}
