//! A blocking client that reports command tags, which drivers hide.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Result, ensure};
use bytes::{BufMut, BytesMut};
use quorumkv_sequel::wire::{Body, Frame, empty, error_field, frame, put_text};
use quorumkv_tests::sequeld::WAIT_TIMEOUT;

/// The answer to one message.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// For each statement, its rows in sorted order and then its command tag.
    pub(super) lines: Vec<String>,
    /// The SQLSTATE and the text of the error.
    pub(super) error: Option<(String, String)>,
}

impl Outcome {
    pub(super) fn code(&self) -> Option<&str> {
        self.error.as_ref().map(|(code, _)| code.as_str())
    }

    /// Whether both have the same SQLSTATE, or succeed with the same rows and tags.
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.code() == other.code() && (self.error.is_some() || self.lines == other.lines)
    }
}

pub(super) struct Client {
    stream: TcpStream,
    buffer: BytesMut,
    prepared: HashSet<String>,
    process: i32,
    /// Whether a failed transaction is left to the caller.
    pub(super) keeps_failed: bool,
    /// The notifications so far, each with its channel and whether it is the client's own; and the notices.
    pub(super) heard: Vec<String>,
}

impl Client {
    pub(super) fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(2 * WAIT_TIMEOUT))?;
        let mut client = Self {
            stream,
            buffer: BytesMut::new(),
            prepared: HashSet::new(),
            process: 0,
            keeps_failed: false,
            heard: Vec::new(),
        };
        let startup = b"\0\x03\0\0user\0postgres\0database\0shop\0\0";
        let length = u32::try_from(startup.len() + 4)?.to_be_bytes();
        let outcome = client.exchange(&[&length[..], startup].concat())?;
        ensure!(outcome.error.is_none(), "{outcome:?}");
        Ok(client)
    }

    pub(super) fn query(&mut self, sql: &str) -> Result<Outcome> {
        let mut out = BytesMut::new();
        frame(&mut out, b'Q', |out| put_text(out, sql));
        self.exchange(&out)
    }

    /// The lines of a query that has to succeed.
    pub(super) fn lines(&mut self, sql: &str) -> Result<Vec<String>> {
        let outcome = self.query(sql)?;
        ensure!(outcome.error.is_none(), "{sql}: {:?}", outcome.error);
        Ok(outcome.lines)
    }

    /// Executes a statement that stays prepared until its columns change, as drivers do.
    pub(super) fn execute(&mut self, name: &str, sql: &str, values: &[String]) -> Result<Outcome> {
        let mut out = BytesMut::new();
        if !self.prepared.contains(name) {
            statement_message(&mut out, b'C', name);
            parse(&mut out, name, sql);
            statement_message(&mut out, b'D', name);
            empty(&mut out, b'S');
            let outcome = self.exchange(&out.split())?;
            if outcome.error.is_some() {
                return Ok(outcome);
            }
            self.prepared.insert(name.to_owned());
        }
        bind_and_execute(&mut out, name, values);
        empty(&mut out, b'S');
        let outcome = self.exchange(&out)?;
        if outcome.code() == Some("0A000") {
            self.prepared.remove(name);
        }
        Ok(outcome)
    }

    /// Executes statements in one pipeline, and fetches the result of each before it sends the next.
    pub(super) fn pipeline<'a>(&mut self, statements: impl Iterator<Item = &'a str>) -> Result<Outcome> {
        let (mut all, mut out) = (Outcome::default(), BytesMut::new());
        for sql in statements {
            parse(&mut out, "", sql);
            bind_and_execute(&mut out, "", &[]);
            empty(&mut out, b'H');
            let Outcome { lines, error } = self.exchange_until(&out.split(), b"CE")?;
            all.lines.extend(lines);
            all.error = error;
            if all.error.is_some() {
                break;
            }
        }
        empty(&mut out, b'S');
        all.error = all.error.or(self.exchange(&out)?.error);
        Ok(all)
    }

    /// Executes a `COPY … FROM STDIN`.
    pub(super) fn copy(&mut self, sql: &str, data: &str) -> Result<Outcome> {
        let mut out = BytesMut::new();
        frame(&mut out, b'Q', |out| put_text(out, sql));
        frame(&mut out, b'd', |out| out.put_slice(data.as_bytes()));
        empty(&mut out, b'c');
        self.exchange(&out)
    }

    /// Sends messages that end with a `Sync`, and returns the type and the gist of each response.
    pub(super) fn responses(&mut self, messages: &[u8]) -> Result<Vec<String>> {
        self.stream.write_all(messages)?;
        let mut responses = Vec::new();
        loop {
            let message = self.receive()?;
            let gist = match message.tag() {
                b'E' => error_field(message.body(), b'C').unwrap_or_default().as_bytes(),
                b'D' => {
                    Body(message.body()).list(Body::value)?.first().copied().flatten().unwrap_or_default()
                }
                b'C' => Body(message.body()).text()?.as_bytes(),
                b'Z' => message.body(),
                _ => &[],
            };
            responses.push(format!("{}{}", char::from(message.tag()), String::from_utf8_lossy(gist)));
            if message.tag() == b'Z' {
                return Ok(responses);
            }
        }
    }

    fn exchange(&mut self, messages: &[u8]) -> Result<Outcome> {
        self.exchange_until(messages, b"Z")
    }

    /// Sends messages, and reads up to a response of one of these types.
    pub(super) fn exchange_until(&mut self, messages: &[u8], ends: &[u8]) -> Result<Outcome> {
        self.stream.write_all(messages)?;
        let (mut outcome, mut rows) = (Outcome::default(), Vec::new());
        loop {
            let message = self.receive()?;
            let mut body = Body(message.body());
            match message.tag() {
                b'D' => {
                    let values = body.list(Body::value)?.into_iter();
                    let values: Vec<_> =
                        values.map(|value| value.map_or("∅".into(), String::from_utf8_lossy)).collect();
                    rows.push(values.join("|"));
                }
                b'C' => {
                    rows.sort();
                    outcome.lines.append(&mut rows);
                    outcome.lines.push(body.text()?.to_owned());
                }
                b'E' => {
                    let field = |field| error_field(message.body(), field).unwrap_or_default().to_owned();
                    ensure!(field(b'S') != "FATAL", "{}", field(b'M'));
                    outcome.error = Some((field(b'C'), field(b'M')));
                }
                b'Z' if message.body() == b"E" && !self.keeps_failed => {
                    self.query("ROLLBACK")?;
                    return Ok(outcome);
                }
                b'K' => self.process = body.i32()?,
                b'A' => {
                    let sender = if body.i32()? == self.process { "own" } else { "foreign" };
                    self.heard.push(format!("{sender} {} {}", body.text()?, body.text()?));
                }
                b'N' if error_field(message.body(), b'V') != Some("WARNING") => {
                    self.heard.extend(error_field(message.body(), b'M').map(ToOwned::to_owned));
                }
                _ => {}
            }
            if ends.contains(&message.tag()) {
                return Ok(outcome);
            }
        }
    }

    pub(super) fn receive(&mut self) -> Result<Frame> {
        loop {
            if let Some(message) = Frame::take(&mut self.buffer)? {
                return Ok(message);
            }
            let mut bytes = [0; 8_192];
            let count = self.stream.read(&mut bytes)?;
            ensure!(count > 0, "the connection is closed");
            self.buffer.put_slice(&bytes[..count]);
        }
    }
}

pub(super) fn parse(out: &mut BytesMut, name: &str, sql: &str) {
    frame(out, b'P', |out| {
        put_text(out, name);
        put_text(out, sql);
        out.put_u16(0);
    });
}

pub(super) fn bind_and_execute(out: &mut BytesMut, name: &str, values: &[String]) {
    frame(out, b'B', |out| {
        put_text(out, "");
        put_text(out, name);
        out.put_u16(0);
        out.put_u16(u16::try_from(values.len()).expect("few values"));
        for value in values {
            out.put_u32(u32::try_from(value.len()).expect("a short value"));
            out.put_slice(value.as_bytes());
        }
        out.put_u16(0);
    });
    frame(out, b'E', |out| out.put_slice(&[0; 5]));
}

pub(super) fn statement_message(out: &mut BytesMut, tag: u8, name: &str) {
    frame(out, tag, |out| {
        out.put_u8(b'S');
        put_text(out, name);
    });
}
