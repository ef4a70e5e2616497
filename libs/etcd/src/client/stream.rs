//! The two directions of a call.

use std::marker::PhantomData;

use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::StatusCode;
use prost::Message;

use super::{broken, transport};
use crate::grpc::{self, Deframer};
use crate::status::{Code, Status};

/// The requests of a streaming call. Dropping it tells the server that no more follow.
#[derive(Debug)]
pub struct Sender<T> {
    stream: SendStream<Bytes>,
    message: PhantomData<fn(T)>,
}

impl<T: Message> Sender<T> {
    pub(super) const fn new(stream: SendStream<Bytes>) -> Self {
        Self { stream, message: PhantomData }
    }

    /// Sends a request, as fast as the server reads. If this is cancelled, the stream can only be dropped.
    ///
    /// # Errors
    /// The call has ended. The [`Receiver`] has the server's status, if there is one.
    pub async fn send(&mut self, request: T) -> Result<(), Status> {
        grpc::send(&mut self.stream, grpc::encode(&request), false).await.map_err(broken)
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        // The call may have ended already.
        let _ = self.stream.send_data(Bytes::new(), true);
    }
}

/// The responses of a call.
#[derive(Debug)]
pub struct Receiver<T> {
    phase: Phase,
    deframer: Deframer,
    message: PhantomData<fn() -> T>,
}

#[derive(Debug)]
enum Phase {
    Headers(ResponseFuture),
    Body(RecvStream),
    Ended(Result<(), Status>),
}

impl<T: Message + Default> Receiver<T> {
    pub(super) fn new(response: ResponseFuture, limit: usize) -> Self {
        Self { phase: Phase::Headers(response), deframer: Deframer::new(limit), message: PhantomData }
    }

    /// The next response, or `None` if the call has ended successfully. It is cancel safe.
    ///
    /// # Errors
    /// The server's status, or [one of the client](Status::is_transport). Later calls repeat it.
    pub async fn next(&mut self) -> Result<Option<T>, Status> {
        if let Phase::Ended(outcome) = &self.phase {
            return outcome.clone().map(|()| None);
        }
        self.receive().await.inspect_err(|status| self.phase = Phase::Ended(Err(status.clone())))
    }

    async fn receive(&mut self) -> Result<Option<T>, Status> {
        loop {
            if let Some(message) = self.deframer.pop().map_err(|status| transport(status.code, status))? {
                return T::decode(message).map(Some).map_err(|error| transport(Code::Internal, error));
            }
            match &mut self.phase {
                Phase::Headers(response) => {
                    let (head, body) = response.await.map_err(broken)?.into_parts();
                    self.phase = match grpc::read_status(&head.headers) {
                        Some(outcome) => Phase::Ended(outcome),
                        None if head.status == StatusCode::OK => Phase::Body(body),
                        None => return Err(transport(Code::Unknown, format_args!("HTTP {}", head.status))),
                    };
                }
                Phase::Body(body) => match body.data().await.transpose().map_err(broken)? {
                    Some(chunk) => {
                        body.flow_control().release_capacity(chunk.len()).map_err(broken)?;
                        self.deframer.push(chunk);
                    }
                    None => {
                        let trailers = body.trailers().await.map_err(broken)?;
                        let outcome = trailers.as_ref().and_then(grpc::read_status);
                        let missing = || transport(Code::Internal, "the response has no gRPC status");
                        self.phase = Phase::Ended(outcome.ok_or_else(missing)?);
                    }
                },
                Phase::Ended(Ok(())) if self.deframer.buffered() > 0 => {
                    return Err(transport(Code::Internal, "the response ends within a message"));
                }
                Phase::Ended(outcome) => return outcome.clone().map(|()| None),
            }
        }
    }
}
