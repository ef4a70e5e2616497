//! Health and metrics over HTTP: `/health/live`, `/health/ready` and `/metrics`.

mod exposition;
mod metrics;

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

pub use self::exposition::OPENMETRICS;
pub use self::metrics::{register_build, register_process};
use crate::build_info::{COMMIT, VERSION};
use crate::listener::Listener;

/// The answer of `/health/ready`. The texts are for people.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Readiness {
    /// 200.
    Ready,
    /// 200, with a problem that does not prevent serving.
    Degraded(String),
    /// 503, with the reason.
    NotReady(String),
}

/// A server, as its admin port sees it.
pub trait Monitored: Send + Sync + 'static {
    /// Whether it serves clients.
    fn readiness(&self) -> impl Future<Output = Readiness> + Send;

    /// Its own metrics; `None` while it starts or stops. Those of the process and the build are added.
    fn metrics(&self) -> impl Future<Output = Option<impl Borrow<Registry>>> + Send;
}

struct Admin<M> {
    server: M,
    common: Registry,
}

/// The routes of a server. `program` is the prefix of the metrics that all servers have.
pub fn routes<M: Monitored>(program: &str, server: M) -> Router {
    let mut common = Registry::default();
    register_process(&mut common, SystemTime::now());
    metrics::register_program(common.sub_registry_with_prefix(program), VERSION, COMMIT);
    Router::new()
        .route("/health/live", get(async || "live\n"))
        .route("/health/ready", get(ready::<M>))
        .route("/metrics", get(metrics_page::<M>))
        .with_state(Arc::new(Admin { server, common }))
}

/// Serves HTTP until `stopping` is cancelled.
pub async fn serve(listener: Listener, routes: Router, stopping: CancellationToken) {
    let address = listener.address();
    let served =
        axum::serve(listener.into_socket(), routes).with_graceful_shutdown(stopping.cancelled_owned());
    if let Err(error) = served.await {
        tracing::warn!(%address, "the HTTP server has failed: {error}");
    }
}

async fn ready<M: Monitored>(State(admin): State<Arc<Admin<M>>>) -> (StatusCode, String) {
    match admin.server.readiness().await {
        Readiness::Ready => (StatusCode::OK, "ready\n".to_owned()),
        Readiness::Degraded(problem) => (StatusCode::OK, format!("ready, but {problem}\n")),
        Readiness::NotReady(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}

async fn metrics_page<M: Monitored>(State(admin): State<Arc<Admin<M>>>, headers: HeaderMap) -> Response {
    match admin.server.metrics().await {
        Some(own) => exposition::page(&[&admin.common, own.borrow()], &headers),
        None => (StatusCode::SERVICE_UNAVAILABLE, "the server is starting or stopping\n").into_response(),
    }
}
