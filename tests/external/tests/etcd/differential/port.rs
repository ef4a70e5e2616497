//! Sends requests to one server, over gRPC or to the gateway, and returns the answers as JSON.

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, Json, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, TxnRequest,
};
use quorumkv_etcd::status::Status;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

use super::step::{Transport, for_each_field};

pub(super) struct Port {
    address: String,
    pub(super) client: Client,
}

/// The body of an HTTP response, with one JSON object a line.
pub(super) struct Body {
    status: u16,
    lines: Lines<BufReader<TcpStream>>,
}

impl Port {
    pub(super) async fn connect(url: &str) -> Result<Self> {
        let address = url.trim_start_matches("http://").to_owned();
        Ok(Self { client: Client::connect(&address).await?, address })
    }

    /// The answer to a request. An error of the server is an answer too.
    pub(super) async fn call(&self, transport: Transport, method: &str, request: Value) -> Result<Value> {
        macro_rules! call {
            ($request:ty) => {
                self.client.call(<$request>::from_value(request)?).await.map(|answer| to_value(&answer))
            };
        }
        let answer = match method {
            _ if transport == Transport::Json => return self.post(method, &request).await?.next().await,
            "kv/range" => call!(RangeRequest),
            "kv/put" => call!(PutRequest),
            "kv/deleterange" => call!(DeleteRangeRequest),
            "kv/txn" => call!(TxnRequest),
            "kv/compaction" => call!(CompactionRequest),
            "lease/grant" => call!(LeaseGrantRequest),
            "lease/revoke" => call!(LeaseRevokeRequest),
            "lease/timetolive" => call!(LeaseTimeToLiveRequest),
            "lease/leases" => call!(LeaseLeasesRequest),
            "lease/keepalive" => {
                let (mut sender, mut receiver) = self.client.stream::<LeaseKeepAliveRequest>().await?;
                sender.send(Json::from_value(request)?).await?;
                receiver.next().await.map(|answer| to_value(&answer.context("the stream has ended")?))
            }
            _ => bail!("no method {method}"),
        };
        answer.unwrap_or_else(|status| Ok(error(&status)))
    }

    /// Sends a request to the gateway. The responses of HTTP/1.0 are not chunked.
    pub(super) async fn post(&self, method: &str, request: &Value) -> Result<Body> {
        let (mut stream, body) = (TcpStream::connect(&self.address).await?, request.to_string());
        let head = format!("POST /v3/{method} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all((head + &body).as_bytes()).await?;
        let mut lines = BufReader::new(stream).lines();
        let first = lines.next_line().await?.context("no response")?;
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok()).context(first)?;
        while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
        Ok(Body { status, lines })
    }
}

impl Body {
    /// The next message, with the HTTP status. That of a stream is taken out of its `result`.
    pub(super) async fn next(&mut self) -> Result<Value> {
        let line = self.lines.next_line().await?.context("the body has ended")?;
        let mut message: Value = serde_json::from_str(&line).context(line)?;
        if let Some(result) = message.get_mut("result") {
            message = result.take();
            message["streamed"] = true.into();
        }
        message["http"] = self.status.into();
        Ok(message)
    }
}

pub(super) fn to_value(message: &impl Json) -> Result<Value> {
    Ok(serde_json::from_slice(&message.to_json())?)
}

fn error(status: &Status) -> Value {
    json!({"code": status.code as u8, "message": status.message})
}

/// Turns the text of keys and values into base64. A number in their place is a length.
pub(super) fn encode_bytes(request: &mut Value) {
    for_each_field(request, &mut |name, field| {
        if matches!(name, "key" | "range_end" | "value") {
            let bytes: Vec<u8> = match (field.as_str(), field.as_u64()) {
                (Some(text), _) => text.chars().map(|c| u8::try_from(c).expect("a byte")).collect(),
                (None, length) => (0..length.unwrap_or(0)).map(|_| b'x').collect(),
            };
            *field = STANDARD.encode(bytes).into();
        }
    });
}

/// Turns the base64 of keys and values into text, so that a difference can be read.
pub(super) fn decode_bytes(answer: &mut Value) {
    let decode = |field: &mut Value| {
        if let Some(Ok(bytes)) = field.as_str().map(|text| STANDARD.decode(text)) {
            *field = bytes.into_iter().map(char::from).collect::<String>().into();
        }
    };
    for_each_field(answer, &mut |name, field| match (name, field) {
        ("key" | "value", field) => decode(field),
        ("keys", Value::Array(keys)) => keys.iter_mut().for_each(decode),
        _ => {}
    });
}
