//! One connection: requests are decoded and handed over in their order, and answered in that.

mod admission;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_server::listener::IdleTimer;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use self::admission::Refusals;
use super::fetches::{Fetched, Fetcher};
use super::frames;
use super::owner::Event;
use crate::core::log::PartitionId;
use crate::core::{Answer, Asked, Forwarding, Lookup, RequestId};
use crate::server::client;
use crate::server::registry::Registered;
use crate::storage::Store;
use crate::wire::admin::{DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic};
use crate::wire::meta::{ApiVersion, ApiVersionsResponse};
use crate::wire::records::{ListOffsetsResponse, ProduceRequest};
use crate::wire::{ErrorCode, Header, Key, Request, Response, Unanswerable};

/// Requests of a connection that wait for their answers. Beyond it, nothing more is read.
const MAX_WAITING: usize = 64;

/// The same for the bytes of its produce requests. It is the backpressure on a throttled producer.
const MAX_PRODUCED_BYTES: u32 = 16 << 20;

/// Requests whose batches are opened at the same time. Each may decompress one; others wait.
const DECODERS: usize = 8;

/// A connection without a request for this long is closed, as by Kafka's `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Why a connection ends that its client did not close.
#[derive(Debug, Error)]
pub(super) enum Ended {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Unanswerable(#[from] Unanswerable),
    #[error("{0}")]
    Told(String),
    #[error("the consumer does not take its records, and others need their memory")]
    SlowConsumer,
    #[error("the broker stops")]
    Stopping,
}

/// The parts that all connections share.
#[derive(Clone, Debug)]
pub(super) struct Serving {
    events: mpsc::Sender<Event>,
    store: Arc<Store>,
    pub(super) stopping: CancellationToken,
    large_frames: Arc<Semaphore>,
    decoders: Arc<Semaphore>,
    fetcher: Fetcher,
    /// The brokers that are registered; `None` if this one is alone.
    brokers: Option<watch::Receiver<BTreeMap<i32, Registered>>>,
}

/// A request on its way.
struct Waiting {
    header: Header,
    answer: Reply,
    refusals: Refusals,
    /// Its part of [`MAX_PRODUCED_BYTES`].
    produced: Option<OwnedSemaphorePermit>,
}

enum Reply {
    Awaited(oneshot::Receiver<Answer>),
    Known(Response),
}

impl Serving {
    pub(super) fn new(
        events: mpsc::Sender<Event>,
        store: Arc<Store>,
        brokers: Option<watch::Receiver<BTreeMap<i32, Registered>>>,
        stopping: CancellationToken,
    ) -> Self {
        let large_frames = Arc::new(Semaphore::new(frames::LARGE_FRAMES_BYTES));
        let fetcher = Fetcher::new(Arc::clone(&store));
        let decoders = Arc::new(Semaphore::new(DECODERS));
        Self { events, store, stopping, large_frames, decoders, fetcher, brokers }
    }

    pub(super) async fn serve(self, stream: TcpStream, host: IpAddr) -> Result<(), Ended> {
        let (reader, writer) = stream.into_split();
        let (to_writer, waiting) = mpsc::channel(MAX_WAITING);
        let writing = self.clone().write(writer, waiting);
        let reading = self.read(reader, host, to_writer);
        tokio::pin!(writing, reading);
        tokio::select! {
            // Requests that came before are still answered.
            read = &mut reading => match read {
                Err(Ended::Io(error)) if error.kind() != io::ErrorKind::InvalidData => Err(error.into()),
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
        let window = Arc::new(Semaphore::new(MAX_PRODUCED_BYTES as usize));
        let mut idle = IdleTimer::new(IDLE_TIMEOUT);
        loop {
            let next = tokio::select! {
                next = frames::read(&mut reader, &self.large_frames) => next?,
                () = idle.restart() => return Ok(()),
                () = self.stopping.cancelled() => return Ok(()),
            };
            let Some(next) = next else { return Ok(()) };
            let bytes = u32::try_from(next.len()).unwrap_or(u32::MAX).min(MAX_PRODUCED_BYTES);
            let (header, request) = Request::decode(next)?;
            let name = header.client.as_deref().unwrap_or_default();
            if name != &*client {
                client = Arc::from(name);
            }
            let waiting = match request {
                Some(request) => {
                    let (request, refusals) = match request {
                        Request::Produce(request) => {
                            let (request, refusals) = self.validate(request).await?;
                            (Request::Produce(request), refusals)
                        }
                        request => (request, Refusals::default()),
                    };
                    let produces = request.key() == Key::Produce;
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
                    let produced = match produces {
                        true => Arc::clone(&window).acquire_many_owned(bytes).await.ok(),
                        false => None,
                    };
                    Waiting { header, answer: Reply::Awaited(answer), refusals, produced }
                }
                // It asks in a version of the future, and understands the first one.
                None => Waiting {
                    header: Header { version: 0, ..header },
                    answer: Reply::Known(too_new()),
                    refusals: Refusals::default(),
                    produced: None,
                },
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
        while let Some(Waiting { header, answer, refusals, produced: _produced }) = waiting.recv().await {
            let mut answer = match answer {
                Reply::Known(response) => Answer::Message(response),
                Reply::Awaited(answer) => answer.await.map_err(|_| Ended::Stopping)?,
            };
            let mut share = None;
            let response = loop {
                match answer {
                    Answer::Message(response) => break Some(response),
                    Answer::Nothing => break None,
                    Answer::Forward(request) => break Some(self.forward(*request, header.version).await),
                    Answer::Close(reason) => return Err(Ended::Told(reason)),
                    Answer::Offsets(response, lookups) => {
                        break Some(self.offsets(response, lookups).await?);
                    }
                    Answer::LogDirs(topics, ids) => break Some(self.log_dirs(topics, &ids)),
                    Answer::Fetch(fetching) => match self.fetcher.fetch(*fetching, header.version).await? {
                        Fetched::Answer(response, held) => {
                            share = held;
                            break Some(response);
                        }
                        Fetched::Unfilled(asked) => {
                            let (reply, again) = oneshot::channel();
                            let event = Event::Unfilled { asked, reply };
                            self.events.send(event).await.map_err(|_| Ended::Stopping)?;
                            answer = again.await.map_err(|_| Ended::Stopping)?;
                        }
                    },
                }
            };
            let Some(mut response) = response else { continue };
            refusals.explain(&mut response);
            tokio::select! {
                biased;
                written = frames::write(&mut writer, response.encode(&header).into()) => written?,
                () = self.fetcher.too_slow(), if share.is_some() => return Err(Ended::SlowConsumer),
            }
        }
        Ok(())
    }

    async fn forward(&self, forwarding: Forwarding, version: i16) -> Response {
        let leader = self.brokers.as_ref().and_then(|all| all.borrow().get(&forwarding.leader.id).cloned());
        client::forward(forwarding, leader, version).await
    }

    async fn validate(&self, request: ProduceRequest) -> Result<(ProduceRequest, Refusals), Ended> {
        if admission::is_cheap(&self.store, &request) {
            return Ok(admission::validate(&self.store, request));
        }
        let store = Arc::clone(&self.store);
        self.decode(move || admission::validate(&store, request)).await
    }

    /// Runs work that opens batches.
    async fn decode<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Ended> {
        let permit = Arc::clone(&self.decoders).acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| Ended::Stopping)
    }

    fn log_dirs(&self, mut topics: Vec<DescribeLogDirsTopic>, ids: &[PartitionId]) -> Response {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        for (described, id) in topics.iter_mut().flat_map(|topic| &mut topic.partitions).zip(ids) {
            described.partition_size = self.store.partition(*id).map_or(0, |it| signed(it.bytes()));
        }
        let log_dir = self.store.root().display().to_string();
        let mut result = DescribeLogDirsResult { log_dir, topics, ..Default::default() };
        if let Ok(disk) = rustix::fs::statvfs(self.store.root()) {
            result.total_bytes = signed(disk.f_blocks.saturating_mul(disk.f_frsize));
            result.usable_bytes = signed(disk.f_bavail.saturating_mul(disk.f_frsize));
        }
        Response::DescribeLogDirs(DescribeLogDirsResponse { results: vec![result], ..Default::default() })
    }

    async fn offsets(
        &self,
        mut response: ListOffsetsResponse,
        lookups: Vec<Lookup>,
    ) -> Result<Response, Ended> {
        let store = Arc::clone(&self.store);
        let found = self.decode(move || {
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
        found.await
    }
}

fn too_new() -> Response {
    let own: ApiVersion = Key::ApiVersions.offer();
    let error_code = ErrorCode::UnsupportedVersion.number();
    Response::ApiVersions(ApiVersionsResponse { error_code, api_keys: vec![own], ..Default::default() })
}
