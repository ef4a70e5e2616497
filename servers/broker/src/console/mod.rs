//! The web console, which every broker serves from its own data: brokers, topics with their newest records,
//! groups, and the goals of the demo.
//!
//! It works without JavaScript. With it, pages update live.

mod goals;
mod html;
pub(crate) mod metrics;
mod tail;
pub mod view;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::stream::unfold;
use maud::Markup;
use quorumkv_server::listener::Listener;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use self::goals::{Goal, TOPIC as GOALS};
use self::view::{Topic, View};
use crate::storage::Store;
use crate::storage::records::Preview;

/// Number of records shown of a topic.
const TAIL: usize = 50;

/// Maximum number of records read for the list of goals.
const MAX_GOALS: usize = 5_000;

/// Limits concurrent reads of records, since each may decompress a batch.
static READERS: Semaphore = Semaphore::const_new(2);

/// Minimum interval between change events.
const PAUSE: Duration = Duration::from_millis(250);

/// Interval of keepalive events.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The content security policy: no external resources and no inline scripts. The other brokers' consoles are
/// appended, since a page probes them when its broker is down.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; connect-src 'self'";

/// The data sources of the console.
#[derive(Clone, Debug)]
pub struct Console {
    /// The broker's current view of the cluster.
    pub view: watch::Receiver<Arc<View>>,
    /// The broker's records.
    pub store: Arc<Store>,
    /// The accepted `Host` names besides IP addresses. Any other could be a DNS rebinding attack.
    pub names: Arc<[String]>,
}

impl Console {
    /// Serves the console, health and metrics until the broker stops.
    pub async fn serve(self, listener: Listener, stopping: CancellationToken) {
        let admin = metrics::routes(self.view.clone(), metrics::Names::Hidden);
        let router = Router::new()
            .route("/", get(overview))
            .route("/topics/{name}", get(topic))
            .route("/goals", get(all_goals))
            .route("/events", get(events))
            .route("/style.css", get(async || text("text/css", include_str!("style.css"))))
            .route("/live.js", get(async || text("text/javascript", include_str!("live.js"))))
            .fallback(async || (StatusCode::NOT_FOUND, html::missing("There is no such page.")))
            .layer(from_fn_with_state(self.clone(), guard))
            .with_state(self)
            .merge(admin);
        quorumkv_server::admin::serve(listener, router, stopping).await;
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// The newest records of a topic with their partitions, newest first.
    async fn tail(&self, topic: &Topic, limit: usize) -> Vec<(i32, Preview)> {
        let (store, partitions) = (Arc::clone(&self.store), topic.partitions.clone());
        let permit = READERS.acquire().await;
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            tail::newest(&store, &partitions, limit)
        });
        read.await.unwrap_or_default()
    }
}

/// Checks the `Host` header, and sets the security headers.
async fn guard(State(page): State<Console>, request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    let is_known = name.parse::<std::net::IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || page.names.iter().any(|known| known.eq_ignore_ascii_case(name));
    if !is_known {
        let message = format!(
            "Unknown host {name:?}. Open the console by the broker's address, or start the broker with --advertised."
        );
        return (StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    let others = page.view().other_pages.iter().fold(String::new(), |all, page| all + " " + page);
    let policy = HeaderValue::from_str(&format!("{POLICY}{others}"));
    headers.insert(CONTENT_SECURITY_POLICY, policy.unwrap_or_else(|_| HeaderValue::from_static(POLICY)));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

fn text(kind: &'static str, text: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-cache")], text)
}

async fn overview(State(page): State<Console>) -> Markup {
    html::overview(&page.view())
}

async fn topic(State(page): State<Console>, Path(name): Path<String>) -> Response {
    let view = page.view();
    let Some(topic) = view.topics.iter().find(|topic| topic.name == name) else {
        return (StatusCode::NOT_FOUND, html::missing("There is no such topic.")).into_response();
    };
    let records = page.tail(topic, TAIL).await;
    html::topic(&view, topic, &records).into_response()
}

async fn all_goals(State(page): State<Console>) -> Markup {
    let view = page.view();
    let records = match view.topics.iter().find(|topic| topic.name == goals::TOPIC) {
        Some(topic) => page.tail(topic, MAX_GOALS).await,
        None => Vec::new(),
    };
    html::goals(&view, &goals::sorted(records.iter().map(|(_, record)| record)))
}

/// Sends an event on every change, upon which the browser reloads the content.
async fn events(State(page): State<Console>) -> impl IntoResponse {
    let changes = unfold(page.view, async |mut view| {
        tokio::time::sleep(PAUSE).await;
        view.changed().await.ok()?;
        Some((Ok::<_, Infallible>(Event::default().data("changed")), view))
    });
    // Without events, a page assumes that its broker is down.
    let alive = KeepAlive::new().interval(KEEPALIVE_INTERVAL).event(Event::default().event("alive").data(""));
    Sse::new(changes).keep_alive(alive)
}
