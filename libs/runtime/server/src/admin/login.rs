//! Who sends an HTTP request: the user of a client certificate, or of HTTP Basic.

use std::net::SocketAddr;

use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorumkv_secure::scram::{Hash, Verifier};
use quorumkv_secure::{Caller, Login, LoginError, Mode, Security};

const LOGIN_REQUIRED: &str =
    "this server requires a login: give a user and a password, or a client certificate";

/// The other side of an HTTP connection. Handlers extract it as `ConnectInfo<HttpPeer>`.
#[derive(Clone, Debug)]
pub struct HttpPeer {
    /// Its address.
    pub address: SocketAddr,
    /// Whether the connection is encrypted.
    pub is_tls: bool,
    /// What its certificate proves.
    pub caller: Caller,
}

/// The user of a request; `None` for an anonymous one that the modes permit. A password is checked against
/// `--users`, and else against the result of `verifier`.
///
/// # Errors
/// The response that refuses the request.
pub async fn authenticate(
    security: &Security,
    peer: &HttpPeer,
    headers: &HeaderMap,
    verifier: impl AsyncFnOnce(&str) -> Option<Verifier>,
) -> Result<Option<String>, Response> {
    if security.tls() == Mode::Require && !peer.is_tls {
        return Err((StatusCode::FORBIDDEN, "this server requires TLS: use https://\n").into_response());
    }
    if security.login() == Mode::Off {
        return Ok(None);
    }
    let Some((user, password)) = basic_credentials(headers) else {
        return match peer.caller.user() {
            None if security.login() == Mode::Require => {
                Err(unauthorized(peer.caller.why_no_user().unwrap_or(LOGIN_REQUIRED)))
            }
            user => Ok(user.map(str::to_owned)),
        };
    };
    let users = security.users();
    let stored = match [Hash::Sha256, Hash::Sha512].into_iter().find_map(|hash| users.verifier(&user, hash)) {
        Some(stored) => Some(stored.clone()),
        None if users.contains(&user) => None,
        None => verifier(&user).await,
    };
    let login = Login { user: &user, address: peer.address, mechanism: "HTTP Basic" };
    match security.check_password(login, &password, stored.as_ref()).await {
        Ok(()) => Ok(Some(user)),
        Err(error @ LoginError::Wrong) => Err(unauthorized(&error.to_string())),
        Err(error @ LoginError::Throttled) => {
            Err((StatusCode::TOO_MANY_REQUESTS, format!("{error}\n")).into_response())
        }
    }
}

/// The response that makes a client send a user and a password.
#[must_use]
pub fn unauthorized(reason: &str) -> Response {
    let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="quorumkv", charset="UTF-8""#)];
    (StatusCode::UNAUTHORIZED, challenge, format!("{reason}\n")).into_response()
}

/// The user and the password of RFC 7617.
#[must_use]
pub fn basic_credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(decoded[..colon].to_vec()).ok()?, decoded[colon + 1..].to_vec()))
}
