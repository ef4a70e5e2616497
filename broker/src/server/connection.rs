//! One connection: requests are decoded and handed over in their order, and answered in that.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::owner::Event;
use crate::core::{Answer, Asked, Fetching, Lookup, RequestId};
use crate::store::Store;
use crate::wire::meta::{ApiVersion, ApiVersionsResponse};
use crate::wire::records::ListOffsetsResponse;
use crate::wire::{ErrorCode, Header, Key, Request, Response, Unanswerable};

/// The longest request.
const MAX_FRAME: usize = 16 << 20;

/// Requests of a connection that wait for their answers. Beyond it, nothing more is read.
const MAX_WAITING: usize = 64;

/// Memory for a frame grows with what has come, not with what was promised.
const STEP: usize = 64 << 10;

/// Slices that are written at once.
const SLICES: usize = 32;

/// Why a connection ends that its client did not close.
#[derive(Debug, Error)]
pub(super) enum Ended {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("a request has {0} bytes, and {MAX_FRAME} are the most")]
    Length(i64),
    #[error(transparent)]
    Unanswerable(#[from] Unanswerable),
    #[error("{0}")]
    Told(String),
    #[error("the broker stops")]
    Stopping,
}

/// The parts that all connections share.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    pub(super) events: mpsc::Sender<Event>,
    pub(super) store: Arc<Store>,
    pub(super) stopping: CancellationToken,
}

/// A request on its way.
struct Waiting {
    header: Header,
    answer: Reply,
}

enum Reply {
    Awaited(oneshot::Receiver<Answer>),
    Known(Response),
}

impl Serving {
    pub(super) async fn serve(self, stream: TcpStream, host: IpAddr) -> Result<(), Ended> {
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let (to_writer, waiting) = mpsc::channel(MAX_WAITING);
        let writing = self.clone().write(writer, waiting);
        let reading = self.read(reader, host, to_writer);
        tokio::pin!(writing, reading);
        tokio::select! {
            // Requests that came before are still answered.
            read = &mut reading => match read {
                Err(Ended::Io(error)) => Err(error.into()),
                read => writing.await.and(read),
            },
            written = &mut writing => written,
        }
    }

    async fn read(
        &self,
        mut reader: OwnedReadHalf,
        host: IpAddr,
        to_writer: mpsc::Sender<Waiting>,
    ) -> Result<(), Ended> {
        let mut client: Arc<str> = Arc::from("");
        loop {
            let next = tokio::select! {
                next = frame(&mut reader) => next?,
                () = self.stopping.cancelled() => return Ok(()),
            };
            let Some(next) = next else { return Ok(()) };
            let (header, request) = Request::decode(next)?;
            let name = header.client.as_deref().unwrap_or_default();
            if name != &*client {
                client = Arc::from(name);
            }
            let waiting = match request {
                Some(request) => {
                    let (reply, answer) = oneshot::channel();
                    let asked = Asked {
                        id: RequestId(0),
                        version: header.version,
                        client: Arc::clone(&client),
                        host,
                        entropy: rand::random(),
                        request,
                    };
                    let event = Event::Asked { asked: Box::new(asked), reply };
                    self.events.send(event).await.map_err(|_| Ended::Stopping)?;
                    Waiting { header, answer: Reply::Awaited(answer) }
                }
                // It asks in a version of the future, and understands the first one.
                None => Waiting { header: Header { version: 0, ..header }, answer: Reply::Known(too_new()) },
            };
            if to_writer.send(waiting).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn write(
        self,
        mut writer: OwnedWriteHalf,
        mut waiting: mpsc::Receiver<Waiting>,
    ) -> Result<(), Ended> {
        while let Some(Waiting { header, answer }) = waiting.recv().await {
            let mut answer = match answer {
                Reply::Known(response) => Answer::Message(response),
                Reply::Awaited(answer) => answer.await.map_err(|_| Ended::Stopping)?,
            };
            let response = loop {
                match answer {
                    Answer::Message(response) => break Some(response),
                    Answer::Nothing => break None,
                    Answer::Close(reason) => return Err(Ended::Told(reason)),
                    Answer::Offsets(response, lookups) => {
                        break Some(self.offsets(response, lookups).await?);
                    }
                    Answer::Fetch(fetching) => match self.fetch(*fetching).await? {
                        Ok(response) => break Some(response),
                        Err(asked) => {
                            let (reply, again) = oneshot::channel();
                            let event = Event::Unfilled { asked, reply };
                            self.events.send(event).await.map_err(|_| Ended::Stopping)?;
                            answer = again.await.map_err(|_| Ended::Stopping)?;
                        }
                    },
                }
            };
            if let Some(response) = response {
                write_all(&mut writer, response.encode(&header).into()).await?;
            }
        }
        Ok(())
    }

    /// Reads what a fetch has found. The request comes back if that is less than its client waits for.
    async fn fetch(&self, fetching: Fetching) -> Result<Result<Response, Box<Asked>>, Ended> {
        let store = Arc::clone(&self.store);
        let read = tokio::task::spawn_blocking(move || {
            let Fetching { mut response, reads, max_bytes, unfilled } = fetching;
            let mut total = 0;
            for read in reads {
                let left = max_bytes.saturating_sub(total).min(read.max_bytes);
                if total > 0 && left == 0 {
                    break;
                }
                let found = store.read(read.partition, read.offset, left)?;
                if total > 0 && found.len() > left {
                    // Only the first batch may be longer than the client wants.
                    continue;
                }
                total += found.len();
                response.responses[read.at.0].partitions[read.at.1].records = Some(found);
            }
            Ok::<_, io::Error>(match unfilled {
                Some((least, asked)) if total < least => Err(asked),
                _ => Ok(Response::Fetch(response)),
            })
        });
        Ok(read.await.map_err(|_| Ended::Stopping)??)
    }

    async fn offsets(
        &self,
        mut response: ListOffsetsResponse,
        lookups: Vec<Lookup>,
    ) -> Result<Response, Ended> {
        let store = Arc::clone(&self.store);
        let found = tokio::task::spawn_blocking(move || {
            for Lookup { at, partition, time_ms, start } in lookups {
                let place = &mut response.topics[at.0].partitions[at.1];
                match store.offset_at(partition, time_ms, start) {
                    Ok(Some((offset, time_ms))) => (place.offset, place.timestamp) = (offset, time_ms),
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!("cannot look for a time: {error}");
                        place.error_code = ErrorCode::KafkaStorageError.number();
                    }
                }
            }
            Response::ListOffsets(response)
        });
        found.await.map_err(|_| Ended::Stopping)
    }
}

fn too_new() -> Response {
    let own: ApiVersion = Key::ApiVersions.offer();
    let error_code = ErrorCode::UnsupportedVersion.number();
    Response::ApiVersions(ApiVersionsResponse { error_code, api_keys: vec![own], ..Default::default() })
}

/// The next frame, without its length; `None` if the client has closed the connection.
async fn frame(reader: &mut OwnedReadHalf) -> Result<Option<Bytes>, Ended> {
    let length = match reader.read_i32().await {
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let length = usize::try_from(length)
        .ok()
        .filter(|length| *length <= MAX_FRAME)
        .ok_or(Ended::Length(i64::from(length)))?;
    let mut frame = BytesMut::with_capacity(length.min(STEP));
    while frame.len() < length {
        let left = length - frame.len();
        frame.reserve(left.min(frame.len().max(STEP)));
        let mut part = (&mut *reader).take(left as u64);
        if part.read_buf(&mut frame).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(Some(frame.freeze()))
}

async fn write_all(writer: &mut OwnedWriteHalf, mut parts: VecDeque<Bytes>) -> io::Result<()> {
    while !parts.is_empty() {
        let slices: Vec<IoSlice<'_>> = parts.iter().take(SLICES).map(|part| IoSlice::new(part)).collect();
        let mut written = writer.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(first) = parts.front_mut() {
            if first.len() > written {
                first.advance(written);
                break;
            }
            written -= first.len();
            parts.pop_front();
        }
    }
    Ok(())
}
