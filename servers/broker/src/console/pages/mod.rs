//! The pages, and what they share. All data from clients is escaped.

pub(super) mod cluster;
pub(super) mod goals;
pub(super) mod group;
pub(super) mod groups;
mod paging;
pub(super) mod record;
pub(super) mod records;
pub(super) mod settings;
pub(super) mod topic;
pub(super) mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use maud::{Markup, html};
use quorumkv_web::frame::{Frame, Live};
use quorumkv_web::query::Query;
use quorumkv_web::value;

use super::access::ConsoleClient;
use super::inspector::Inspector;
use super::view::{Topic, View};
use crate::core::log::PartitionId;
use crate::storage::Store;

const LINKS: &[(&str, &str)] =
    &[("/", "Cluster"), ("/topics", "Topics"), ("/groups", "Groups"), ("/goals", "Goals")];

/// For a page that follows the changes of the broker.
const LIVE: Live = Live::Events("/events");

/// Maximum number of characters shown of a name that a client has chosen.
const MAX_NAME_CHARS: usize = 200;

/// A page that reports an error.
pub(super) type ErrorPage = (StatusCode, Markup);

pub(super) type Rendered = Result<Markup, ErrorPage>;

/// One request for a page, with its sources of data.
pub(super) struct Visit {
    /// Only the topics and groups that the visitor may describe.
    pub(super) view: Arc<View>,
    pub(super) store: Arc<Store>,
    pub(super) inspector: Inspector,
    pub(super) visitor: ConsoleClient,
    /// The parameters in the path.
    pub(super) path: BTreeMap<String, String>,
    pub(super) query: Query,
}

impl Visit {
    /// The 404 page.
    pub(super) fn missing(&self, message: &str) -> ErrorPage {
        self.error(StatusCode::NOT_FOUND, "Not found", message)
    }

    /// The page for a question that the owner has not answered.
    fn stopping(&self) -> ErrorPage {
        self.error(StatusCode::SERVICE_UNAVAILABLE, "Unavailable", "This broker is stopping.")
    }

    fn error(&self, status: StatusCode, title: &str, message: &str) -> ErrorPage {
        let content = html! { h1 { (title) } p.empty { (message) " " a href="/" { "To the cluster" } } };
        (status, self.frame(title, "", LIVE, &content))
    }

    fn frame(&self, title: &str, here: &str, live: Live, content: &Markup) -> Markup {
        let frame = Frame {
            program: "brokerd",
            title,
            links: LINKS,
            here,
            server: &format!("broker {}", self.view.me),
            visitor: self.visitor.name(),
            others: &self.view.other_pages,
            cluster: &self.view.cluster,
            style: Some("/broker.css"),
            live,
        };
        frame.render(content)
    }

    /// The topic that the path names.
    fn topic(&self) -> Result<&Topic, ErrorPage> {
        let topic = self.path.get("topic").and_then(|name| self.view.topic(name));
        topic.ok_or_else(|| self.missing("There is no such topic."))
    }

    /// The first page of a topic that the visitor may open.
    fn topic_address(&self, name: &str) -> String {
        format!("/topics/{name}{}", if self.visitor.may_read(name) { "" } else { "/partitions" })
    }

    /// A parameter of the query, or an empty text.
    fn text(&self, name: &str) -> &str {
        self.query.text(name).unwrap_or_default().trim()
    }

    fn partition_bytes(&self, id: PartitionId) -> u64 {
        self.store.partition(id).map_or(0, |partition| partition.bytes())
    }

    fn topic_bytes(&self, topic: &Topic) -> u64 {
        topic.partitions.iter().map(|(id, ..)| self.partition_bytes(*id)).sum()
    }

    /// The address at which clients reach this broker.
    fn broker_address(&self) -> String {
        let me = self.view.brokers.iter().map(|(broker, _)| broker).find(|broker| broker.id == self.view.me);
        me.map_or_else(|| "localhost:9092".to_owned(), |me| crate::wire::address(&me.host, me.port))
    }
}

/// A name that a client has chosen, on one line.
fn name(text: &str) -> String {
    if text.is_empty() { "\"\"".to_owned() } else { value::line(text.as_bytes(), MAX_NAME_CHARS) }
}
