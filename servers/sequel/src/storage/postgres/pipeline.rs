//! Pipelines statements to PostgreSQL, and reads the responses up to `ReadyForQuery`.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::sync::CancellationToken;

use super::changes::Collector;
use super::connect::Connected;
use super::postmaster::{REPLACED, StartTime};
use super::session::own_text;
use super::values::{explain, first_column};
use crate::sql::Statement;
use crate::storage::DatabaseError;
use crate::storage::stream::Stream;
use crate::wire::{
    Frame, MAX_DATABASE_FRAME, MAX_FRAME, Message, WireError, empty, error_field, frame, frontend, put_text,
};

/// The maximum number of bytes of rows that are kept for a client until the commit.
const MAX_ROWS: usize = 64 << 20;

/// The size of a `CopyData` message. It need not end with a row.
const COPY_CHUNK: usize = 64 * 1024;

/// The length and the code of a `CancelRequest`. The key of the session follows.
const CANCEL: &[u8] = &[0, 0, 0, 16, 0x04, 0xd2, 0x16, 0x2e];

/// Statements that are sent together, followed by a `Sync`. If one fails, PostgreSQL skips the rest.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    out: BytesMut,
    /// For each statement, whether the frames that it returns are kept.
    capture: Vec<Capture>,
    /// Whether every statement is sent with its text, because a request deallocates the prepared ones.
    pub(super) unprepared: bool,
    /// It gets the rows of the statement with [`Capture::Changes`].
    pub(super) collector: Option<Collector>,
}

/// The part of an answer that is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Capture {
    /// Nothing.
    Nothing,
    /// Warnings and other notices.
    Notices,
    /// The command tag.
    Tag,
    /// Everything.
    Rows,
    /// The rows, which are the changes of the transaction.
    Changes,
}

/// The answers to a pipeline.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// One for each statement that was executed.
    pub(super) done: Vec<Bytes>,
    /// The messages that the failed statement sent before its error, such as notices.
    pub(super) begun: Bytes,
    /// Why the remaining statements were not executed.
    pub(super) failure: Option<PipelineError>,
    pub(super) collector: Option<Collector>,
}

#[derive(Debug)]
pub(super) enum PipelineError {
    /// An `ErrorResponse`.
    Refused(Frame),
    /// The connection is lost. Whether the next statement was executed is not known.
    Lost(String),
}

impl From<PipelineError> for DatabaseError {
    fn from(error: PipelineError) -> Self {
        match error {
            PipelineError::Refused(frame) => {
                match error_field(frame.body(), b'C').and_then(|code| code.get(..2)) {
                    // Conflicts, resource shortages, locks and operator interventions are transient.
                    Some("40" | "53" | "55" | "57") => Self::Unavailable(explain(&frame)),
                    _ => Self::Refused(explain(&frame)),
                }
            }
            PipelineError::Lost(reason) => Self::Unavailable(reason),
        }
    }
}

/// How a statement is named in a pipeline.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    /// It is already prepared under this name.
    Prepared(&'a str),
    /// It is parsed under this name, which may be empty.
    New(&'a str),
}

impl Pipeline {
    /// The number of statements.
    pub(super) const fn len(&self) -> usize {
        self.capture.len()
    }

    /// Prepares an internal statement under a name.
    pub(super) fn prepare(&mut self, name: &str, sql: &str) {
        frontend::parse(&mut self.out, name, sql, &[]);
    }

    /// Closes a prepared statement.
    pub(super) fn forget(&mut self, name: &str) {
        frontend::close(&mut self.out, b'S', name);
    }

    /// Executes an internal statement with values in text form. Rows come back in binary form.
    pub(super) fn execute(&mut self, name: &str, values: &[Option<&str>], capture: Capture) {
        let text = self.unprepared.then(|| own_text(name)).flatten();
        if let Some(sql) = text {
            self.prepare("", sql);
        }
        self.execute_in(if text.is_some() { "" } else { name }, values, &[1], capture);
    }

    /// Executes a prepared statement with these result formats.
    pub(super) fn execute_in(
        &mut self,
        name: &str,
        values: &[Option<&str>],
        results: &[i16],
        capture: Capture,
    ) {
        let values = values.iter().map(|value| value.map(str::as_bytes));
        frontend::bind(&mut self.out, "", name, &[], values, results);
        self.finish(false, capture);
    }

    /// Executes a client's statement.
    pub(super) fn execute_for_client(&mut self, source: Source<'_>, statement: &Statement, capture: Capture) {
        let name = match source {
            Source::Prepared(name) => name,
            Source::New(name) => {
                frontend::parse(&mut self.out, name, &statement.sql, &statement.types);
                name
            }
        };
        frontend::bind(
            &mut self.out,
            "",
            name,
            &statement.formats,
            statement.values.iter().map(Option::as_deref),
            &statement.results,
        );
        self.finish(statement.describe, capture);
    }

    /// Sends the data of the `COPY … FROM STDIN` that was added last. PostgreSQL ignores it after an error.
    pub(super) fn copy(&mut self, data: &[u8]) {
        for chunk in data.chunks(COPY_CHUNK) {
            frame(&mut self.out, b'd', |out| out.put_slice(chunk));
        }
        empty(&mut self.out, b'c');
    }

    fn finish(&mut self, describe: bool, capture: Capture) {
        if describe {
            frontend::describe(&mut self.out, b'P', "");
        }
        frontend::execute(&mut self.out, "");
        self.capture.push(capture);
    }
}

/// The connection of the applier.
#[derive(Debug)]
pub(super) struct Link {
    stream: Stream,
    buffer: BytesMut,
    /// The message that cancels what this session does.
    pub(super) cancel: Bytes,
    /// Its postmaster, if that was asked.
    pub(super) start_time: StartTime,
    /// Breaks the connection: a host that is gone would leave it open for minutes.
    pub(super) replaced: CancellationToken,
    /// What it has received on the channels that it listens to.
    pub(super) notifications: Vec<Frame>,
}

impl Link {
    pub(super) fn new(Connected { stream, greeting }: Connected) -> Self {
        let key = greeting.iter().find(|frame| frame.tag() == b'K').map_or(&[][..], Frame::body);
        Self {
            stream,
            buffer: BytesMut::with_capacity(64 * 1024),
            cancel: [CANCEL, key].concat().into(),
            start_time: StartTime::default(),
            replaced: CancellationToken::new(),
            notifications: Vec::new(),
        }
    }

    /// The process id of the session.
    pub(super) fn process(&self) -> Option<i32> {
        self.cancel[CANCEL.len()..].first_chunk().copied().map(i32::from_be_bytes)
    }

    /// Sends a pipeline, and waits until PostgreSQL is ready again.
    pub(super) async fn exchange(&mut self, pipeline: Pipeline) -> Answers {
        let Pipeline { mut out, capture, collector, .. } = pipeline;
        empty(&mut out, b'S');
        self.send(out, Reading { capture, collector, ..Reading::default() }).await
    }

    /// Executes internal statements, and returns the first column of each one's rows.
    pub(super) async fn query_values(
        &mut self,
        statements: &[&str],
    ) -> Result<Vec<Vec<Option<String>>>, PipelineError> {
        let mut pipeline = Pipeline::default();
        for sql in statements {
            pipeline.prepare("", sql);
            pipeline.execute_in("", &[], &[], Capture::Rows);
        }
        let Answers { done, failure, .. } = self.exchange(pipeline).await;
        failure.map_or_else(|| Ok(done.iter().map(first_column).collect()), Err)
    }

    /// Executes a multi-statement text, and returns its error, if any.
    pub(super) async fn query(&mut self, sql: &str) -> Option<PipelineError> {
        let mut out = BytesMut::new();
        frame(&mut out, b'Q', |out| put_text(out, sql));
        self.send(out, Reading::default()).await.failure
    }

    /// Ends the session.
    pub(super) async fn close(&mut self) {
        // Without this message, PostgreSQL ends it when the connection is dropped.
        let _ = self.stream.write.send(&mut BytesMut::from(&b"X\0\0\0\x04"[..])).await;
    }

    /// Returns when the connection breaks. Messages that arrive meanwhile are kept.
    pub(super) async fn broken(&mut self) -> String {
        loop {
            let read = tokio::select! {
                biased;
                () = self.replaced.cancelled() => return REPLACED.to_owned(),
                read = self.stream.read.receive(&mut self.buffer) => read,
            };
            match read {
                Ok(0) => return "PostgreSQL has closed the connection".to_owned(),
                Ok(_) => {}
                Err(error) => return format!("the connection to PostgreSQL broke: {error}"),
            }
        }
    }

    async fn send(&mut self, mut out: BytesMut, mut reading: Reading) -> Answers {
        // The remaining bytes of an oversized message. Every server receives it, so it must not break the
        // connection.
        let mut unwanted = 0_usize;
        loop {
            loop {
                let skipped = unwanted.min(self.buffer.len());
                self.buffer.advance(skipped);
                unwanted -= skipped;
                // No row of the changes may be left out.
                let limit =
                    if reading.capture() == Capture::Changes { MAX_DATABASE_FRAME } else { MAX_FRAME };
                match Frame::take_within(&mut self.buffer, limit) {
                    Ok(Some(frame)) if frame.tag() == b'Z' => {
                        let failure = reading.refused.map(PipelineError::Refused);
                        let Reading { done, current, collector, .. } = reading;
                        return Answers { done, begun: current.freeze(), failure, collector };
                    }
                    Ok(Some(frame)) if frame.tag() == b'A' => self.notifications.push(frame),
                    Ok(Some(frame)) => reading.take(frame),
                    Ok(None) => break,
                    Err(WireError::Length(length)) if length > 4 && matches!(self.buffer[0], b'D' | b'N') => {
                        reading.too_many |= self.buffer[0] == b'D';
                        unwanted = usize::try_from(length + 1).unwrap_or(usize::MAX);
                    }
                    Err(error) => return reading.lost(error.to_string()),
                }
            }
            // PostgreSQL may have to send responses before it can read more.
            let step = tokio::select! {
                biased;
                () = self.replaced.cancelled() => return reading.lost(REPLACED.to_owned()),
                sent = self.stream.write.send(&mut out), if self.stream.write.has_pending(&out) => sent,
                read = self.stream.read.receive(&mut self.buffer) => match read {
                    Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                    other => other.map(|_| ()),
                },
            };
            if let Err(error) = step {
                return reading.lost(format!("the connection to PostgreSQL broke: {error}"));
            }
        }
    }
}

/// The answers so far.
#[derive(Default)]
struct Reading {
    collector: Option<Collector>,
    capture: Vec<Capture>,
    done: Vec<Bytes>,
    current: BytesMut,
    too_many: bool,
    refused: Option<Frame>,
}

impl Reading {
    fn capture(&self) -> Capture {
        self.capture.get(self.done.len()).copied().unwrap_or(Capture::Nothing)
    }

    fn take(&mut self, frame: Frame) {
        let capture = self.capture();
        match frame.tag() {
            b'D' if capture == Capture::Changes => {
                self.collector.iter_mut().for_each(|own| own.take(frame.body()));
            }
            b'E' => self.refused = Some(frame),
            b'D' if capture == Capture::Rows && self.current.len() + frame.bytes().len() > MAX_ROWS => {
                self.too_many = true;
                self.current.clear();
            }
            b'D' if capture != Capture::Rows || self.too_many => {}
            b'C' | b'I' => {
                if std::mem::take(&mut self.too_many) {
                    self.current.clear();
                    let message = "the statement was executed, but returned too many rows";
                    Message::error("54000", message).hint("SELECT them.").put(&mut self.current);
                }
                // It also follows that error, which ends the client's answer: servers compare it.
                if matches!(capture, Capture::Tag | Capture::Rows) {
                    self.current.put_slice(frame.bytes());
                }
                self.done.push(self.current.split().freeze());
            }
            b'N' if self.current.len() > MAX_ROWS => {}
            b'T' | b'n' | b'D' | b'N' if matches!(capture, Capture::Notices | Capture::Rows) => {
                self.current.put_slice(frame.bytes());
            }
            _ => {}
        }
    }

    fn lost(self, reason: String) -> Answers {
        // The server may send an error before it closes the connection.
        let reason = self
            .refused
            .as_ref()
            .and_then(|frame| error_field(frame.body(), b'M'))
            .map_or(reason, ToOwned::to_owned);
        Answers { done: self.done, failure: Some(PipelineError::Lost(reason)), ..Answers::default() }
    }
}
