//! JSON that is not one record a line: arrays, objects over several lines, and the answers of etcd. Records
//! are read one by one, so that memory does not grow with the file.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::{EXAMPLE, MAX_RECORD, Records, invalid};
use crate::output::from_base64;
use crate::records::{self, Record};

/// A stream of JSON documents with records in them.
pub(super) struct Documents<R> {
    input: R,
    is_etcd: bool,
    /// Whether the next record is in an array.
    is_in_array: bool,
    /// Records so far.
    number: u64,
    /// Records of etcd that were read ahead, until one has a value.
    ahead: VecDeque<Record>,
    has_values: bool,
}

/// Whether this is the beginning of what `etcdctl get -w json` writes.
pub(super) fn is_etcd(text: &[u8]) -> bool {
    let first = text.trim_ascii_start().strip_prefix(b"{").map(<[u8]>::trim_ascii_start);
    first.is_some_and(|first| first.starts_with(b"\"header\"") || first.starts_with(b"\"kvs\""))
}

/// A key of etcd, in its own JSON. It leaves out what is empty.
#[derive(Deserialize)]
struct EtcdJson {
    #[serde(default)]
    key: String,
    value: Option<String>,
}

/// If so many keys of etcd have no value, and none has one, the values were not asked for.
const WITHOUT_VALUES: u64 = 1000;

impl<R: BufRead> Documents<R> {
    pub(super) const fn new(input: R) -> Self {
        Self::of(input, false)
    }

    pub(super) const fn of_etcd(input: R) -> Self {
        Self::of(input, true)
    }

    const fn of(input: R, is_etcd: bool) -> Self {
        let ahead = VecDeque::new();
        Self { input, is_etcd, is_in_array: false, number: 0, ahead, has_values: false }
    }

    /// The next byte that is not white space, which stays in the input.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                buffer => buffer?,
            };
            let blank = buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            let (next, is_end) = (buffer.get(blank).copied(), buffer.is_empty());
            self.input.consume(blank);
            if next.is_some() || is_end {
                return Ok(next);
            }
        }
    }

    /// Reads an object, array or string. It ends with its last character, so nothing after it is taken.
    fn parse<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut limited = self.input.by_ref().take(MAX_RECORD);
        let parsed = T::deserialize(&mut serde_json::Deserializer::from_reader(&mut limited));
        let is_too_long = limited.limit() == 0;
        parsed.map_err(|error| {
            if is_too_long {
                self.wrong(&format!("it is longer than {MAX_RECORD} bytes"))
            } else {
                self.wrong(&records::describe(&error))
            }
        })
    }

    /// Goes on to the first key of the next answer of etcd. False if there is none.
    fn enter_keys(&mut self) -> io::Result<bool> {
        loop {
            match self.peek()? {
                None => return Ok(false),
                Some(b'{' | b'}' | b',') => self.input.consume(1),
                Some(b'"') => {
                    let name: String = self.parse()?;
                    if self.peek()? != Some(b':') {
                        return Err(self.wrong("a `:` is missing"));
                    }
                    self.input.consume(1);
                    match self.peek()? {
                        Some(b'[') if name == "kvs" => {
                            self.input.consume(1);
                            return Ok(true);
                        }
                        Some(b'{' | b'[' | b'"') => drop(self.parse::<IgnoredAny>()?),
                        _ => self.skip_word()?,
                    }
                }
                Some(_) => return Err(self.wrong("this is not what `etcdctl get -w json` writes")),
            }
        }
    }

    /// Skips a number, `true`, `false` or `null`. Only what follows shows where it ends.
    fn skip_word(&mut self) -> io::Result<()> {
        while let Some(byte) = self.peek()?
            && !matches!(byte, b',' | b'}' | b']')
        {
            self.input.consume(1);
        }
        Ok(())
    }

    fn wrong(&self, problem: &str) -> io::Error {
        invalid(format!("record {}: {problem}", self.number))
    }

    fn record(&mut self) -> io::Result<Record> {
        self.number += 1;
        if !self.is_etcd {
            let object: Box<RawValue> = self.parse()?;
            return match records::parse(object.get().as_bytes()) {
                Ok(Some(record)) => Ok(record),
                Ok(None) => Err(self.wrong("it is empty")),
                Err(problem) => Err(self.wrong(&problem)),
            };
        }
        let EtcdJson { key, value } = self.parse()?;
        let decode =
            |text: &str| from_base64(text).map_err(|error| self.wrong(&format!("not base64: {error}")));
        let record = Record { key: decode(&key)?, value: decode(value.as_deref().unwrap_or_default())? };
        self.has_values |= value.is_some();
        Ok(record)
    }

    /// The next record of the input.
    fn read(&mut self) -> io::Result<Option<Record>> {
        loop {
            if self.is_etcd && !self.is_in_array {
                if !self.enter_keys()? {
                    return Ok(None);
                }
                self.is_in_array = true;
            }
            match self.peek()? {
                None if self.is_in_array => {
                    return Err(self.wrong("the file ends before the `]` of its records"));
                }
                None => return Ok(None),
                Some(b'{') => return self.record().map(Some),
                Some(b',') if self.is_in_array => self.input.consume(1),
                Some(b']') if self.is_in_array => {
                    self.input.consume(1);
                    self.is_in_array = false;
                }
                Some(b'[') if !self.is_in_array => {
                    self.input.consume(1);
                    self.is_in_array = true;
                }
                Some(_) => {
                    self.number += 1;
                    return Err(self.wrong(&format!("not a JSON object; a record looks like {EXAMPLE}")));
                }
            }
        }
    }
}

impl<R: BufRead> Records for Documents<R> {
    /// etcd leaves out empty values, and with `--keys-only` all of them. These would empty the keys.
    fn next(&mut self) -> io::Result<Option<Record>> {
        while self.is_etcd && !self.has_values && self.number < WITHOUT_VALUES {
            match self.read()? {
                Some(record) => self.ahead.push_back(record),
                None => break,
            }
        }
        if self.is_etcd && !self.has_values && !self.ahead.is_empty() {
            let problem = "no key has a value: get them without --keys-only, or import lines like {\"key\": \"user/1\", \"value\": \"\"}";
            return Err(invalid(problem));
        }
        match self.ahead.pop_front() {
            Some(record) => Ok(Some(record)),
            None => self.read(),
        }
    }
}
