//! The files that every console serves from its binary, and the answer to failover probes.

use axum::Router;
use axum::http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::query::Query;

/// `/style.css`, `/live.js`, `/icon.svg` and `/alive`. They reveal nothing, so they belong outside the guard
/// and the login: a page probes `/alive?cluster=ID` from another origin, without credentials.
///
/// `cluster` returns the identity that the pages carry in [`Frame::cluster`](crate::frame::Frame::cluster), or
/// `None` while this server should not take over pages.
pub fn routes(cluster: impl Fn() -> Option<String> + Clone + Send + Sync + 'static) -> Router {
    let alive = move |uri: Uri| {
        let is_same = cluster().is_some_and(|own| Query::of(&uri).text("cluster") == Some(own.as_str()));
        let status = if is_same { StatusCode::NO_CONTENT } else { StatusCode::CONFLICT };
        std::future::ready((status, [(ACCESS_CONTROL_ALLOW_ORIGIN, "*"), (CACHE_CONTROL, "no-store")]))
    };
    Router::new()
        .route("/style.css", get(async || css(include_str!("../assets/style.css"))))
        .route("/live.js", get(async || file("text/javascript", include_str!("../assets/live.js"))))
        .route("/icon.svg", get(async || file("image/svg+xml", include_str!("../assets/icon.svg"))))
        .route("/alive", get(alive))
}

/// The response for a style sheet.
#[must_use]
pub fn css(text: &'static str) -> Response {
    file("text/css; charset=utf-8", text)
}

fn file(kind: &'static str, text: &'static str) -> Response {
    ([(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-cache"), (X_CONTENT_TYPE_OPTIONS, "nosniff")], text)
        .into_response()
}
