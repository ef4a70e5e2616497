//! The page that every broker serves from its own data: brokers, topics with their newest records, groups,
//! and the goals of the demo.
//!
//! It is complete without a script. With one, what changes is shown at once.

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

/// Records of a topic that are shown.
const TAIL: usize = 50;

/// The most records that are read for the list of goals.
const MAX_GOALS: usize = 5_000;

/// Pages that read records at the same time. Each may decompress a batch; others wait.
static READERS: Semaphore = Semaphore::const_new(2);

/// The shortest pause between two signs that something has changed.
const PAUSE: Duration = Duration::from_millis(250);

/// How often a page hears of its broker if nothing changes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// Nothing is loaded from elsewhere, and no text of a record can be a script. The other brokers' pages
/// follow: a page whose broker is gone asks which of them are there.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; connect-src 'self'";

/// The sources of the page.
#[derive(Clone, Debug)]
pub struct Page {
    /// The broker's current view of the cluster.
    pub view: watch::Receiver<Arc<View>>,
    /// Its records.
    pub store: Arc<Store>,
    /// The names under which the page can be opened, besides addresses: others could be those of a page
    /// elsewhere that wants to read it.
    pub names: Arc<[String]>,
}

impl Page {
    /// Serves the page, health and metrics until the broker stops.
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

    /// The newest records of a topic, newest first: for each its partition and itself.
    async fn tail(&self, topic: &Topic, most: usize) -> Vec<(i32, Preview)> {
        let (store, partitions) = (Arc::clone(&self.store), topic.partitions.clone());
        let permit = READERS.acquire().await;
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            tail::newest(&store, &partitions, most)
        });
        read.await.unwrap_or_default()
    }
}

/// Sets the headers, and refuses names that are not this broker's.
async fn guard(State(page): State<Page>, request: Request, next: Next) -> Response {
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
        let why = format!(
            "This broker is not called {name:?}. Open the page by its address, or start the broker with --advertised."
        );
        return (StatusCode::MISDIRECTED_REQUEST, why).into_response();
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

async fn overview(State(page): State<Page>) -> Markup {
    html::overview(&page.view())
}

async fn topic(State(page): State<Page>, Path(name): Path<String>) -> Response {
    let view = page.view();
    let Some(topic) = view.topics.iter().find(|topic| topic.name == name) else {
        return (StatusCode::NOT_FOUND, html::missing("There is no such topic.")).into_response();
    };
    let records = page.tail(topic, TAIL).await;
    html::topic(&view, topic, &records).into_response()
}

async fn all_goals(State(page): State<Page>) -> Markup {
    let view = page.view();
    let records = match view.topics.iter().find(|topic| topic.name == goals::TOPIC) {
        Some(topic) => page.tail(topic, MAX_GOALS).await,
        None => Vec::new(),
    };
    html::goals(&view, &goals::sorted(records.iter().map(|(_, record)| record)))
}

/// Sends an event whenever something has changed. The browser then loads its page again.
async fn events(State(page): State<Page>) -> impl IntoResponse {
    let changes = unfold(page.view, async |mut view| {
        tokio::time::sleep(PAUSE).await;
        view.changed().await.ok()?;
        Some((Ok::<_, Infallible>(Event::default().data("changed")), view))
    });
    // A page that hears nothing takes the broker for dead.
    let alive = KeepAlive::new().interval(KEEPALIVE_INTERVAL).event(Event::default().event("alive").data(""));
    Sse::new(changes).keep_alive(alive)
}
