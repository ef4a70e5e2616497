//! Protects a console from other web sites that its user visits.

use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use quorumkv_secure::origin;

/// No outside resource, no inline script or style, no frame. The other servers' consoles are appended, since a
/// page probes them when its own server is down.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'self'; frame-ancestors 'none'; connect-src 'self'";

/// Why a request is not served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// Its `Host` is no name of this server, as in a DNS rebinding attack. The text is for the user.
    ForeignHost(String),
    /// A page of another origin has caused it.
    CrossSite,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = match self {
            Self::ForeignHost(message) => (StatusCode::MISDIRECTED_REQUEST, message).into_response(),
            Self::CrossSite => {
                (StatusCode::FORBIDDEN, "The console refuses requests from other sites.\n").into_response()
            }
        };
        protect(&mut response, &[]);
        response
    }
}

/// Accepts a request whose `Host` is an IP address, `localhost` or one of `names`, and which no other site has
/// caused, except by a link. `flag` is the setting that adds a name.
///
/// # Errors
/// The refusal, which is a response.
pub fn check<B>(request: &Request<B>, names: &[String], flag: &str) -> Result<(), Refusal> {
    let name = host_name(request);
    let is_known = origin::is_literal(name) || names.iter().any(|known| known.eq_ignore_ascii_case(name));
    if !is_known {
        return Err(Refusal::ForeignHost(format!(
            "Unknown host {name:?}. Open the console by the server's address, or start the server with {flag}.\n"
        )));
    }
    if origin::is_cross_site(request.method(), request.headers(), authority(request)) {
        Err(Refusal::CrossSite)
    } else {
        Ok(())
    }
}

/// The `Host` of a request, without port and brackets.
pub fn host_name<B>(request: &Request<B>) -> &str {
    origin::host_of(authority(request))
}

/// Sets the security headers. `others` are the origins that the page may probe.
pub fn protect(response: &mut Response, others: &[String]) {
    // An origin with any other character could add a directive.
    let is_plain = |origin: &&String| {
        origin.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":/.-_".contains(&byte))
    };
    let mut policy = others.iter().filter(is_plain).fold(POLICY.to_owned(), |all, other| all + " " + other);
    // The policy has no syntax for an IPv6 address, so only its port is named.
    for (scheme, rest) in others.iter().filter_map(|origin| origin.split_once("://[")) {
        if let ("http" | "https", Some(Ok(port))) = (scheme, rest.rsplit(':').next().map(str::parse::<u16>)) {
            policy += &format!(" {scheme}://*:{port}");
        }
    }
    let headers = response.headers_mut();
    let policy = HeaderValue::from_str(&policy).unwrap_or_else(|_| HeaderValue::from_static(POLICY));
    headers.insert(CONTENT_SECURITY_POLICY, policy);
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
}

fn authority<B>(request: &Request<B>) -> &str {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    // HTTP/2 has the host in the URI.
    host.or_else(|| request.uri().authority().map(|authority| authority.as_str())).unwrap_or_default()
}
