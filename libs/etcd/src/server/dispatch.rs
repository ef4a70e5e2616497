//! Finds what answers a request.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Uri, Version};
use quorumkv_secure::origin;

use super::chunk::Encoding;
use super::connection::{Connection, Scope, Slot};
use super::exchange::{Exchange, Metadata, Reply};
use super::gateway;
use super::inbox::Body;
use super::routes::{self, CallKind, Route};
use super::websocket::{self, Upgrade};
use crate::grpc;
use crate::login::token::Presented;
use crate::service::health::Probe;
use crate::service::refusals;
use crate::status::{Code, Status};

const API_VERSION: HeaderName = HeaderName::from_static("client-api-version");
const GATEWAY_API_VERSION: HeaderName = HeaderName::from_static("grpc-metadata-client-api-version");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
const GATEWAY_HAS_LEADER: HeaderName = HeaderName::from_static("grpc-metadata-hasleader");
const TOKEN: HeaderName = HeaderName::from_static("token");
const GATEWAY_TOKEN: HeaderName = HeaderName::from_static("grpc-metadata-token");

const TOO_MANY_CONNECTIONS: &str =
    "kvd: this node has as many connections as it accepts: try another node, or later";

/// How much of a client's text an error repeats.
const QUOTED_CHARS: usize = 200;

/// Starts to answer a request. The future keeps nothing of the headers.
pub(super) fn dispatch(connection: &Arc<Connection>, head: &Parts, body: Body) -> BoxFuture<'static, Reply> {
    let (slot, path) = (Slot::new(connection), head.uri.path());
    let is_grpc = is_grpc(head);
    if let Some(status) = connection.peer.refusal() {
        if is_grpc {
            return Box::pin(ready(Reply::Grpc(Err(status.clone()))));
        }
        let (code, body) = (gateway::connection_status(status), gateway::error_body(status));
        return Box::pin(ready(Reply::http(code, gateway::CONTENT_TYPE, body, slot)));
    }
    let rules = &connection.peer.rules;
    if let Some(code) = rules.refusal(head, is_grpc, connection.peer.is_tls) {
        return Box::pin(ready(plain(code, slot)));
    }
    // As in etcd, on any path. HAProxy checks with this method.
    if head.method == Method::OPTIONS {
        return Box::pin(ready(plain(StatusCode::OK, slot)));
    }
    if connection.scope == Scope::Excess && Probe::at(path).is_none() {
        let status = Status::new(Code::Unavailable, TOO_MANY_CONNECTIONS);
        return Box::pin(ready(Reply::error(Encoding::Json, status, slot)));
    }
    if connection.scope != Scope::All {
        return Box::pin(probe(head.method.clone(), head.uri.clone(), slot));
    }
    let (encoding, route) = if is_grpc {
        (
            if is_gzip(head) { Encoding::Gzip } else { Encoding::Grpc },
            routes::of_grpc(path).ok_or_else(|| unknown_method(path)),
        )
    } else {
        let Some(path) = gateway::method_path(path).filter(|_| rules.has_gateway) else {
            return Box::pin(probe(head.method.clone(), head.uri.clone(), slot));
        };
        match routes::of_gateway(path).map(Ok).or_else(|| refusals::of_gateway(path).map(Err)) {
            Some(route) if head.method == Method::POST => (Encoding::Json, route),
            Some(Ok(route)) if route.is_stream() && websocket::is_requested(head) => {
                (Encoding::Json, Ok(route))
            }
            Some(_) => (Encoding::Json, Err(Status::new(Code::Unimplemented, "Method Not Allowed"))),
            None => (Encoding::Json, Err(Status::new(Code::NotFound, "Not Found"))),
        }
    };
    if is_foreign(head, connection.peer.is_tls) && rules.allowed_origin(head).is_none() {
        let status = Status::new(Code::PermissionDenied, format!("kvd: {}", origin::REFUSED));
        return Box::pin(ready(Reply::error(encoding, status, slot)));
    }
    match route.and_then(|route: &'static Route| Ok((route, metadata(head, encoding)?))) {
        Ok((route, metadata)) => start(route, metadata, head, body, slot),
        Err(status) => Box::pin(ready(Reply::error(encoding, status, slot))),
    }
}

/// Libraries for WebSockets name the server as their origin. TLS vouches for that name, so no other site can have it.
fn is_foreign(head: &Parts, is_tls: bool) -> bool {
    let is_other = |host: &str| origin::is_cross_site(&head.method, &head.headers, host);
    let vouched = head.headers.get(HOST).filter(|_| is_tls).and_then(|host| host.to_str().ok());
    origin::is_foreign_to_api(&head.method, &head.headers) && vouched.is_none_or(is_other)
}

/// Whether a request is one of gRPC whose messages may be compressed.
pub(super) fn is_gzip(head: &Parts) -> bool {
    head.headers.get(grpc::ENCODING) == Some(&grpc::GZIP) && is_grpc(head)
}

fn is_grpc(head: &Parts) -> bool {
    let is_grpc = |value: &HeaderValue| value.as_bytes().starts_with(grpc::CONTENT_TYPE.as_bytes());
    head.version == Version::HTTP_2 && head.headers.get(CONTENT_TYPE).is_some_and(is_grpc)
}

fn start(
    route: &'static Route,
    metadata: Metadata,
    head: &Parts,
    body: Body,
    slot: Slot,
) -> BoxFuture<'static, Reply> {
    let is_json = metadata.encoding == Encoding::Json;
    let version = head.headers.get(if is_json { GATEWAY_API_VERSION } else { API_VERSION });
    let requests = &slot.connection.server.traffic.requests;
    requests.add(version.and_then(|version| version.to_str().ok()), route.is_stream());
    if !websocket::is_requested(head) {
        return (route.start)(Exchange::new(route, metadata, token(head), body, slot));
    }
    let (token, connection) = (websocket::token(head).or_else(|| token(head)), Arc::clone(&slot.connection));
    let start = |body| (route.start)(Exchange::new(route, metadata, token, body, slot));
    Box::pin(ready(match Upgrade::accept(head, route.kind == CallKind::ServerStream, start) {
        Some(upgrade) => Reply::Upgrade(Box::new(upgrade)),
        None => plain(StatusCode::BAD_REQUEST, Slot::new(&connection)),
    }))
}

fn metadata(head: &Parts, encoding: Encoding) -> Result<Metadata, Status> {
    let text = |value: &HeaderValue| quote(&String::from_utf8_lossy(value.as_bytes()));
    if let Some(compression) =
        head.headers.get(grpc::ENCODING).filter(|name| *name != "identity" && encoding == Encoding::Grpc)
    {
        let message =
            format!("grpc: Decompressor is not installed for grpc-encoding {:?}", text(compression));
        return Err(Status::new(Code::Unimplemented, message));
    }
    let timeout = head.headers.get(grpc::TIMEOUT).map(|value| {
        grpc::parse_timeout(value).ok_or_else(|| match encoding {
            Encoding::Grpc | Encoding::Gzip => {
                Status::new(Code::Internal, format!("malformed grpc-timeout: {}", text(value)))
            }
            Encoding::Json => {
                Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {}", text(value)))
            }
        })
    });
    let has_leader =
        head.headers.get(if encoding == Encoding::Json { GATEWAY_HAS_LEADER } else { HAS_LEADER });
    Ok(Metadata {
        encoding,
        timeout: timeout.transpose()?,
        requires_leader: has_leader.is_some_and(|v| v == "true"),
        is_before_3_6: head
            .headers
            .get(API_VERSION)
            .is_some_and(|version| version == "3.4" || version == "3.5"),
    })
}

fn token(head: &Parts) -> Option<Presented> {
    let value = [TOKEN, AUTHORIZATION, GATEWAY_TOKEN].into_iter().find_map(|name| head.headers.get(name))?;
    Presented::in_header(value.as_bytes())
}

fn unknown_method(path: &str) -> Status {
    refusals::of_grpc(path).unwrap_or_else(|| {
        let path = quote(path);
        let message = match path.trim_start_matches('/').rsplit_once('/') {
            Some((service, method)) if routes::has_service(service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
            None => format!("malformed method name: {path:?}"),
        };
        Status::new(Code::Unimplemented, message)
    })
}

/// `/version`, `/health` and the like.
async fn probe(method: Method, uri: Uri, slot: Slot) -> Reply {
    let Some(probe) = Probe::at(uri.path()) else { return plain(StatusCode::NOT_FOUND, slot) };
    if method != Method::GET {
        return plain(StatusCode::METHOD_NOT_ALLOWED, slot);
    }
    if slot.is_excess {
        return plain(StatusCode::TOO_MANY_REQUESTS, slot);
    }
    let Connection { server, peer, scope, .. } = &*slot.connection;
    if probe == Probe::Metrics
        && *scope != Scope::Probes
        && server.service.guards_metrics()
        && !peer.has_logged_in()
    {
        return plain(StatusCode::FORBIDDEN, slot);
    }
    let page = server.service.probe(probe, uri.query().unwrap_or_default(), &server.traffic).await;
    Reply::http(page.status, page.content_type, page.body.into(), slot)
}

fn plain(code: StatusCode, slot: Slot) -> Reply {
    let body = format!("{}\n", code.canonical_reason().unwrap_or_default());
    Reply::http(code, "text/plain; charset=utf-8", body.into(), slot)
}

fn quote(text: &str) -> String {
    text.chars().take(QUOTED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_the_server_is_its_own_origin_only_with_tls() {
        let is_refused = |(origin, is_tls)| {
            let request = http::Request::builder().header(HOST, "kv1:2379").header("origin", origin);
            is_foreign(&request.body(()).unwrap().into_parts().0, is_tls)
        };
        let requests = [("https://kv1:2379", true), ("http://kv1:2379", false), ("https://other", true)];
        assert_eq!(requests.map(is_refused), [false, true, true]);
    }
}
