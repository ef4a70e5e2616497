//! A gRPC client for etcd's API: one HTTP/2 connection, without retries.

mod connection;
mod requests;
mod stream;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Parts, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use quorumkv_secure::ClientTls;

pub use connection::{ConnectError, get_page};
pub use requests::prefix_end;
pub use stream::{Receiver, Sender};

use crate::grpc;
use crate::messages::Rpc;
use crate::status::{Code, Status};
use connection::Connection;

/// The start of the text of each status that the client makes itself.
const TRANSPORT: &str = "transport: ";

/// A connection, and the options of the calls on it. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    connection: Arc<Connection>,
    headers: Arc<HeaderMap>,
    timeout: Option<(Duration, HeaderValue)>,
    response_limit: usize,
}

impl Client {
    /// Connects to `host:port` or `http://host:port`. There is no deadline.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(url: &str) -> Result<Self, ConnectError> {
        Connection::open(url, None).await.map(Self::new)
    }

    /// Like [`connect`](Self::connect), with TLS unless the URL begins with `http://`.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect_tls(url: &str, tls: &ClientTls) -> Result<Self, ConnectError> {
        Connection::open(url, Some(tls)).await.map(Self::new)
    }

    /// A client whose calls have a timeout, which the server is told too. Streams have none.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some((timeout, grpc::format_timeout(timeout))), ..self.clone() }
    }

    /// A client that fails with [`Code::ResourceExhausted`] instead of receiving a longer message.
    #[must_use]
    pub fn with_response_limit(&self, bytes: usize) -> Self {
        Self { response_limit: bytes, ..self.clone() }
    }

    /// A client that sends this metadata, such as a `token`.
    ///
    /// # Errors
    /// The name or the value is not allowed in a header.
    pub fn with_metadata(&self, name: &str, value: &str) -> Result<Self, http::Error> {
        Ok(self.with_header(name.parse()?, value.parse()?))
    }

    /// A client whose calls and streams fail while the server has no leader.
    #[must_use]
    pub fn requiring_leader(&self) -> Self {
        self.with_header(HeaderName::from_static("hasleader"), HeaderValue::from_static("true"))
    }

    /// Sends a request, and waits for its response.
    ///
    /// # Errors
    /// The server's status, or [one of the client](Status::is_transport).
    pub async fn call<R: Rpc>(&self, request: R) -> Result<R::Response, Status> {
        let message = grpc::encode(&request);
        let call = async {
            let (response, mut stream) =
                self.open(R::PATH, self.timeout.as_ref().map(|(_, text)| text)).await?;
            // If the stream has ended already, the response says why.
            let _ = stream.send_data(message, true);
            drop(stream);
            let mut receiver = Receiver::new(response, self.response_limit);
            match (receiver.next().await?, receiver.next().await?) {
                (Some(response), None) => Ok(response),
                _ => Err(transport(Code::Internal, "the call did not have exactly one response")),
            }
        };
        let Some((timeout, _)) = self.timeout else { return call.await };
        let late = |_| transport(Code::DeadlineExceeded, format_args!("no response within {timeout:?}"));
        tokio::time::timeout(timeout, call).await.map_err(late)?
    }

    /// Begins a streaming call, without waiting for the server. Dropping both halves cancels it.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn stream<R: Rpc>(&self) -> Result<(Sender<R>, Receiver<R::Response>), Status> {
        self.stream_at(R::PATH).await
    }

    /// Like [`stream`](Self::stream), for a procedure that shares its request with another one.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn stream_at<R: prost::Message, T: prost::Message + Default>(
        &self,
        path: &'static str,
    ) -> Result<(Sender<R>, Receiver<T>), Status> {
        let (response, stream) = self.open(path, None).await?;
        Ok((Sender::new(stream), Receiver::new(response, self.response_limit)))
    }

    fn new(connection: Connection) -> Self {
        let headers = [(CONTENT_TYPE, grpc::CONTENT_TYPE), (TE, HeaderValue::from_static("trailers"))];
        Self {
            connection: Arc::new(connection),
            headers: Arc::new(HeaderMap::from_iter(headers)),
            timeout: None,
            response_limit: usize::MAX,
        }
    }

    fn with_header(&self, name: HeaderName, value: HeaderValue) -> Self {
        let mut client = self.clone();
        Arc::make_mut(&mut client.headers).insert(name, value);
        client
    }

    async fn open(
        &self,
        path: &'static str,
        timeout: Option<&HeaderValue>,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Status> {
        let Connection { scheme, authority, requests } = &*self.connection;
        let mut uri = Parts::default();
        (uri.scheme, uri.authority) = (Some(scheme.clone()), Some(authority.clone()));
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_parts(uri).expect("it has all parts");
        *request.headers_mut() = HeaderMap::clone(&self.headers);
        if let Some(timeout) = timeout {
            request.headers_mut().insert(grpc::TIMEOUT, timeout.clone());
        }
        // A new clone is always ready. Beyond the server's limit of streams, the connection queues the request.
        let mut requests = requests.clone().ready().await.map_err(broken)?;
        requests.send_request(request, false).map_err(broken)
    }
}

impl Status {
    /// Whether a [`Client`] made this status, and not the server: the connection broke, the timeout passed, or the
    /// response was unusable. The request may have been executed.
    #[must_use]
    pub fn is_transport(&self) -> bool {
        self.message.starts_with(TRANSPORT)
    }
}

fn transport(code: Code, reason: impl Display) -> Status {
    Status::new(code, format!("{TRANSPORT}{reason}"))
}

fn broken(error: h2::Error) -> Status {
    transport(Code::Unavailable, error)
}
