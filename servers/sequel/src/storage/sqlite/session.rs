//! One client's session, in PostgreSQL's protocol.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;

use super::backup;
use super::changes::Mark;
use super::commands::Command;
use super::local::Shared;
use super::portal::{Portal, Prepared};
use super::pragmas::Pragmas;
use super::turns::Connections;
use crate::sql::{Dialect, split};
use crate::wire::{Bind, Body, Frame, Message, Parse, WireError, command_complete, empty, ready};

/// The output buffer is flushed at this size.
const BUFFER: usize = 64 * 1024;

/// Why a message failed.
#[derive(Debug)]
pub(super) enum Stop {
    /// The client gets this error, and the session continues.
    Refused(Box<Message>),
    /// The client has disconnected.
    Gone(io::Error),
}

impl From<Message> for Stop {
    fn from(message: Message) -> Self {
        Self::Refused(Box::new(message))
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Gone(error)
    }
}

impl From<WireError> for Stop {
    fn from(error: WireError) -> Self {
        Message::error("08P01", error.to_string()).into()
    }
}

/// The output to the client.
#[derive(Debug)]
pub(super) struct Output {
    stream: UnixStream,
    pub(super) buffer: BytesMut,
}

impl Output {
    /// Flushes the buffer.
    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.stream.write_all(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Flushes the buffer if it is full.
    pub(super) fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() < BUFFER { Ok(()) } else { self.flush() }
    }
}

pub(super) struct Session<'c> {
    pub(super) connections: &'c Connections,
    /// Whether statements may write.
    pub(super) is_writable: bool,
    pub(super) shared: Shared,
    pub(super) path: PathBuf,
    pub(super) statements: HashMap<String, Rc<Prepared<'c>>>,
    pub(super) portals: HashMap<String, Portal<'c>>,
    /// `I` outside of transactions, `T` in one, `E` in one that has failed.
    pub(super) transaction: u8,
    pub(super) savepoints: Vec<(String, Mark)>,
    pub(super) pragmas: Pragmas,
    /// Whether the transaction has tried to switch foreign keys off, which has no effect there.
    pub(super) has_ignored_pragma: bool,
    /// The pragmas and the timeouts that the front end knows.
    pub(super) reported: (Pragmas, [Option<Duration>; 2]),
    /// Whether the next message starts a transaction, which reads the clock.
    is_new: bool,
    /// Whether everything up to the next `Sync` is skipped, because of an error.
    skipping: bool,
    pub(super) out: Output,
}

impl<'c> Session<'c> {
    pub(super) fn new(
        connections: &'c Connections,
        shared: Shared,
        path: PathBuf,
        stream: UnixStream,
    ) -> Self {
        Self {
            connections,
            is_writable: false,
            shared,
            path,
            statements: HashMap::new(),
            portals: HashMap::new(),
            transaction: b'I',
            savepoints: Vec::new(),
            pragmas: Pragmas::default(),
            has_ignored_pragma: false,
            reported: (Pragmas::default(), [None; 2]),
            is_new: true,
            skipping: false,
            out: Output { stream, buffer: BytesMut::new() },
        }
    }

    /// Serves the client until it disconnects.
    pub(super) fn serve(&mut self, process: i32, secret: i32) -> io::Result<()> {
        self.report();
        crate::wire::backend_key(&mut self.out.buffer, process, secret);
        ready(&mut self.out.buffer, b'I');
        let mut input = BytesMut::new();
        let mut chunk = vec![0; 16 * 1024];
        loop {
            while let Some(frame) = Frame::take(&mut input).map_err(io::Error::other)? {
                if frame.tag() == b'X' {
                    return Ok(());
                }
                match self.handle(&frame) {
                    Ok(()) => {}
                    Err(Stop::Gone(error)) => return Err(error),
                    Err(Stop::Refused(message)) => self.refuse(&frame, &message),
                }
            }
            self.out.flush()?;
            match self.out.stream.read(&mut chunk)? {
                0 => return Ok(()),
                length => input.extend_from_slice(&chunk[..length]),
            }
        }
    }

    fn refuse(&mut self, frame: &Frame, message: &Message) {
        message.put(&mut self.out.buffer);
        self.is_writable = false;
        if self.transaction == b'T' {
            self.transaction = b'E';
        }
        if frame.tag() == b'Q' {
            self.end_message();
        } else {
            self.skipping = true;
        }
    }

    fn handle(&mut self, frame: &Frame) -> Result<(), Stop> {
        if self.skipping && frame.tag() != b'S' {
            return Ok(());
        }
        self.shared.guard.watch(true);
        self.shared.start_timer();
        if std::mem::take(&mut self.is_new) {
            // The time is that of the whole transaction, as in PostgreSQL.
            self.shared.present.begin_now();
        }
        match frame.tag() {
            b'Q' => {
                self.query(Body(frame.body()).text()?)?;
                self.end_message();
            }
            b'P' => self.without_snapshot(|session| session.parse(&Parse::read(frame.body())?))?,
            b'B' => self.bind(Bind::read(frame.body())?)?,
            b'D' => self.describe(Body(frame.body()))?,
            b'E' => {
                let mut body = Body(frame.body());
                let (name, limit) = (body.text()?, body.i32()?);
                self.execute(name, u64::try_from(limit).unwrap_or(0))?;
            }
            b'C' => self.close(Body(frame.body()))?,
            b'S' => self.end_message(),
            // Everything is sent before the next message is waited for.
            b'H' => {}
            // The rest of a COPY that was refused.
            b'd' | b'c' | b'f' => {}
            _ => {
                return Err(Message::error("08P01", "unsupported frontend message type").into());
            }
        }
        Ok(())
    }

    /// Sends `ReadyForQuery`.
    fn end_message(&mut self) {
        self.skipping = false;
        if self.transaction == b'I' {
            self.portals.clear();
            self.is_new = true;
        }
        self.report();
        ready(&mut self.out.buffer, self.transaction);
    }

    fn query(&mut self, sql: &str) -> Result<(), Stop> {
        let statements = split(Dialect::Sqlite, sql);
        if statements.is_empty() {
            empty(&mut self.out.buffer, b'I');
        }
        for sql in statements {
            self.shared.start_timer();
            let command = Command::of(sql);
            self.check_transaction(&command)?;
            let prepared = Rc::new(Prepared::new(self.connections, &self.shared, command, &[])?);
            let mut portal = Portal::bind::<&[u8]>(prepared, &self.shared, false, &[], &[], Vec::new())?;
            let start = self.out.buffer.len();
            self.describe_portal(&mut portal)?;
            if self.out.buffer.get(start) == Some(&b'n') {
                // The simple protocol has no message for that.
                self.out.buffer.truncate(start);
            }
            self.run(portal, 0)?;
        }
        Ok(())
    }

    fn parse(&mut self, parse: &Parse<'_>) -> Result<(), Stop> {
        if !parse.statement.is_empty() && self.statements.contains_key(parse.statement) {
            let message = format!("prepared statement \"{}\" already exists", parse.statement);
            return Err(Message::error("42P05", message).into());
        }
        let mut statements = split(Dialect::Sqlite, parse.sql).into_iter();
        let sql = statements.next().unwrap_or_default();
        if statements.next().is_some() {
            return Err(super::errors::message(&rusqlite::Error::MultipleStatement).into());
        }
        let command = Command::of(sql);
        self.check_transaction(&command)?;
        let prepared = Prepared::new(self.connections, &self.shared, command, &parse.types)?;
        self.statements.insert(parse.statement.to_owned(), Rc::new(prepared));
        empty(&mut self.out.buffer, b'1');
        Ok(())
    }

    fn statement(&self, name: &str) -> Result<&Rc<Prepared<'c>>, Message> {
        let message = || Message::error("26000", format!("prepared statement \"{name}\" does not exist"));
        self.statements.get(name).ok_or_else(message)
    }

    fn bind(&mut self, bind: Bind<'_>) -> Result<(), Stop> {
        // The replaced portal releases its statement first.
        self.portals.remove(bind.portal);
        let prepared = Rc::clone(self.statement(bind.statement)?);
        let portal = Portal::bind(
            prepared,
            &self.shared,
            self.is_writable,
            &bind.formats,
            &bind.values,
            bind.results,
        )?;
        self.portals.insert(bind.portal.to_owned(), portal);
        empty(&mut self.out.buffer, b'2');
        Ok(())
    }

    fn describe(&mut self, mut body: Body<'_>) -> Result<(), Stop> {
        let (kind, name) = (body.byte()?, body.text()?);
        if kind == b'S' {
            let prepared = Rc::clone(self.statement(name)?);
            return self.without_snapshot(|session| {
                Ok(prepared.describe(&session.shared, &mut session.out.buffer)?)
            });
        }
        let mut portal = self.portals.remove(name).ok_or_else(|| no_portal(name))?;
        // The portal that `DECLARE` has made holds the query, and no longer the command.
        if matches!(&portal.prepared.command, Command::Declare { name: declared, .. } if declared == name) {
            portal.describe(&self.shared, &mut self.out.buffer)?;
        } else {
            self.describe_portal(&mut portal)?;
        }
        self.portals.insert(name.to_owned(), portal);
        Ok(())
    }

    /// Writes the description of the result columns.
    fn describe_portal(&mut self, portal: &mut Portal<'c>) -> Result<(), Message> {
        let prepared = Rc::clone(&portal.prepared);
        match &prepared.command {
            Command::Query { .. } => portal.describe(&self.shared, &mut self.out.buffer),
            Command::Fetch { name, .. } => self.describe_cursor(name, &portal.formats),
            _ => {
                empty(&mut self.out.buffer, b'n');
                Ok(())
            }
        }
    }

    fn execute(&mut self, name: &str, limit: u64) -> Result<(), Stop> {
        // It is reinserted afterwards, unless it ends the transaction, which closes it.
        let portal = self.portals.remove(name).ok_or_else(|| no_portal(name))?;
        self.check_transaction(&portal.prepared.command)?;
        if let Some(portal) = self.run(portal, limit)? {
            self.portals.insert(name.to_owned(), portal);
        }
        Ok(())
    }

    /// Executes a portal, and returns it unless a cursor has taken it over.
    fn run(&mut self, mut portal: Portal<'c>, limit: u64) -> Result<Option<Portal<'c>>, Stop> {
        let prepared = Rc::clone(&portal.prepared);
        let tag = match &prepared.command {
            Command::Query { tag, .. } => {
                let (count, has_more) = portal.send(&self.shared, limit, &mut self.out)?;
                if has_more {
                    empty(&mut self.out.buffer, b's');
                } else {
                    self.check_write(tag, &prepared.usage.borrow())?;
                    let tag = tag.text(count, portal.changes());
                    self.note_write(&mut portal, &tag)?;
                    command_complete(&mut self.out.buffer, &tag);
                }
                return Ok(Some(portal));
            }
            Command::Declare { name, .. } => {
                self.declare(name, portal)?;
                return Ok(None);
            }
            Command::Fetch { name, count } => {
                self.fetch(name, *count, &portal.formats)?;
                return Ok(Some(portal));
            }
            Command::Close(name) => self.close_cursor(name.as_deref())?,
            Command::Refused(message, hint) => {
                return Err(Message::error("0A000", *message).hint(*hint).into());
            }
            Command::Empty => {
                empty(&mut self.out.buffer, b'I');
                return Ok(Some(portal));
            }
            Command::Backup => {
                backup::send(&self.path, &mut self.out)?;
                return Ok(Some(portal));
            }
            Command::Control(control) => self.control(control)?,
            Command::Set { name, value, local } => self.set(name, value.as_deref(), *local)?,
            Command::Reset(name) => {
                self.shared.settings().reset(name.as_deref(), false)?;
                "RESET"
            }
            Command::Discard { all, what } => {
                if *all {
                    self.discard()?;
                }
                command_complete(&mut self.out.buffer, &format!("DISCARD {what}"));
                return Ok(Some(portal));
            }
            Command::Deallocate(Some(name)) => {
                self.statement(name)?;
                self.statements.remove(name);
                "DEALLOCATE"
            }
            Command::Deallocate(None) => {
                self.statements.clear();
                "DEALLOCATE ALL"
            }
            Command::Resume(resume) => self.resume(resume)?,
            Command::Collect => self.collect()?,
            Command::Pause => {
                self.is_writable = false;
                "SET"
            }
            Command::Nothing(tag) => tag,
        };
        command_complete(&mut self.out.buffer, tag);
        Ok(Some(portal))
    }

    fn close(&mut self, mut body: Body<'_>) -> Result<(), Stop> {
        match (body.byte()?, body.text()?) {
            (b'S', name) => drop(self.statements.remove(name)),
            (_, name) => drop(self.portals.remove(name)),
        }
        empty(&mut self.out.buffer, b'3');
        Ok(())
    }
}

pub(super) fn no_portal(name: &str) -> Message {
    Message::error("34000", format!("portal \"{name}\" does not exist"))
}
