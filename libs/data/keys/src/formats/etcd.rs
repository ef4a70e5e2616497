//! The responses that `etcdctl get -w json` writes. A response may be incomplete: only some keys (`--limit`),
//! no keys (`--count-only`), or no values (`--keys-only`).

use std::collections::VecDeque;
use std::io::{self, BufRead};

use bytes::Bytes;
use quorumkv_protocol::Limit;
use quorumkv_records::error::{check_size, malformed};
use quorumkv_records::lines::{self, Omission, Record};
use quorumkv_records::text::{from_base64, shortened};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::documents::Json;
use super::{Options, Records};

/// The members of a response.
const MEMBERS: [&str; 4] = ["header", "kvs", "more", "count"];

/// The maximum memory for keys that are held back until one has a value.
const MAX_HELD_BYTES: usize = 16 << 20;

/// Whether this is the beginning of a response.
pub(super) fn is_response(text: &[u8]) -> bool {
    let first = text.trim_ascii_start().strip_prefix(b"{").map(<[u8]>::trim_ascii_start);
    first.is_some_and(|first| MEMBERS.iter().any(|name| first.starts_with(format!("\"{name}\"").as_bytes())))
}

/// A stream of responses. Those with `"more":true` are pages of one range, which the next response continues.
pub(super) struct Responses<R> {
    json: Json<R>,
    options: Options,
    state: ParserState,
    answer: EtcdResponse,
    range: Range,
    /// Keys of a range in which no value was seen yet, and their size.
    held: VecDeque<Record>,
    held_bytes: usize,
}

#[derive(Clone, Copy)]
enum ParserState {
    BetweenAnswers,
    InAnswer,
    InKeys,
}

#[derive(Default)]
struct EtcdResponse {
    keys: u64,
    /// Keys that do not follow those of the earlier pages. A page may begin with the last key of the previous one.
    repeated: u64,
    /// Its first and its last key.
    first: Bytes,
    last: Bytes,
    count: u64,
    more: bool,
}

#[derive(Default)]
struct Range {
    /// The keys of its pages so far, without repeated ones.
    keys: u64,
    /// The key after which the next page continues.
    last: Option<Bytes>,
    is_descending: bool,
    /// The number of its keys in etcd, according to its first page.
    count: Option<u64>,
    has_values: bool,
    /// The line in which its last page so far ends.
    line: u64,
}

impl Range {
    fn is_continued_by(&self, key: &Bytes) -> bool {
        self.last.as_ref().is_none_or(|last| if self.is_descending { key < last } else { key > last })
    }

    /// Whether a response can be the next page. etcd counts from the key at which a request starts; a paging
    /// program may report the total instead. Without a count, only the key order decides.
    fn has_next_page(&self, answer: &EtcdResponse) -> bool {
        let (Some(total), 1..) = (self.count, answer.keys) else { return true };
        if total == 0 {
            return answer.repeated <= 1;
        }
        let remainder = total.saturating_sub(self.keys);
        answer.keys - answer.repeated <= remainder
            && (answer.count == remainder.saturating_add(answer.repeated) || answer.count == total)
    }

    fn add(&mut self, answer: EtcdResponse) {
        if self.last.is_none() {
            self.is_descending = answer.first > answer.last;
        }
        if answer.keys > answer.repeated {
            self.keys += answer.keys - answer.repeated;
            self.last = Some(answer.last);
        }
    }
}

/// A key with its value. etcd omits empty fields.
#[derive(Deserialize)]
struct KeyValueJson {
    key: String,
    value: Option<String>,
    /// A number, or from the HTTP gateway a string.
    lease: Option<Box<RawValue>>,
}

impl<R: BufRead> Responses<R> {
    pub(super) fn new(input: R, options: Options) -> Self {
        Self {
            json: Json::new(input),
            options,
            state: ParserState::BetweenAnswers,
            answer: EtcdResponse::default(),
            range: Range::default(),
            held: VecDeque::new(),
            held_bytes: 0,
        }
    }

    /// Reads the next chunk of the input. Returns false at the end.
    fn step(&mut self) -> io::Result<bool> {
        match (self.state, self.json.peek()?) {
            (ParserState::BetweenAnswers, None) => return self.end_input().map(|()| false),
            (ParserState::InAnswer | ParserState::InKeys, None) => {
                return Err(self.json.truncated("the end of etcd's response"));
            }
            (ParserState::BetweenAnswers, Some(b'{')) | (ParserState::InKeys, Some(b']')) => {
                self.state = ParserState::InAnswer;
            }
            (ParserState::InAnswer | ParserState::InKeys, Some(b',')) => {}
            (ParserState::InAnswer, Some(b'}')) => self.end_response()?,
            (ParserState::InAnswer, Some(b'"')) => return self.member().map(|()| true),
            (ParserState::InKeys, Some(b'{')) => return self.key().map(|()| true),
            (_, Some(_)) => return Err(unexpected(self.json.line(), &self.json.value()?.1)),
        }
        self.json.skip_byte().map(|()| true)
    }

    fn member(&mut self) -> io::Result<()> {
        let (line, name) = self.json.value()?;
        match self.json.peek()? {
            Some(b':') => self.json.skip_byte()?,
            Some(_) => return Err(malformed(line, "a `:` is missing")),
            None => return Err(self.json.truncated("the end of etcd's response")),
        }
        if name == b"\"kvs\"" && self.json.peek()? == Some(b'[') {
            self.state = ParserState::InKeys;
            return self.json.skip_byte();
        }
        let (line, value) = self.json.value()?;
        match (name.as_slice(), value.trim_ascii()) {
            (b"\"header\"", header) if serde_json::from_slice::<IgnoredAny>(header).is_ok() => {}
            (b"\"kvs\"", b"null") | (b"\"more\"", b"false") => {}
            (b"\"more\"", b"true") => self.answer.more = true,
            // The HTTP gateway writes numbers as strings.
            (b"\"count\"", count) => {
                let count =
                    std::str::from_utf8(count).ok().and_then(|text| text.trim_matches('"').parse().ok());
                self.answer.count = count.ok_or_else(|| unexpected(line, &name))?;
            }
            _ => return Err(unexpected(line, &name)),
        }
        Ok(())
    }

    fn key(&mut self) -> io::Result<()> {
        let (line, object) = self.json.value()?;
        let KeyValueJson { key, value, lease } =
            serde_json::from_slice(&object).map_err(|error| malformed(line, lines::describe(&error)))?;
        let decode =
            |text: &str| from_base64(text).map_err(|error| malformed(line, format!("not base64: {error}")));
        let record = Record::new(decode(&key)?, decode(value.as_deref().unwrap_or_default())?)
            .omitting(Omission::Lease, lease.is_some_and(|lease| lease.get().trim_matches('"') != "0"));
        if record.key.is_empty() {
            return Err(malformed(line, "the key is empty"));
        }
        check_size(&record, line, Limit::LargeValueBytes)?;
        if self.answer.keys == 0 {
            self.answer.first = record.key.clone();
        }
        self.answer.last = record.key.clone();
        self.answer.keys += 1;
        self.answer.repeated += u64::from(!self.range.is_continued_by(&record.key));
        self.range.has_values |= value.is_some();
        self.held_bytes += size_of::<Record>() + record.key.len();
        self.held.push_back(record);
        if self.is_holding_back() && self.held_bytes > MAX_HELD_BYTES {
            return Err(self.without_values());
        }
        Ok(())
    }

    fn end_response(&mut self) -> io::Result<()> {
        let answer = std::mem::take(&mut self.answer);
        let EtcdResponse { keys, count, more, .. } = answer;
        let line = self.json.line();
        self.state = ParserState::BetweenAnswers;
        if keys == 0 && count > 0 {
            let problem =
                format!("etcd's response counts {count} keys and has none: get them without --count-only");
            return Err(malformed(line, problem));
        }
        if !self.range.has_next_page(&answer) && !self.options.allow_partial {
            let problem = format!(
                "etcd's response in line {} is incomplete (\"more\":true), and the next one does not continue its \
                 range: get all pages, with --rev if keys change meanwhile, or accept a part with --allow-partial",
                self.range.line
            );
            return Err(malformed(line, problem));
        }
        self.range.add(answer);
        self.range.line = line;
        let count = *self.range.count.get_or_insert(count);
        if more {
            return Ok(());
        }
        if self.is_holding_back() {
            return Err(self.without_values());
        }
        // A page is missing, or the response after `"more":true` is one of another range.
        if self.range.keys < count && !self.options.allow_partial {
            let problem = format!(
                "etcd has counted {count} keys, and its responses have {} of them: get all pages, with --rev if \
                 keys are deleted meanwhile, or accept a part with --allow-partial",
                self.range.keys
            );
            return Err(malformed(line, problem));
        }
        self.range = Range::default();
        Ok(())
    }

    fn end_input(&self) -> io::Result<()> {
        if self.is_holding_back() {
            return Err(self.without_values());
        }
        match self.range {
            Range { count: Some(count), keys, line, .. } if !self.options.allow_partial => {
                let of = if count > keys { format!(" of {count}") } else { String::new() };
                let problem = format!(
                    "etcd's response is incomplete (\"more\":true after {keys}{of} keys): \
                     get all keys or all pages, or accept a part with --allow-partial"
                );
                Err(malformed(line, problem))
            }
            _ => Ok(()),
        }
    }

    /// etcd omits empty values, and with `--keys-only` all values. Importing those would empty the keys.
    fn is_holding_back(&self) -> bool {
        !self.held.is_empty() && !self.range.has_values && !self.options.allow_empty_values
    }

    fn without_values(&self) -> io::Error {
        let problem = format!(
            "none of {} keys of etcd has a value: get them without --keys-only, \
             or add --allow-empty-values if their values are empty",
            self.held.len()
        );
        malformed(self.json.line(), problem)
    }
}

impl<R: BufRead> Records for Responses<R> {
    fn next(&mut self) -> io::Result<Option<Record>> {
        while self.held.is_empty() || self.is_holding_back() {
            if !self.step()? {
                return Ok(None);
            }
        }
        self.held_bytes = 0;
        Ok(self.held.pop_front())
    }
}

fn unexpected(line: u64, text: &[u8]) -> io::Error {
    malformed(line, format!("{} is not what `etcdctl get -w json` writes", shortened(text, 40)))
}
