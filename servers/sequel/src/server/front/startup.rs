//! The startup handshake with a client.

use std::io;

use bytes::{Buf, BufMut, BytesMut};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::login::{Login, Users};
use crate::wire::{Body, Frame, Message, WireError, frame, put_text};

const VERSION: i32 = 3;
const CANCEL: i32 = 80_877_102;
const TLS: i32 = 80_877_103;
const GSS: i32 = 80_877_104;

/// The longest message before the login is complete.
const MAX_STARTUP: usize = 10_000;

/// The purpose of a client's connection.
#[derive(Debug)]
pub(super) enum Startup {
    /// A session with these settings.
    Session(Vec<(String, String)>),
    /// A `CancelRequest`, as the whole message.
    Cancel(BytesMut),
}

#[derive(Debug, Error)]
pub(super) enum StartupError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Wire(#[from] WireError),
    /// The client was sent the reason.
    #[error("{0}")]
    Refused(String),
}

/// Reads the startup message. Encryption is declined, and the client may continue in plain text.
pub(super) async fn start(stream: &mut TcpStream, buffer: &mut BytesMut) -> Result<Startup, StartupError> {
    loop {
        fill(stream, buffer, 4).await?;
        let length = usize::try_from((&buffer[..4]).get_i32()).unwrap_or(0);
        if !(8..=MAX_STARTUP).contains(&length) {
            return Err(StartupError::Refused("invalid startup packet".to_owned()));
        }
        fill(stream, buffer, length).await?;
        let message = buffer.split_to(length);
        let mut body = Body(&message[4..]);
        match body.i32()? {
            TLS | GSS => stream.write_all(b"N").await?,
            CANCEL => return Ok(Startup::Cancel(message)),
            version if version >> 16 == VERSION => {
                let mut settings = Vec::new();
                while let Ok(name) = body.text()
                    && !name.is_empty()
                {
                    settings.push((name.to_owned(), body.text()?.to_owned()));
                }
                if version & 0xffff != 0 {
                    negotiate_version(stream, &mut settings).await?;
                }
                return Ok(Startup::Session(settings));
            }
            version => {
                let reason = format!("unsupported frontend protocol {}.{}", version >> 16, version & 0xffff);
                refuse(stream, &Message::error("0A000", &reason)).await?;
                return Err(StartupError::Refused(reason));
            }
        }
    }
}

/// Negotiates protocol 3.0, and lists the unrecognized options.
async fn negotiate_version(stream: &mut TcpStream, settings: &mut Vec<(String, String)>) -> io::Result<()> {
    let unknown: Vec<String> =
        settings.extract_if(.., |(name, _)| name.starts_with("_pq_.")).map(|(name, _)| name).collect();
    let mut out = BytesMut::new();
    frame(&mut out, b'v', |out| {
        out.put_i32(VERSION << 16);
        out.put_i32(i32::try_from(unknown.len()).unwrap_or(0));
        unknown.iter().for_each(|name| put_text(out, name));
    });
    stream.write_all(&out).await
}

async fn fill(stream: &mut TcpStream, buffer: &mut BytesMut, length: usize) -> Result<(), StartupError> {
    while buffer.len() < length {
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(())
}

/// Rejects a client with an error.
pub(super) async fn refuse(stream: &mut TcpStream, message: &Message) -> io::Result<()> {
    let mut out = BytesMut::new();
    Message { severity: "FATAL", ..message.clone() }.put(&mut out);
    stream.write_all(&out).await
}

/// Authenticates a client.
pub(super) async fn log_in(
    stream: &mut TcpStream,
    buffer: &mut BytesMut,
    users: &Users,
    user: &str,
) -> Result<(), StartupError> {
    let mut out = BytesMut::new();
    frame(&mut out, b'R', |out| {
        out.put_i32(10);
        put_text(out, "SCRAM-SHA-256");
        out.put_u8(0);
    });
    stream.write_all(&out).await?;
    let first = password_message(stream, buffer).await?;
    let mut body = Body(first.body());
    let _mechanism = body.text()?;
    let message = body.value()?.unwrap_or_default();
    let nonce = format!("{:032x}", rand::random::<u128>());
    if let Some((login, answer)) = Login::begin(users, user, &String::from_utf8_lossy(message), &nonce) {
        let mut out = BytesMut::new();
        frame(&mut out, b'R', |out| {
            out.put_i32(11);
            out.put_slice(answer.as_bytes());
        });
        stream.write_all(&out).await?;
        let second = password_message(stream, buffer).await?;
        if let Some(last) = login.finish(&String::from_utf8_lossy(second.body())) {
            let mut out = BytesMut::new();
            frame(&mut out, b'R', |out| {
                out.put_i32(12);
                out.put_slice(last.as_bytes());
            });
            stream.write_all(&out).await?;
            return Ok(());
        }
    }
    let client = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
    // PostgreSQL's names have at most 63 bytes, and the client chooses this one.
    let name: String = user.chars().take(63).collect();
    tracing::warn!(user = ?name, client, "password authentication failed");
    let reason = format!("password authentication failed for user {user:?}");
    refuse(stream, &Message::error("28P01", &reason)).await?;
    Err(StartupError::Refused(reason))
}

async fn password_message(stream: &mut TcpStream, buffer: &mut BytesMut) -> Result<Frame, StartupError> {
    loop {
        let Ok(frame) = Frame::take_within(buffer, MAX_STARTUP) else {
            let reason = format!("password message exceeds {MAX_STARTUP} bytes");
            refuse(stream, &Message::error("08P01", &reason)).await?;
            return Err(StartupError::Refused(reason));
        };
        match frame {
            Some(frame) if frame.tag() == b'p' => return Ok(frame),
            Some(_) => {
                return Err(StartupError::Refused("expected a password response".to_owned()));
            }
            None => fill(stream, buffer, buffer.len() + 1).await?,
        }
    }
}
