//! A client of PostgreSQL that begins after the authentication.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use bytes::BytesMut;
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;

use super::Sessions;
use crate::wire::{Body, Frame, error_field};

/// A value with its format, or null.
pub(super) type Given<'a> = Option<&'a [u8]>;

pub(super) struct Client {
    stream: UnixStream,
    input: BytesMut,
    pub(super) out: BytesMut,
}

impl Client {
    /// Opens a session, and returns the server's startup messages.
    pub(super) fn connect(path: &Path) -> (Self, Vec<String>) {
        Self::begin(&Sessions::new(path.to_owned()))
    }

    pub(super) fn begin(sessions: &Sessions) -> (Self, Vec<String>) {
        let stream = sessions.open(super::Settings::new()).expect("a session");
        stream.set_read_timeout(Some(std::time::Duration::from_secs(30))).expect("a socket");
        let mut client = Self { stream, input: BytesMut::new(), out: BytesMut::new() };
        let first = client.answers();
        (client, first)
    }

    pub(super) fn frame(&mut self) -> Frame {
        loop {
            if let Some(frame) = Frame::take(&mut self.input).expect("a frame") {
                return frame;
            }
            let mut chunk = [0; 4096];
            let length = self.stream.read(&mut chunk).expect("an answer");
            assert!(length > 0, "the session has ended");
            self.input.extend_from_slice(&chunk[..length]);
        }
    }

    /// The responses up to the next `ReadyForQuery`, as text.
    pub(super) fn answers(&mut self) -> Vec<String> {
        let mut answers = Vec::new();
        loop {
            let frame = self.frame();
            answers.push(describe_frame(&frame));
            if frame.tag() == b'Z' {
                return answers;
            }
        }
    }

    pub(super) fn send(&mut self) {
        self.stream.write_all(&self.out).expect("a session");
        self.out.clear();
    }

    pub(super) fn query(&mut self, sql: &str) -> Vec<String> {
        frontend::query(sql, &mut self.out).expect("a message");
        self.send();
        self.answers()
    }

    pub(super) fn parse(&mut self, name: &str, sql: &str, types: &[u32]) {
        frontend::parse(name, sql, types.iter().copied(), &mut self.out).expect("a message");
    }

    pub(super) fn bind(&mut self, portal: &str, name: &str, format: i16, values: &[Given<'_>], results: i16) {
        let put = |value: &Given<'_>, out: &mut BytesMut| {
            Ok(value.map_or(IsNull::Yes, |value| {
                out.extend_from_slice(value);
                IsNull::No
            }))
        };
        let bound = frontend::bind(portal, name, [format], values, put, [results], &mut self.out);
        assert!(bound.is_ok(), "a message");
    }

    pub(super) fn describe(&mut self, kind: u8, name: &str) {
        frontend::describe(kind, name, &mut self.out).expect("a message");
    }

    pub(super) fn execute(&mut self, portal: &str, limit: i32) {
        frontend::execute(portal, limit, &mut self.out).expect("a message");
    }

    pub(super) fn sync(&mut self) -> Vec<String> {
        frontend::sync(&mut self.out);
        self.send();
        self.answers()
    }
}

/// A message as text, for assertions.
pub(super) fn describe_frame(frame: &Frame) -> String {
    let mut body = Body(frame.body());
    match frame.tag() {
        b'T' => {
            let columns = body.list(|body| {
                let name = body.text()?.to_owned();
                body.take(6)?;
                let kind = body.i32()?;
                body.take(8)?;
                Ok(format!("{name}:{kind}"))
            });
            format!("T {}", columns.expect("columns").join(" "))
        }
        b't' => format!("t {:?}", body.list(Body::i32).expect("types")),
        b'D' => {
            let values = body.list(Body::value).expect("values");
            let text = |value: &Option<&[u8]>| {
                value.map_or("null".to_owned(), |value| value.escape_ascii().to_string())
            };
            format!("D {}", values.iter().map(text).collect::<Vec<_>>().join("|"))
        }
        b'E' => format!("E {}", error_field(frame.body(), b'C').unwrap_or_default()),
        b'N' => format!("N {}", error_field(frame.body(), b'C').unwrap_or_default()),
        b'C' => format!("C {}", body.text().expect("a tag")),
        b'S' => format!("S {}={}", body.text().expect("a name"), body.text().expect("a value")),
        b'Z' => format!("Z {}", char::from(frame.body()[0])),
        b'K' => format!("K {} {}", body.i32().expect("a number"), body.i32().expect("a number")),
        tag => char::from(tag).to_string(),
    }
}
