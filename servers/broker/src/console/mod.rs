//! The web console, which every broker serves from its own data: brokers, topics with their records,
//! partitions and settings, groups with their members and offsets, and the goals of the demo.
//!
//! It works without JavaScript. With it, pages update live. Every page is rendered on a blocking thread, from
//! the latest [`View`], the [store](scan), and what the [`inspector`] copies from the owner.

mod access;
mod goals;
pub mod inspector;
pub(crate) mod metrics;
mod pages;
pub mod scan;
pub mod view;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Extension, Router};
use futures::stream::unfold;
use quorumkv_server::admin::HttpPeer;
use quorumkv_server::listener::Listener;
use quorumkv_web::query::Query;
use quorumkv_web::{assets, guard};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use self::access::ConsoleClient;
pub(crate) use self::goals::{Goal, TOPIC as GOALS};
use self::inspector::Inspector;
use self::pages::{Rendered, Visit};
use self::view::View;
use crate::directory::Directory;
use crate::storage::Store;

/// Limits the pages that read records at once, since each may decompress a batch. Further ones wait.
static READERS: Semaphore = Semaphore::const_new(2);

/// Limits the other pages, which thus never wait for a search.
static SUMMARIES: Semaphore = Semaphore::const_new(2);

/// Minimum interval between change events.
const PAUSE: Duration = Duration::from_millis(250);

/// Interval of keepalive events.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The data sources of the console.
#[derive(Clone, Debug)]
pub struct Console {
    /// The broker's current view of the cluster.
    pub view: watch::Receiver<Arc<View>>,
    /// The details that the view lacks.
    pub inspector: Inspector,
    /// The broker's records.
    pub store: Arc<Store>,
    /// The accepted `Host` names besides IP addresses. Any other could be a DNS rebinding attack.
    pub names: Arc<[String]>,
    /// The users.
    pub directory: Directory,
}

impl Console {
    /// Serves the console, health and metrics until the broker stops.
    pub async fn serve(self, listener: Listener, stopping: CancellationToken) {
        let admin = metrics::routes(self.view.clone(), self.directory.clone(), metrics::Names::Hidden);
        let security = self.directory.security.clone();
        let view = self.view.clone();
        let router = Router::new()
            .route("/", page(&SUMMARIES, pages::cluster::overview))
            .route("/topics", page(&SUMMARIES, pages::topics::list))
            .route("/topics/{topic}", page(&READERS, pages::records::list))
            .route("/topics/{topic}/records/{partition}/{offset}", page(&READERS, pages::record::whole))
            .route("/topics/{topic}/partitions", page(&SUMMARIES, pages::topic::partitions))
            .route("/topics/{topic}/groups", page(&SUMMARIES, pages::groups::of_topic))
            .route("/topics/{topic}/settings", page(&SUMMARIES, pages::settings::list))
            .route("/groups", page(&SUMMARIES, pages::groups::list))
            // A group's id may be any text, such as `..`, which a path cannot hold.
            .route("/group", page(&SUMMARIES, pages::group::details))
            .route("/goals", page(&READERS, pages::goals::list))
            .route("/events", get(events))
            .route("/broker.css", get(async || assets::css(include_str!("style.css"))))
            .fallback(page(&SUMMARIES, |visit| Err(visit.missing("There is no such page."))))
            .layer(from_fn_with_state(self.clone(), admit))
            .with_state(self)
            .merge(assets::routes(move || Some(view.borrow().cluster.clone())))
            .merge(admin);
        quorumkv_server::admin::serve(listener, router, security, stopping).await;
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }
}

/// Checks where a request comes from and its login, and sets the security headers.
async fn admit(
    State(console): State<Console>,
    ConnectInfo(peer): ConnectInfo<HttpPeer>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Err(refusal) = guard::check(&request, &console.names, "--advertised") {
        return refusal.into_response();
    }
    match ConsoleClient::authenticate(&console.directory, &peer, request.headers()).await {
        Ok(visitor) => request.extensions_mut().insert(visitor),
        Err(refusal) => return refusal,
    };
    let mut response = next.run(request).await;
    guard::protect(&mut response, &console.view().other_pages);
    response
}

/// The route of a page, which is rendered on a blocking thread once `limit` permits.
fn page(limit: &'static Semaphore, render: fn(&Visit) -> Rendered) -> MethodRouter<Console> {
    type Parameters = Result<Path<BTreeMap<String, String>>, PathRejection>;
    get(move |State(console): State<Console>, Extension(visitor), path: Parameters, uri: Uri| async move {
        let (visitor, path): (ConsoleClient, _) = (visitor, path.map(|path| path.0).unwrap_or_default());
        let permit = limit.acquire().await;
        let rendered = tokio::task::spawn_blocking(move || {
            // The thread keeps the permit even if the client leaves.
            let _permit = permit;
            let view = visitor.filter(console.view());
            let Console { store, inspector, .. } = console;
            render(&Visit { view, store, inspector, visitor, path, query: Query::of(&uri) })
        });
        rendered.await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
    })
}

/// Sends an event on every change, upon which the browser reloads the content.
async fn events(State(console): State<Console>) -> impl IntoResponse {
    let changes = unfold(console.view, async |mut view| {
        tokio::time::sleep(PAUSE).await;
        view.changed().await.ok()?;
        Some((Ok::<_, Infallible>(Event::default().data("changed")), view))
    });
    // Without events, a page assumes that its broker is down. A browser drops an event that has no data.
    let alive = Event::default().event("alive").data("alive");
    Sse::new(changes).keep_alive(KeepAlive::new().interval(KEEPALIVE_INTERVAL).event(alive))
}
