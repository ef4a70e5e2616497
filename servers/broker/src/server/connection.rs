//! A client connection. Requests are pipelined, and responses are written in request order.

mod admission;
mod login;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorumkv_secure::{AcceptError, Mode, PLAIN_REFUSED, ReadHalf, WriteHalf, alpn};
use quorumkv_server::listener::IdleTimer;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::admission::Refusals;
use self::login::{Greeting, Session};
use super::fetches::{FetchOutcome, Fetcher};
use super::owner::Event;
use super::{envelope, frames};
use crate::core::log::PartitionId;
use crate::core::{Answer, ClientRequest, ForwardedRequest, Lookup, Principal, RequestId};
use crate::directory::Directory;
use crate::server::client;
use crate::server::registry::Registration;
use crate::storage::Store;
use crate::wire::admin::{DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic};
use crate::wire::meta::{ApiVersion, ApiVersionsResponse};
use crate::wire::records::{ListOffsetsResponse, ProduceRequest};
use crate::wire::{ErrorCode, Header, Key, Request, RequestError, Response};

/// Maximum number of in-flight requests per connection. At the limit, reading pauses.
const MAX_IN_FLIGHT: usize = 64;

/// The same limit for the bytes of produce requests. It is the backpressure on a throttled producer.
const MAX_PRODUCED_BYTES: u32 = 16 << 20;

/// Maximum number of requests whose batches are decoded concurrently. Each may decompress a batch.
const DECODERS: usize = 8;

/// A connection without a request for this long is closed, as by Kafka's `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Why a connection ended without the client closing it.
#[derive(Debug, Error)]
pub(super) enum CloseReason {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    RequestError(#[from] RequestError),
    #[error("{0}")]
    Requested(String),
    /// Strangers can cause this at any rate.
    #[error("{0}")]
    Refused(String),
    #[error("this broker is catching up, and does not know the users yet")]
    CatchingUp,
    #[error("slow consumer: its response holds memory that other fetches need")]
    SlowConsumer,
    #[error("the broker is shutting down")]
    Stopping,
}

/// The parts that all connections share.
#[derive(Clone, Debug)]
pub(super) struct ConnectionContext {
    events: mpsc::Sender<Event>,
    store: Arc<Store>,
    directory: Directory,
    pub(super) stopping: CancellationToken,
    large_frames: Arc<Semaphore>,
    decoders: Arc<Semaphore>,
    fetcher: Fetcher,
    /// The registered brokers; `None` if standalone.
    brokers: Option<watch::Receiver<BTreeMap<i32, Registration>>>,
}

/// A request that awaits its response.
struct InFlight {
    header: Header,
    /// The header of the envelope in which it came, if it did.
    envelope: Option<Header>,
    answer: Reply,
    refusals: Refusals,
    /// Its part of [`MAX_PRODUCED_BYTES`].
    produced: Option<OwnedSemaphorePermit>,
}

/// The other side of a connection.
struct Sender {
    session: Session,
    address: SocketAddr,
    /// Whether the client has a node's certificate.
    is_node: bool,
}

enum Reply {
    Pending(oneshot::Receiver<Answer>),
    Ready(Response),
}

impl ConnectionContext {
    pub(super) fn new(
        events: mpsc::Sender<Event>,
        store: Arc<Store>,
        directory: Directory,
        brokers: Option<watch::Receiver<BTreeMap<i32, Registration>>>,
        stopping: CancellationToken,
    ) -> Self {
        let large_frames = Arc::new(Semaphore::new(frames::LARGE_FRAMES_BYTES));
        let fetcher = Fetcher::new(Arc::clone(&store));
        let decoders = Arc::new(Semaphore::new(DECODERS));
        Self { events, store, directory, stopping, large_frames, decoders, fetcher, brokers }
    }

    pub(super) async fn serve(self, stream: TcpStream, address: SocketAddr) -> Result<(), CloseReason> {
        let security = &self.directory.security;
        if security.tls() == Mode::Allow {
            // Plain clients connect before they have a request, and must not meet the timeout of a handshake.
            let mut first = [0];
            let spoken = self.stopping.run_until_cancelled(timeout(IDLE_TIMEOUT, stream.peek(&mut first)));
            let Some(Ok(_)) = spoken.await else { return Ok(()) };
        }
        // Both handshakes are boxed, since an open connection does not need their memory.
        let stream =
            match self.stopping.run_until_cancelled(Box::pin(security.accept(stream, alpn::NONE))).await {
                Some(Ok(stream)) => stream,
                // No response of Kafka's protocol that could be sent here has a message.
                Some(Err(AcceptError::Plain(_))) => {
                    return Err(CloseReason::Refused(PLAIN_REFUSED.to_owned()));
                }
                // A failed handshake is logged already.
                Some(Err(AcceptError::Io(_))) | None => return Ok(()),
            };
        let (caller, is_tls) = (stream.caller().clone(), stream.is_tls());
        let (mut reader, mut writer) = stream.into_split();
        let mut session = Session::default();
        if security.login() != Mode::Off {
            let greeting = Greeting {
                context: &self,
                reader: &mut reader,
                writer: &mut writer,
                caller: &caller,
                address,
            };
            let greeted = self.stopping.run_until_cancelled(Box::pin(greeting.run())).await;
            let Some(begun) = greeted.transpose()?.flatten() else { return Ok(()) };
            session = begun;
        }
        let is_anonymous = session.principal.user().is_none() && !caller.is_node();
        let _counted = security.count_connection(is_tls, is_anonymous);
        let removable = session.principal.user().filter(|_| session.has_password).cloned();
        let serving =
            self.serve_requests(reader, writer, Sender { session, address, is_node: caller.is_node() });
        let Some(user) = removable else { return serving.await };
        tokio::select! {
            served = serving => served,
            () = self.directory.removed(&user) => Err(CloseReason::Requested("its user was removed".to_owned())),
        }
    }

    async fn serve_requests(
        &self,
        reader: ReadHalf,
        writer: WriteHalf,
        sender: Sender,
    ) -> Result<(), CloseReason> {
        let (to_writer, in_flight) = mpsc::channel(MAX_IN_FLIGHT);
        let writing = self.clone().write(writer, in_flight);
        let user = sender.session.principal.user().filter(|_| sender.session.has_password).cloned();
        // Only the reading ends, so that a user who changes its own password gets the answer.
        let reading = async {
            let reading = self.read(reader, sender, to_writer);
            let Some(user) = user else { return reading.await };
            tokio::select! {
                read = reading => read,
                () = self.directory.password_replaced(&user) => {
                    Err(CloseReason::Requested("its user has a new password".to_owned()))
                }
            }
        };
        tokio::pin!(writing, reading);
        tokio::select! {
            // Requests already received are still completed.
            read = &mut reading => match read {
                Err(CloseReason::Io(error)) if error.kind() != io::ErrorKind::InvalidData => Err(error.into()),
                read => writing.await.and(read),
            },
            written = &mut writing => written,
        }
    }

    async fn read(
        &self,
        mut reader: ReadHalf,
        mut sender: Sender,
        to_writer: mpsc::Sender<InFlight>,
    ) -> Result<(), CloseReason> {
        let mut client: Arc<str> = Arc::from("");
        let window = Arc::new(Semaphore::new(MAX_PRODUCED_BYTES as usize));
        let mut idle = IdleTimer::new(IDLE_TIMEOUT);
        loop {
            let next = match sender.session.first.take() {
                Some(first) => Some(first),
                None => tokio::select! {
                    next = frames::read(&mut reader, frames::MAX_FRAME, &self.large_frames) => next?,
                    () = idle.restart() => return Ok(()),
                    () = self.stopping.cancelled() => return Ok(()),
                },
            };
            let Some(next) = next else { return Ok(()) };
            let bytes = u32::try_from(next.len()).unwrap_or(u32::MAX).min(MAX_PRODUCED_BYTES);
            let (header, request) = Request::decode(next)?;
            let name = header.client.as_deref().unwrap_or_default();
            if name != &*client {
                client = Arc::from(name);
            }
            let mut in_flight = match request {
                Some(Request::Envelope(wrapped)) if sender.is_node => {
                    let malformed = || CloseReason::Requested("an envelope is malformed".to_owned());
                    let inner = envelope::open_request(wrapped).ok_or_else(malformed)?;
                    let client = Arc::clone(&client);
                    InFlight {
                        envelope: Some(header),
                        ..self
                            .submit(inner.header, inner.request, client, inner.principal, inner.host)
                            .await?
                    }
                }
                Some(request) => {
                    let principal = sender.session.principal.clone();
                    self.submit(header, request, Arc::clone(&client), principal, sender.address.ip()).await?
                }
                // The `ApiVersions` version is unsupported. Every client understands a version 0 response.
                None => InFlight {
                    header: Header { version: 0, ..header },
                    envelope: None,
                    answer: Reply::Ready(unsupported_version()),
                    refusals: Refusals::default(),
                    produced: None,
                },
            };
            if in_flight.header.key == Key::Produce {
                in_flight.produced = Arc::clone(&window).acquire_many_owned(bytes).await.ok();
            }
            if to_writer.send(in_flight).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Passes a request to the owner.
    async fn submit(
        &self,
        header: Header,
        request: Request,
        client: Arc<str>,
        principal: Principal,
        host: IpAddr,
    ) -> Result<InFlight, CloseReason> {
        let (request, refusals) = match request {
            Request::Produce(request) => {
                let (request, refusals) = self.validate(request).await?;
                (Request::Produce(request), refusals)
            }
            request => (request, Refusals::default()),
        };
        let (reply, answer) = oneshot::channel();
        let (id, version, entropy) = (RequestId(0), header.version, rand::random());
        let incoming = Box::new(ClientRequest { id, version, client, host, principal, entropy, request });
        self.events.send(Event::Request { incoming, reply }).await.map_err(|_| CloseReason::Stopping)?;
        Ok(InFlight { header, envelope: None, answer: Reply::Pending(answer), refusals, produced: None })
    }

    async fn write(
        self,
        mut writer: WriteHalf,
        mut in_flight: mpsc::Receiver<InFlight>,
    ) -> Result<(), CloseReason> {
        while let Some(InFlight { header, envelope, answer, refusals, produced: _produced }) =
            in_flight.recv().await
        {
            let mut answer = match answer {
                Reply::Ready(response) => Answer::Message(response),
                Reply::Pending(answer) => answer.await.map_err(|_| CloseReason::Stopping)?,
            };
            let mut share = None;
            let response = loop {
                match answer {
                    Answer::Message(response) => break Some(response),
                    Answer::Nothing => break None,
                    Answer::Forward(request) => break Some(self.forward(*request, header.version).await),
                    Answer::Close(reason) => return Err(CloseReason::Requested(reason)),
                    Answer::Offsets(response, lookups) => {
                        break Some(self.offsets(response, lookups).await?);
                    }
                    Answer::LogDirs(topics, ids) => break Some(self.log_dirs(topics, &ids)),
                    Answer::Fetch(plan) => match self.fetcher.fetch(*plan, header.version).await? {
                        FetchOutcome::Answer(response, held) => {
                            share = held;
                            break Some(response);
                        }
                        FetchOutcome::DelayedFetch(incoming) => {
                            let (reply, again) = oneshot::channel();
                            let event = Event::DelayedFetch { incoming, reply };
                            self.events.send(event).await.map_err(|_| CloseReason::Stopping)?;
                            answer = again.await.map_err(|_| CloseReason::Stopping)?;
                        }
                    },
                }
            };
            let Some(mut response) = response else { continue };
            refusals.explain(&mut response);
            let frame = match envelope {
                Some(outer) => envelope::wrap_response(&response, &header).encode(&outer),
                None => response.encode(&header),
            };
            tokio::select! {
                biased;
                written = frames::write(&mut writer, frame.into()) => written?,
                () = self.fetcher.too_slow(), if share.is_some() => return Err(CloseReason::SlowConsumer),
            }
        }
        Ok(())
    }

    async fn forward(&self, forwarding: ForwardedRequest, version: i16) -> Response {
        let leader = self.brokers.as_ref().and_then(|all| all.borrow().get(&forwarding.leader.id).cloned());
        client::forward(&self.directory.security, forwarding, leader, version).await
    }

    async fn validate(&self, request: ProduceRequest) -> Result<(ProduceRequest, Refusals), CloseReason> {
        if admission::is_cheap(&self.store, &request) {
            return Ok(admission::validate(&self.store, request));
        }
        let store = Arc::clone(&self.store);
        self.decode(move || admission::validate(&store, request)).await
    }

    /// Runs work that decodes batches on a blocking thread.
    async fn decode<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CloseReason> {
        let permit = Arc::clone(&self.decoders).acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| CloseReason::Stopping)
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
    ) -> Result<Response, CloseReason> {
        let store = Arc::clone(&self.store);
        let found = self.decode(move || {
            for Lookup { at, partition, time_ms, start } in lookups {
                let place = &mut response.topics[at.0].partitions[at.1];
                match store.offset_at(partition, time_ms, start) {
                    Ok(Some((offset, time_ms))) => (place.offset, place.timestamp) = (offset, time_ms),
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!("cannot look up an offset by timestamp: {error}");
                        place.error_code = ErrorCode::KafkaStorageError.number();
                    }
                }
            }
            Response::ListOffsets(response)
        });
        found.await
    }
}

fn unsupported_version() -> Response {
    let own: ApiVersion = Key::ApiVersions.offer();
    let error_code = ErrorCode::UnsupportedVersion.number();
    Response::ApiVersions(ApiVersionsResponse { error_code, api_keys: vec![own], ..Default::default() })
}
