//! A page before it has its frame, or the problem that is shown in its place.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::{ErrorCode, Rejection};
use quorumkv_secure::Mode;
use quorumkv_web::frame::{Frame, Live};
use quorumkv_web::query::Link;

use super::client::ConsoleClient;

/// How a page that is cheap to make stays current.
const LIVE: Live = Live::Poll(1_000);

const SECTIONS: [(&str, &str); 4] =
    [("/", "Cluster"), ("/keys", "Keys"), ("/changes", "Changes"), ("/leases", "Leases")];

/// A page, or one that explains why there is none.
pub(super) type Outcome<T = Page> = Result<T, Page>;

/// The result of a handler. It travels in the response's extensions to the layer that knows the client.
#[derive(Clone, Debug)]
pub(super) struct Page {
    section: &'static str,
    title: String,
    content: Markup,
    live: Live,
    status: StatusCode,
}

impl Page {
    /// A page that is fetched again every second.
    pub(super) fn new(section: &'static str, title: impl Into<String>, content: Markup) -> Self {
        Self { section, title: title.into(), content, live: LIVE, status: StatusCode::OK }
    }

    pub(super) fn live(self, live: Live) -> Self {
        Self { live, ..self }
    }

    pub(super) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Explains a problem. If the problem may be transient, the page reloads.
    pub(super) fn problem(status: StatusCode, message: &str) -> Self {
        let title = match status {
            StatusCode::FORBIDDEN => "Not permitted",
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::SERVICE_UNAVAILABLE => "Not available now",
            _ => "Not possible",
        };
        let content = html! { h1 { (title) } p.notice.bad role="alert" { (message) } };
        let live = if status == StatusCode::SERVICE_UNAVAILABLE { LIVE } else { Live::Probe };
        Self::new("", title, content).status(status).live(live)
    }

    pub(super) fn is_refusal(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }

    /// Another explanation of the same problem.
    pub(super) fn replace(self, title: &str, content: Markup) -> Self {
        Self { title: title.to_owned(), content, ..self }
    }

    /// Adds to its content.
    pub(super) fn and(self, more: &Markup) -> Self {
        Self { content: html! { (self.content) (more) }, ..self }
    }

    pub(super) fn render(self, client: &ConsoleClient, others: &[String]) -> Response {
        let node = client.node();
        let login = Link::to("/login").with("not", client.name().unwrap_or_default()).to_string();
        let label = if client.name().is_some() { "Switch user" } else { "Log in" };
        let may_log_in = node.users.login_mode() != Mode::Off;
        let links: Vec<_> =
            SECTIONS.into_iter().chain(may_log_in.then_some((login.as_str(), label))).collect();
        let frame = Frame {
            program: "kvd",
            title: &self.title,
            links: &links,
            here: self.section,
            server: &node.address,
            visitor: client.name().or(client.is_read_only().then_some("read-only")),
            others,
            cluster: &node.topology.cluster().map(|cluster| cluster.to_string()).unwrap_or_default(),
            style: Some("/kvd.css"),
            live: self.live,
        };
        (self.status, frame.render(&self.content)).into_response()
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        axum::Extension(self).into_response()
    }
}

impl From<Failure> for Page {
    fn from(failure: Failure) -> Self {
        let status = match failure.code {
            ErrorCode::NotPermitted => StatusCode::FORBIDDEN,
            ErrorCode::Malformed | ErrorCode::TooLarge => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::problem(status, &sentence(&failure.message))
    }
}

impl From<Rejection> for Page {
    fn from(reason: Rejection) -> Self {
        Self::problem(StatusCode::BAD_REQUEST, &sentence(&reason.to_string()))
    }
}

/// A message of the protocol as a sentence.
pub(super) fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    let first = characters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(characters).chain(['.']).collect()
}
