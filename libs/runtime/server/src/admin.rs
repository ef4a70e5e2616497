//! Health and metrics over HTTP: `/health/live`, `/health/ready` and `/metrics`.

mod exposition;
mod login;
mod metrics;
mod port;
#[cfg(test)]
mod tests;

use std::borrow::Borrow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use prometheus_client::registry::Registry;
use quorumkv_secure::scram::Verifier;
use quorumkv_secure::{Mode, Security, origin};
use tokio_util::sync::CancellationToken;

pub use self::exposition::OPENMETRICS;
pub use self::login::{HttpPeer, authenticate, basic_credentials, unauthorized};
pub use self::metrics::{register_build, register_process};
use self::port::HttpPort;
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

    /// The metrics that `user` may see; `None` for a node, or for an anonymous caller that the modes permit.
    fn metrics_for(
        &self,
        _user: Option<&str>,
        _address: SocketAddr,
    ) -> impl Future<Output = Option<impl Borrow<Registry>>> + Send {
        self.metrics()
    }

    /// The verifier of a user that the server keeps itself, beside those of `--users`.
    fn verifier(&self, _user: &str) -> impl Future<Output = Option<Verifier>> + Send {
        async { None }
    }
}

struct Admin<M> {
    server: M,
    common: Registry,
    security: Security,
}

impl<M: Monitored> Admin<M> {
    async fn admit(&self, peer: &HttpPeer, headers: &HeaderMap) -> Result<Option<String>, Response> {
        // Without TLS, a password would cross the network in the clear at every scrape.
        if self.security.tls() == Mode::Off || peer.caller.is_node() {
            return Ok(None);
        }
        authenticate(&self.security, peer, headers, async |user| self.server.verifier(user).await).await
    }
}

/// The routes of a server. `program` is the prefix of the metrics that all servers have.
pub fn routes<M: Monitored>(program: &str, server: M, security: &Security) -> Router {
    let mut common = Registry::default();
    register_process(&mut common, SystemTime::now());
    metrics::register_program(common.sub_registry_with_prefix(program), VERSION, COMMIT);
    metrics::register_security(common.sub_registry_with_prefix(program), security);
    // HAProxy checks with OPTIONS.
    let check = MethodFilter::GET.or(MethodFilter::OPTIONS);
    Router::new()
        .route("/health/live", on(check, async || "live\n"))
        .route("/health/ready", on(check, ready::<M>))
        .route("/metrics", get(metrics_page::<M>))
        .route_layer(from_fn(refuse_other_sites))
        .with_state(Arc::new(Admin { server, common, security: security.clone() }))
}

/// Serves HTTP until `stopping` is cancelled.
pub async fn serve(listener: Listener, routes: Router, security: Security, stopping: CancellationToken) {
    let address = listener.address();
    let served = axum::serve(
        HttpPort::new(listener, security),
        routes.layer(from_fn(index)).into_make_service_with_connect_info::<HttpPeer>(),
    )
    .with_graceful_shutdown(stopping.cancelled_owned());
    if let Err(error) = served.await {
        tracing::warn!(%address, "the HTTP server has failed: {error}");
    }
}

async fn refuse_other_sites(request: Request, next: Next) -> Response {
    if origin::is_foreign_to_api(request.method(), request.headers()) {
        return (StatusCode::FORBIDDEN, format!("{}\n", origin::REFUSED)).into_response();
    }
    next.run(request).await
}

/// Lists the routes at `/`, unless a console has a page there.
async fn index(request: Request, next: Next) -> Response {
    let is_root = request.uri().path() == "/";
    match next.run(request).await {
        response if is_root && response.status() == StatusCode::NOT_FOUND => {
            "/health/live\n/health/ready\n/metrics\n".into_response()
        }
        response => response,
    }
}

async fn ready<M: Monitored>(
    State(admin): State<Arc<Admin<M>>>,
    ConnectInfo(peer): ConnectInfo<HttpPeer>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    // Anyone may ask, but the reasons name members and addresses.
    let is_stranger = admin.admit(&peer, &headers).await.is_err();
    match admin.server.readiness().await {
        Readiness::Degraded(_) if is_stranger => (StatusCode::OK, "ready\n".to_owned()),
        Readiness::NotReady(_) if is_stranger => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()),
        Readiness::Ready => (StatusCode::OK, "ready\n".to_owned()),
        Readiness::Degraded(problem) => (StatusCode::OK, format!("ready, but {problem}\n")),
        Readiness::NotReady(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}

async fn metrics_page<M: Monitored>(
    State(admin): State<Arc<Admin<M>>>,
    ConnectInfo(peer): ConnectInfo<HttpPeer>,
    headers: HeaderMap,
) -> Response {
    let user = match admin.admit(&peer, &headers).await {
        Ok(user) => user,
        Err(refusal) => return refusal,
    };
    match admin.server.metrics_for(user.as_deref(), peer.address).await {
        Some(own) => exposition::page(&[&admin.common, own.borrow()], &headers),
        None => (StatusCode::SERVICE_UNAVAILABLE, "the server is starting or stopping\n").into_response(),
    }
}
