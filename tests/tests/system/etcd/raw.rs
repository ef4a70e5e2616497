//! Clients that send what they are told, for what no proper client would send.

use bytes::Bytes;
use h2::SendStream;
use h2::client::{Builder, ResponseFuture, SendRequest};
use quorumkv_etcd::grpc;
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::Cluster;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::etcd::support::client;

/// A connection of HTTP/1.1.
pub(crate) struct Http1(BufReader<TcpStream>);

/// A connection of HTTP/2.
pub(crate) struct Http2(SendRequest<Bytes>);

/// A connection to the first node, once that serves.
pub(crate) async fn socket(cluster: &Cluster) -> TcpStream {
    client(cluster, 0).await;
    let socket = TcpStream::connect(cluster.etcd_url(0).trim_start_matches("http://")).await.unwrap();
    socket.set_nodelay(true).unwrap();
    socket
}

/// The outcome of a gRPC call. Its messages are discarded.
pub(crate) async fn outcome(response: ResponseFuture) -> Result<(), Status> {
    let (head, mut body) = response.await.unwrap().into_parts();
    if let Some(outcome) = grpc::read_status(&head.headers) {
        return outcome;
    }
    while let Some(data) = body.data().await {
        body.flow_control().release_capacity(data.unwrap().len()).unwrap();
    }
    grpc::read_status(&body.trailers().await.unwrap().unwrap()).unwrap()
}

impl Http1 {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        Self(BufReader::new(socket(cluster).await))
    }

    pub(crate) async fn write(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// Sends a request. `start` is its method and path, and each of `headers` ends with a line break.
    pub(crate) async fn send(&mut self, start: &str, headers: &str, body: &str) {
        self.write(&format!("{start} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len()))
            .await;
    }

    /// The status of the next response, and its body unless that is chunked.
    pub(crate) async fn response(&mut self) -> (u16, String) {
        let (status, mut length) = (self.line().await[9..12].parse().unwrap(), 0);
        loop {
            let header = self.line().await.to_lowercase();
            if header.is_empty() {
                return (status, self.read(length).await);
            }
            length = header.strip_prefix("content-length: ").map_or(length, |text| text.parse().unwrap());
        }
    }

    pub(crate) async fn post(&mut self, path: &str, body: &str) -> (u16, Value) {
        self.send(&format!("POST {path}"), "", body).await;
        let (status, body) = self.response().await;
        (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("{status}: {body}")))
    }

    /// The next message of a stream. Some clients take each chunk for one, and others each line.
    pub(crate) async fn message(&mut self) -> Option<Value> {
        let length = usize::from_str_radix(&self.line().await, 16).unwrap();
        let chunk = self.read(length).await;
        assert_eq!(self.line().await, "");
        assert_eq!(chunk.find('\n'), length.checked_sub(1), "{chunk}");
        (length > 0).then(|| serde_json::from_str(&chunk).unwrap())
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.0.read_line(&mut line).await.unwrap(), 0, "the connection was closed");
        line.trim_end().to_owned()
    }

    async fn read(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).await.unwrap();
        String::from_utf8(bytes).unwrap()
    }
}

impl Http2 {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        Self::over(socket(cluster).await, 1 << 16).await
    }

    /// The server may send `window` bytes of each response before it is read.
    pub(crate) async fn over(
        socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        window: u32,
    ) -> Self {
        let mut builder = Builder::new();
        builder.initial_window_size(window).initial_connection_window_size(1 << 30);
        let (requests, connection) = builder.handshake(socket).await.unwrap();
        tokio::spawn(connection);
        Self(requests)
    }

    /// Begins a POST, of gRPC unless it goes to the gateway.
    pub(crate) fn open(&self, path: &str, headers: &[(&str, &str)]) -> (ResponseFuture, SendStream<Bytes>) {
        let mut request = http::Request::post(format!("http://kvd{path}"));
        if !path.starts_with("/v3/") {
            request = request.header("content-type", grpc::CONTENT_TYPE);
        }
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.0.clone().send_request(request.body(()).unwrap(), false).unwrap()
    }

    pub(crate) fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> ResponseFuture {
        let (response, mut stream) = self.open(path, headers);
        stream.send_data(body.into(), true).unwrap();
        response
    }
}
