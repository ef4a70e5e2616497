//! The web console that every node serves (docs/guides/console.md). `quorumkv_web` has the frame and the style.
//!
//! An open page is fetched again every second. No login outlives its request, so a changed password or a
//! revoked right takes effect at once.
//!
//! | Module | Job |
//! |---|---|
//! | `client` | the login, and the requests that a page makes in its user's name |
//! | `proxy` | whether a visitor on loopback is on this machine |
//! | `store` | those requests as the store of `quorumkv_keys` |
//! | `page` | a page, or the problem that is shown in its place |
//! | `reports`, `traffic` | what the nodes report of each other; this node's rates and latencies |
//! | `cluster`, `keys`, `changes`, `leases` | the sections |
//! | `controls` | the buttons of `kvd dev` |

mod changes;
mod client;
mod cluster;
pub mod controls;
mod keys;
mod leases;
mod page;
mod proxy;
mod reports;
mod store;
mod traffic;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use kvd_election::{Coordinator, HostPort};
use quorumkv_client::sequences::Sequences;
use quorumkv_protocol::ClientId;
use quorumkv_protocol::membership::Member;
use quorumkv_secure::Mode;
use quorumkv_server::admin::{self, HttpPeer};
use quorumkv_server::links::is_blocked;
use quorumkv_server::listener::Listener;
use quorumkv_web::{assets, guard};
use tokio_util::sync::CancellationToken;

use self::client::ConsoleClient;
use self::controls::Controls;
use self::page::Page;
use self::reports::ReportCache;
use self::traffic::TrafficLog;
use crate::config::Config;
use crate::serve::Clients;
use crate::shared::Node;
use crate::watch::Hub;

/// The console of one node.
pub(crate) struct Console {
    node: Arc<Node>,
    clients: Clients,
    hub: Arc<Hub>,
    url: String,
    /// The accepted `Host` names besides addresses and `localhost`.
    names: Vec<String>,
    /// The request ids of edits.
    sequences: Arc<Sequences>,
    coordinator: OnceLock<Weak<Coordinator>>,
    report_cache: ReportCache,
    surveys: keys::usage::Surveys,
    traffic: TrafficLog,
    controls: Option<Controls>,
}

impl Console {
    /// The console that listens at `address`.
    pub(crate) fn new(clients: Clients, hub: Arc<Hub>, config: &Config, address: SocketAddr) -> Arc<Self> {
        let node = Arc::clone(&clients.node);
        let advertised = config.advertise.host().to_owned();
        let is_on_host = address.ip().is_unspecified() || address.ip() == config.common.host;
        let host = if is_on_host { advertised.clone() } else { address.ip().to_string() };
        Arc::new(Self {
            url: origin(&node, &host, address.port()),
            node,
            clients,
            hub,
            names: config.console.hosts.iter().cloned().chain([advertised]).collect(),
            sequences: Sequences::new(ClientId::new(rand::random())),
            coordinator: OnceLock::new(),
            report_cache: ReportCache::default(),
            surveys: keys::usage::Surveys::default(),
            traffic: TrafficLog::default(),
            controls: config.console.dev_controls.clone().map(Controls::new),
        })
    }

    /// The URL at which browsers reach the console.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Serves it until `closing` is cancelled.
    pub(crate) async fn serve(self: Arc<Self>, listener: Listener, closing: CancellationToken) {
        if is_blocked(&self.url) {
            tracing::warn!(
                url = self.url,
                "serving the console on a port that curl opens, but no browser: choose another --console-port"
            );
        } else {
            tracing::info!(url = self.url, "serving the console");
        }
        if let Some(controls) = &self.controls {
            controls.publish_url(&self.node.address, &self.url);
        }
        let node = Arc::clone(&self.node);
        let cluster =
            move || Some(node.topology.cluster().filter(|_| !node.stopping.is_cancelled())?.to_string());
        let routes = Router::new()
            .route("/", get(cluster::page))
            .route("/keys", get(keys::tree::page))
            .route("/key", get(keys::value::page))
            .route("/history", get(keys::history::page))
            .route("/why", get(keys::evidence::page))
            .route("/edit", get(keys::edit::form).post(keys::edit::save))
            .route("/delete", get(keys::delete::form).post(keys::delete::confirm))
            .route("/compare", get(keys::compare::page))
            .route("/revert", get(keys::compare::revert_form).post(keys::compare::revert))
            .route("/bulk", get(keys::bulk::form).post(keys::bulk::submit))
            .route("/import", get(keys::import::form).post(keys::import::submit))
            .route("/largest", get(keys::usage::largest))
            .route("/busiest", get(keys::usage::busiest))
            .route("/changes", get(changes::page))
            .route("/leases", get(leases::page))
            .route("/login", get(client::login))
            .route("/control", post(controls::press))
            .route(reports::REPORT_PATH, get(reports::report))
            .fallback(async || Page::problem(StatusCode::NOT_FOUND, "There is no such page."))
            .layer(from_fn_with_state(Arc::clone(&self), admit))
            .route("/kvd.css", get(async || assets::css(include_str!("kvd.css"))))
            .merge(assets::routes(cluster));
        let served = admin::serve(listener, routes, self.node.security.clone(), closing.clone());
        tokio::join!(served, closing.run_until_cancelled(self.traffic.record(&self.node)));
    }

    /// Lets it list ZooKeeper's election until this future is dropped. The last handle of a coordinator ends the
    /// session, so a lingering connection of a browser must not hold one.
    pub(crate) async fn lend(self: Arc<Self>, coordinator: Coordinator) {
        let coordinator = Arc::new(coordinator);
        self.coordinator.get_or_init(|| Arc::downgrade(&coordinator));
        std::future::pending::<()>().await;
    }

    /// The host and port of a member's console. Only the port comes from ZooKeeper, which other programs may be
    /// able to change: they must not choose the machine at which a user enters a password.
    fn address_of(&self, member: &Member) -> Option<(String, u16)> {
        let urls = self.node.topology.console_urls.borrow();
        let port = urls.as_ref()?.get(&member.node)?.rsplit(':').next()?.parse().ok()?;
        Some((member.address.parse::<HostPort>().ok()?.host().to_owned(), port))
    }

    fn origin_of(&self, member: &Member) -> Option<String> {
        self.address_of(member)
            .map(|(host, port)| origin(&self.node, &host, port))
            .filter(|origin| !is_blocked(origin))
    }

    /// The consoles of the other members.
    fn others(&self) -> Vec<String> {
        let configurations = self.node.topology.configurations();
        let others = configurations.latest.members().filter(|member| member.node != self.node.id);
        others.filter_map(|member| self.origin_of(member)).collect()
    }
}

fn origin(node: &Node, host: &str, port: u16) -> String {
    let scheme = if node.security.tls() == Mode::Off { "http" } else { "https" };
    match host.parse::<IpAddr>() {
        Ok(ip) => format!("{scheme}://{}", SocketAddr::new(ip, port)),
        Err(_) => format!("{scheme}://{host}:{port}"),
    }
}

/// Checks the origin and the login of a request, and puts the frame around its page.
async fn admit(
    State(console): State<Arc<Console>>,
    ConnectInfo(peer): ConnectInfo<HttpPeer>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(refusal) = guard::check(&request, &console.names, "--console-hosts") {
        return refusal.into_response();
    }
    let (head, body) = request.into_parts();
    let head = axum::http::Request::from_parts(head, ());
    let (others, client) = (console.others(), ConsoleClient::admit(&console, &peer, &head).await);
    let mut response = match client {
        Ok(client) => {
            let mut request = head.map(|()| body);
            request.extensions_mut().insert(client.clone());
            let mut response = next.run(request).await;
            match response.extensions_mut().remove::<Page>() {
                Some(page) => page.render(&client, &others),
                None => response,
            }
        }
        Err(refusal) => refusal,
    };
    guard::protect(&mut response, &others);
    response
}
