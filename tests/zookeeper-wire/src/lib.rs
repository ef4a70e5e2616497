//! ZooKeeper's protocol as bytes: raw connections, and sessions.
//!
//! Only jute's primitives and the numbers of operations are shared with the keeper, and Apache ZooKeeper checks
//! those. The records are encoded and decoded here, so that a mistake in the keeper shows.

pub mod body;

pub use quorumkv_keeper::wire::op;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use quorumkv_keeper::wire::jute::{Decoder, Encoder};

/// The deadline for a response.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A connect request.
#[derive(Clone, Debug)]
pub struct Hello {
    /// The last transaction that the client claims to have seen.
    pub last_zxid: i64,
    /// The requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// The session to resume, or 0.
    pub session: i64,
    /// Its password.
    pub password: Vec<u8>,
    /// The byte that old clients do not send.
    pub read_only: Option<bool>,
}

impl Default for Hello {
    fn default() -> Self {
        Self { last_zxid: 0, timeout_ms: 30_000, session: 0, password: vec![0; 16], read_only: Some(false) }
    }
}

/// A connect response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Welcome {
    /// The negotiated timeout; 0: there is no such session.
    pub timeout_ms: i32,
    /// The session.
    pub session: i64,
    /// Its password.
    pub password: Vec<u8>,
    /// Present only if the request had the flag.
    pub read_only: Option<bool>,
}

/// One packet after the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// Which request it answers; -1 is a watch event.
    pub xid: i32,
    /// The transaction in its header.
    pub zxid: i64,
    /// The error in its header.
    pub error: i32,
    /// All after the header.
    pub body: Vec<u8>,
}

/// A watch event.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Event {
    /// 1 created, 2 deleted, 3 data changed, 4 children changed.
    pub kind: i32,
    /// 3: connected.
    pub state: i32,
    /// Which znode.
    pub path: String,
}

impl Welcome {
    /// Decodes a frame without its length.
    pub fn decode(frame: &[u8]) -> Result<Self> {
        let mut decoder = Decoder::new(frame);
        ensure!(decoder.int()? == 0, "another protocol version");
        let (timeout_ms, session) = (decoder.int()?, decoder.long()?);
        let password = decoder.buffer()?.context("a null password")?.to_vec();
        let read_only = if decoder.is_empty() { None } else { Some(decoder.boolean()?) };
        ensure!(decoder.is_empty(), "something follows the welcome: {frame:?}");
        Ok(Self { timeout_ms, session, password, read_only })
    }
}

impl Packet {
    /// Decodes a frame without its length.
    pub fn decode(frame: &[u8]) -> Result<Self> {
        let mut decoder = Decoder::new(frame);
        let (xid, zxid, error) = (decoder.int()?, decoder.long()?, decoder.int()?);
        Ok(Self { xid, zxid, error, body: frame[16..].to_vec() })
    }

    /// The watch event that this is.
    pub fn event(&self) -> Result<Event> {
        ensure!(self.xid == -1 && self.error == 0, "not an event: {self:?}");
        let mut decoder = Decoder::new(&self.body);
        let event = Event { kind: decoder.int()?, state: decoder.int()?, path: decoder.string()? };
        ensure!(decoder.is_empty(), "an event with something after it: {self:?}");
        Ok(event)
    }
}

/// A connection that frames what it sends and unframes what it is sent.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    /// Received bytes that have not been consumed.
    incoming: BytesMut,
}

impl Connection {
    /// Connects without a handshake.
    pub fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.set_write_timeout(Some(WAIT_TIMEOUT))?;
        Ok(Self { stream, incoming: BytesMut::new() })
    }

    /// Sends bytes as they are.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends a frame.
    pub fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.send_bytes(&framed(frame))
    }

    /// Shuts down the write side.
    pub fn finish(&self) -> io::Result<()> {
        self.stream.shutdown(std::net::Shutdown::Write)
    }

    /// The next frame, or nothing if the server has closed.
    pub fn receive(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            if let Some((length, rest)) = self.incoming.split_first_chunk::<4>() {
                let length = usize::try_from(i32::from_be_bytes(*length)).context("a negative length")?;
                ensure!(length < 8 << 20, "the server sends a frame of {length} bytes");
                if rest.len() >= length {
                    let frame = self.incoming.split_to(4 + length);
                    return Ok(Some(frame[4..].to_vec()));
                }
            }
            let mut chunk = [0; 16 << 10];
            match self.stream.read(&mut chunk) {
                Ok(0) => {
                    ensure!(self.incoming.is_empty(), "closed within a frame: {:?}", self.incoming);
                    return Ok(None);
                }
                Ok(n) => self.incoming.extend_from_slice(&chunk[..n]),
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error).context("wait for a frame"),
            }
        }
    }

    /// Everything until the server closes, as bytes.
    pub fn rest(&mut self) -> Result<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.incoming).to_vec();
        match self.stream.read_to_end(&mut bytes) {
            Ok(_) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(bytes),
            Err(error) => Err(error).context("wait until the server closes"),
        }
    }

    /// The next packet, or nothing if the server has closed.
    pub fn packet(&mut self) -> Result<Option<Packet>> {
        self.receive()?.map(|frame| Packet::decode(&frame)).transpose()
    }

    /// The handshake; nothing if the server closes instead of answering.
    pub fn hello(&mut self, hello: &Hello) -> Result<Option<Welcome>> {
        self.send(&encode_hello(hello))?;
        self.receive()?.map(|frame| Welcome::decode(&frame)).transpose()
    }

    /// The underlying socket.
    pub const fn stream(&self) -> &TcpStream {
        &self.stream
    }
}

/// A session over one connection.
#[derive(Debug)]
pub struct Session {
    /// Its connection.
    pub connection: Connection,
    /// Its id.
    pub id: i64,
    /// Its password.
    pub password: Vec<u8>,
    /// The negotiated timeout.
    pub timeout_ms: i32,
    /// The highest transaction that a reply has named.
    pub last_zxid: i64,
    next_xid: i32,
}

/// A reply, and the events that came before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// Events, in the order in which they came.
    pub events: Vec<(i64, Event)>,
    /// The reply.
    pub reply: Packet,
}

impl Session {
    /// Opens a session of its own.
    pub fn start(address: &str) -> Result<Self> {
        Self::with(address, &Hello::default())
    }

    /// Opens or resumes a session.
    pub fn with(address: &str, hello: &Hello) -> Result<Self> {
        let mut connection = Connection::open(address)?;
        let welcome = connection.hello(hello)?.context("the server closes instead of a welcome")?;
        ensure!(welcome.timeout_ms > 0 && welcome.session != 0, "no session: {welcome:?}");
        Ok(Self::over(connection, welcome, hello.last_zxid))
    }

    /// The session of a completed handshake.
    pub fn over(connection: Connection, welcome: Welcome, last_zxid: i64) -> Self {
        let Welcome { timeout_ms, session, password, .. } = welcome;
        Self { connection, id: session, password, timeout_ms, last_zxid, next_xid: 1 }
    }

    /// Closes the connection and resumes the session on a new one.
    pub fn reattach(&mut self, address: &str) -> Result<()> {
        // An error means that the server closed first.
        let _ = self.connection.stream.shutdown(std::net::Shutdown::Both);
        let session = Self::with(address, &self.resumption())?;
        ensure!(session.id == self.id && session.password == self.password, "another session");
        self.connection = session.connection;
        Ok(())
    }

    /// The first message that resumes this session.
    pub fn resumption(&self) -> Hello {
        Hello {
            last_zxid: self.last_zxid,
            timeout_ms: self.timeout_ms,
            session: self.id,
            password: self.password.clone(),
            read_only: Some(false),
        }
    }

    /// Sends a request and returns its xid.
    pub fn send(&mut self, op: i32, body: &[u8]) -> io::Result<i32> {
        let xid = match op {
            // Every client sends these with a fixed number.
            op::PING => -2,
            op::AUTH => -4,
            op::SET_WATCHES | op::SET_WATCHES2 => -8,
            _ => {
                self.next_xid += 1;
                self.next_xid
            }
        };
        self.connection.send(&request(xid, op, body))?;
        Ok(xid)
    }

    /// Waits for the next reply and collects the events before it. Nothing if the server closes.
    pub fn answer(&mut self) -> Result<Option<Answer>> {
        let mut events = Vec::new();
        while let Some(packet) = self.connection.packet()? {
            if packet.xid == -1 {
                events.push((packet.zxid, packet.event()?));
            } else {
                self.last_zxid = self.last_zxid.max(packet.zxid);
                return Ok(Some(Answer { events, reply: packet }));
            }
        }
        ensure!(events.is_empty(), "the server closes after events without a reply: {events:?}");
        Ok(None)
    }

    /// Sends a request and waits for its reply.
    pub fn call(&mut self, op: i32, body: &[u8]) -> Result<Answer> {
        let xid = self.send(op, body)?;
        let answer = self.answer()?.with_context(|| format!("the server closes on operation {op}"))?;
        ensure!(answer.reply.xid == xid, "a reply to another request than {xid}: {:?}", answer.reply);
        Ok(answer)
    }

    /// [`Self::call`] that must succeed; returns the body.
    pub fn ok(&mut self, op: i32, body: &[u8]) -> Result<Vec<u8>> {
        let answer = self.call(op, body)?;
        if answer.reply.error != 0 {
            bail!("operation {op} failed with {}", answer.reply.error);
        }
        Ok(answer.reply.body)
    }

    /// The error of a [`Self::call`], 0 if it succeeded.
    pub fn error(&mut self, op: i32, body: &[u8]) -> Result<i32> {
        Ok(self.call(op, body)?.reply.error)
    }

    /// All events that the server has had for this session by now.
    pub fn drain(&mut self) -> Result<Vec<Event>> {
        let events = self.call(op::PING, &[])?.events;
        Ok(events.into_iter().map(|(_, event)| event).collect())
    }

    /// Creates a persistent znode that everybody may use, and returns its path.
    pub fn create(&mut self, path: &str, data: &[u8], flags: i32) -> Result<String> {
        let body = self.ok(op::CREATE, &body::create(path, Some(data), &open_acl(), flags))?;
        Ok(Decoder::new(&body).string()?)
    }

    /// Ends the session and waits until the server closes.
    pub fn close(mut self) -> Result<()> {
        self.ok(op::CLOSE_SESSION, &[])?;
        let rest = self.connection.rest()?;
        ensure!(rest.is_empty(), "something follows the last reply: {rest:?}");
        Ok(())
    }
}

/// A frame with its length before it.
pub fn framed(frame: &[u8]) -> Vec<u8> {
    let length = i32::try_from(frame.len()).expect("a test sends no frames of 2 GiB");
    [&length.to_be_bytes(), frame].concat()
}

/// A request without its length.
pub fn request(xid: i32, op: i32, body: &[u8]) -> Vec<u8> {
    [&xid.to_be_bytes()[..], &op.to_be_bytes(), body].concat()
}

/// The handshake's first frame.
pub fn encode_hello(hello: &Hello) -> Vec<u8> {
    encoded(|encoder| {
        encoder.int(0).long(hello.last_zxid).int(hello.timeout_ms).long(hello.session);
        encoder.buffer(Some(&hello.password));
        if let Some(read_only) = hello.read_only {
            encoder.boolean(read_only);
        }
    })
}

/// The bytes that `write` writes.
pub fn encoded(write: impl FnOnce(&mut Encoder<'_>)) -> Vec<u8> {
    let mut out = BytesMut::new();
    write(&mut Encoder::new(&mut out));
    out.to_vec()
}

/// Permissions, scheme and id; the latter two may be null.
pub type Entry = (i32, Option<String>, Option<String>);

/// Everybody may do everything.
pub fn open_acl() -> Vec<Entry> {
    vec![(31, Some("world".to_owned()), Some("anyone".to_owned()))]
}
