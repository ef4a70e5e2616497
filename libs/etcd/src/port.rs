//! The settings in which the addresses of one node may differ.

use std::sync::Arc;
use std::time::Duration;

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, ORIGIN,
    VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use quorumkv_secure::origin::host_of;

pub use crate::jwt::{JwtKeys, JwtKeysError};

/// The requests that an address takes. By default, all but those of other web sites.
#[derive(Clone, Debug)]
pub struct PortRules {
    /// Whether it serves gRPC.
    pub has_grpc: bool,
    /// Whether it serves other requests.
    pub has_http: bool,
    /// Whether those include the JSON gateway.
    pub has_gateway: bool,
    /// The hosts that those may name on a plain connection; any if it is empty or has `*`.
    pub hosts: Vec<String>,
    /// The origins whose pages may call it; any if it has `*`.
    pub origins: Vec<String>,
    /// Lowers the number of concurrent calls of a connection.
    pub max_streams: u32,
    /// Replaces the interval of `progress_notify`.
    pub progress_interval: Option<Duration>,
    /// The tokens that it issues and accepts.
    pub tokens: TokenScheme,
}

/// The kind of the tokens, and when they stop being accepted for new calls.
#[derive(Clone, Debug)]
pub enum TokenScheme {
    /// Simple tokens that end after an hour without a use, except on the connections that have used them. Some clients
    /// never log in twice.
    Lasting,
    /// etcd's simple tokens, which end after this long without a use at the node.
    Simple(Duration),
    /// JSON web tokens, which end at their expiry, or with any change of the users and roles.
    Jwt(Arc<JwtKeys>),
}

/// The origin of a page that may read a response. It is boxed, since the future of every call has room for it.
pub(crate) struct AllowedOrigin(Box<HeaderValue>);

impl Default for PortRules {
    fn default() -> Self {
        Self {
            has_grpc: true,
            has_http: true,
            has_gateway: true,
            hosts: Vec::new(),
            origins: Vec::new(),
            max_streams: u32::MAX,
            progress_interval: None,
            tokens: TokenScheme::Lasting,
        }
    }
}

impl PortRules {
    /// The status with which a request is refused, if it is.
    pub(crate) fn refusal(&self, head: &Parts, is_grpc: bool, is_tls: bool) -> Option<StatusCode> {
        if !(if is_grpc { self.has_grpc } else { self.has_http }) {
            return Some(StatusCode::NOT_FOUND);
        }
        if is_grpc || is_tls || self.hosts.is_empty() {
            return None;
        }
        let authority = head.uri.host().or_else(|| head.headers.get(HOST)?.to_str().ok());
        (!lists(&self.hosts, host_of(authority.unwrap_or_default())))
            .then_some(StatusCode::MISDIRECTED_REQUEST)
    }

    pub(crate) fn allowed_origin(&self, head: &Parts) -> Option<AllowedOrigin> {
        if self.origins.is_empty() {
            return None;
        }
        let origin = head.headers.get(ORIGIN)?;
        lists(&self.origins, origin.to_str().ok()?).then(|| AllowedOrigin(Box::new(origin.clone())))
    }
}

impl AllowedOrigin {
    /// Adds the headers of CORS to a response.
    pub(crate) fn grant(&self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, (*self.0).clone());
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, OPTIONS"));
        headers.insert(
            ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static("accept, authorization, content-type"),
        );
        headers.insert(VARY, ORIGIN.into());
    }
}

fn lists(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item.eq_ignore_ascii_case(wanted))
}
