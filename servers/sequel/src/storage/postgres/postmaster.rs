//! Checks that a client's session is on the same running PostgreSQL as the applier.
//!
//! A host that is reset or replaced closes no connection, so the applier learns of it only from TCP keepalive. A new
//! session would meanwhile read a database that lacks acknowledged writes. The start time of the postmaster tells the
//! two apart.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::address::Address;
use super::connect::Connected;
use super::pipeline::Link;
use super::session::open;
use crate::storage::DatabaseError;
use crate::storage::stream::Stream;
use crate::wire::{Body, Frame, Message, error_field, frame};

/// The OID of `pg_postmaster_start_time()`, which is the same in all versions.
const START_TIME_FUNCTION: i32 = 2560;

/// How long a login waits for the applier to reconnect.
const RECONNECT_WAIT: Duration = Duration::from_secs(10);

/// Why a session on an earlier postmaster ends.
pub(super) const REPLACED: &str = "PostgreSQL was restarted or replaced";

const INSUFFICIENT_PRIVILEGE: &str = "42501";
const QUERY_CANCELED: &str = "57014";

/// When a postmaster has started. It is unknown if an administrator has revoked the function.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StartTime(Option<i64>);

impl StartTime {
    fn differs_from(self, other: Self) -> bool {
        self.0.zip(other.0).is_some_and(|(own, other)| own != other)
    }

    /// Asks a new session. Unlike a query, a function call depends on no search path or format of times, and does not
    /// show in `pg_stat_activity`.
    pub(super) async fn of(Connected { stream, greeting }: &mut Connected) -> io::Result<Self> {
        let (mut buffer, mut result) = (BytesMut::new(), None);
        call(stream).await?;
        loop {
            let Some(frame) = Frame::take(&mut buffer).map_err(io::Error::other)? else {
                if stream.read.receive(&mut buffer).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                continue;
            };
            let field = |field| error_field(frame.body(), field).unwrap_or_default();
            match frame.tag() {
                b'V' => {
                    let value = Body(frame.body()).value().map_err(io::Error::other)?;
                    let bytes = value.unwrap_or_default().try_into().map_err(io::Error::other)?;
                    result = Some(Self(Some(i64::from_be_bytes(bytes))));
                }
                b'E' if field(b'C') == INSUFFICIENT_PRIVILEGE => result = Some(Self(None)),
                // The client's `statement_timeout` applies, and must not fail its login.
                b'E' if field(b'C') == QUERY_CANCELED => {}
                b'E' => return Err(io::Error::other(field(b'M').to_owned())),
                // The greeting has to end with `ReadyForQuery`.
                b'S' => greeting.insert(greeting.len().saturating_sub(1), frame),
                b'Z' => match result {
                    Some(start_time) => return Ok(start_time),
                    None => call(stream).await?,
                },
                _ => {}
            }
        }
    }
}

/// Sends the `FunctionCall`: no formats of arguments, no arguments, and a binary result.
async fn call(stream: &mut Stream) -> io::Result<()> {
    let mut out = BytesMut::new();
    frame(&mut out, b'F', |out| {
        out.put_i32(START_TIME_FUNCTION);
        for field in [0, 0, 1] {
            out.put_i16(field);
        }
    });
    stream.write.send(&mut out).await
}

/// The postmaster at the applier's address. Clones share it.
#[derive(Clone, Debug)]
pub struct Postmaster {
    address: Address,
    known: watch::Sender<Known>,
    /// A pool logs in many times at once, and a probe for each login could exceed `max_connections`.
    probing: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct Known {
    applier: StartTime,
    /// That of the newest session at the applier's address.
    newest: StartTime,
    /// Ends the sessions on the postmaster of `newest`, once another one is found.
    replaced: CancellationToken,
}

impl Postmaster {
    pub(super) fn new(address: Address) -> Self {
        Self { address, known: watch::Sender::default(), probing: Arc::default() }
    }

    /// Opens one of sequeld's own sessions. If that reaches another postmaster, all earlier sessions end.
    pub(super) async fn open(&self, name: &str) -> Result<Link, DatabaseError> {
        let mut link = open(&self.address, name).await?;
        self.known.send_modify(|known| {
            if known.newest.differs_from(link.start_time) {
                std::mem::take(&mut known.replaced).cancel();
            }
            known.newest = link.start_time;
            link.replaced = known.replaced.child_token();
        });
        Ok(link)
    }

    /// Returns once a login was accepted or refused.
    pub(crate) async fn probe(&self) {
        drop(self.open("sequeld probe").await);
    }

    /// Records the postmaster of the applier's new session. The server must not serve at that time.
    pub(super) fn set_applier(&self, start_time: StartTime) {
        self.known.send_modify(|known| known.applier = start_time);
    }

    /// Waits until the applier is on the postmaster of a client's new session. It may still have to catch up then.
    /// The token is cancelled when that postmaster is replaced.
    pub(crate) async fn confirm(&self, connected: &mut Connected) -> Result<CancellationToken, Message> {
        let start_time = StartTime::of(connected)
            .await
            .map_err(|error| Message::error("08001", format!("cannot check the database: {error}")))?;
        let is_elsewhere = |known: &Known| known.newest.differs_from(start_time);
        // A reader has its own address. If that is wrong, the applier must not reconnect at each login.
        if is_elsewhere(&self.known.borrow()) {
            let _probing = self.probing.lock().await;
            if is_elsewhere(&self.known.borrow()) {
                self.open("sequeld probe")
                    .await
                    .map_err(|error| Message::error("57P03", error.to_string()))?;
            }
        }
        let mut known = self.known.subscribe();
        let decided = known.wait_for(|known| is_elsewhere(known) || !known.applier.differs_from(start_time));
        if let Ok(Ok(known)) = timeout(RECONNECT_WAIT, decided).await
            && !is_elsewhere(&known)
        {
            return Ok(known.replaced.child_token());
        }
        let reason = "this session has reached another PostgreSQL than the one that applies the writes: try again; \
                      if this persists, give --database and --reader-database one server";
        Err(Message::error("57P03", reason))
    }
}
