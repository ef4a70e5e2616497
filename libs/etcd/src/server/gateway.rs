//! The conventions of etcd's JSON gateway.

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use serde_json::{Value, json};

use crate::grpc;
use crate::service::RequestLimits;
use crate::status::{Code, Status};

pub(super) const CONTENT_TYPE: &str = "application/json";

/// What surrounds each message of a stream.
pub(super) const RESULT_LINE: [&str; 2] = ["{\"result\":", "}\n"];

/// The status of a cancelled call. It is in no standard.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// Splits a body into its JSON objects, without parsing them.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    buffer: BytesMut,
    /// How far the first object has been read, and the state there.
    scanned: usize,
    depth: usize,
    quoted: bool,
    escaped: bool,
    shape: Shape,
}

/// Bounds on what parsing an object takes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shape {
    /// Its members and elements at all levels, at most.
    pub(super) values: usize,
    pub(super) depth: usize,
}

impl Splitter {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    pub(super) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// The next object, if all of it has arrived. At the `end` of the body, whatever is left is returned.
    pub(super) fn pop(&mut self, end: bool, limits: RequestLimits) -> Result<Option<(Bytes, Shape)>, Status> {
        if self.scanned == 0 {
            let blank = self.buffer.len() - self.buffer.trim_ascii_start().len();
            grpc::take(&mut self.buffer, blank);
        }
        let complete = self.scan();
        if self.scanned > limits.json_bytes() {
            return Err(grpc::too_long(self.scanned, limits.message_bytes()));
        }
        if self.scanned == 0 || !(complete || end) {
            return Ok(None);
        }
        let object = (grpc::take(&mut self.buffer, self.scanned), self.shape);
        *self = Self { buffer: std::mem::take(&mut self.buffer), ..Self::default() };
        Ok(Some(object))
    }

    fn scan(&mut self) -> bool {
        for &byte in &self.buffer[self.scanned..] {
            self.scanned += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.quoted => self.escaped = true,
                b'"' => self.quoted = !self.quoted,
                _ if self.quoted => {}
                b',' => self.shape.values += 1,
                b'{' | b'[' => {
                    self.depth += 1;
                    self.shape =
                        Shape { values: self.shape.values + 1, depth: self.shape.depth.max(self.depth) };
                }
                b'}' | b']' if self.depth <= 1 => return true,
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        false
    }
}

/// The path below `/v3/`, or below the prefix of etcd 3.3.
pub(super) fn method_path(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// The body of a call that failed. etcd 3.6 has dropped the field `error`, which older clients read.
pub(super) fn error_body(status: &Status) -> Bytes {
    let message = json!(status.message);
    format!(r#"{{"error":{message},"message":{message},"code":{}}}"#, status.code as u8).into()
}

/// The body of a stream that failed before its first message: the last line of any other, with the fields of a call that
/// failed. A request that cannot be decoded has started no stream.
pub(super) fn stream_refusal(status: &Status) -> Bytes {
    if status.code == Code::InvalidArgument && !status.message.starts_with("etcdserver:") {
        return error_body(status);
    }
    let body = json!({"error": stream_error(status), "message": status.message, "code": status.code as u8});
    format!("{body}\n").into()
}

/// The last line of a stream that failed.
pub(super) fn error_line(status: &Status) -> Bytes {
    format!("{{\"error\":{}}}\n", stream_error(status)).into()
}

/// It has the fields of etcd 3.5 and those of 3.6.
fn stream_error(status: &Status) -> Value {
    let (code, http) = (status.code as u8, http_status(status));
    json!({
        "code": code,
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "message": status.message,
    })
}

/// The HTTP status for the refusal of a whole connection, which etcd does not have. It tells a client without TLS from one
/// with a bad request.
pub(super) fn connection_status(status: &Status) -> StatusCode {
    if status.code == Code::FailedPrecondition {
        StatusCode::PRECONDITION_FAILED
    } else {
        http_status(status)
    }
}

pub(super) fn http_status(status: &Status) -> StatusCode {
    match status.code {
        Code::Ok => StatusCode::OK,
        Code::Canceled => StatusCode::from_u16(CLIENT_CLOSED_REQUEST).expect("it has three digits"),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
