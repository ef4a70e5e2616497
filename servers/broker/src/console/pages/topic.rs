//! The heading and the tabs around the pages of one topic, and its partitions.

use axum::http::StatusCode;
use maud::{Markup, html};
use quorumkv_web::format::{grouped, moment, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::Link;
use quorumkv_web::widgets::{stat, tabs};

use super::paging::Paged;
use super::topics::{size_cells, size_heading};
use super::{ErrorPage, LIVE, Rendered, Visit};
use crate::console::view::Topic;

/// A page of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Records,
    Partitions,
    Groups,
    Settings,
}

impl Tab {
    const ALL: [Self; 4] = [Self::Records, Self::Partitions, Self::Groups, Self::Settings];

    /// Its label, and the end of its path.
    const fn parts(self) -> (&'static str, &'static str) {
        match self {
            Self::Records => ("Records", ""),
            Self::Partitions => ("Partitions", "/partitions"),
            Self::Groups => ("Groups", "/groups"),
            Self::Settings => ("Settings", "/settings"),
        }
    }

    /// A topic's name has no character that a path must encode.
    pub(super) fn link(self, topic: &Topic) -> Link {
        Link::to(format!("/topics/{}{}", topic.name, self.parts().1))
    }

    /// The whole page around the content of this tab.
    pub(super) fn frame(self, visit: &Visit, topic: &Topic, live: Live, content: &Markup) -> Markup {
        let consumers = visit.view.groups.iter().filter(|group| group.lag_in(&topic.name).is_some());
        let content = html! {
            header.title {
                nav.crumbs aria-label="Breadcrumbs" { a href="/topics" { "Topics" } span { "/" } }
                h1 { (topic.name) }
            }
            dl.stats {
                (stat("Records", &grouped(topic.records())))
                (stat("Partitions", &grouped(topic.partitions.len())))
                @if visit.visitor.may_see_sizes() {
                    (stat("Size on this broker", &size(visit.topic_bytes(topic))))
                }
                (stat("Groups", &grouped(consumers.count())))
            }
            div { (tabs("Topic", Self::ALL.map(|tab| (tab.parts().0, tab.link(topic), tab == self)))) }
            (content)
        };
        visit.frame(&topic.name, "/topics", live, &content)
    }

    /// The page for a visitor who lacks an operation of Kafka's ACLs.
    pub(super) fn forbidden(self, visit: &Visit, topic: &Topic, operation: &str) -> ErrorPage {
        let content = html! {
            p.empty { "You lack " (operation) " on this topic: an administrator can allow it with an ACL." }
        };
        (StatusCode::FORBIDDEN, self.frame(visit, topic, LIVE, &content))
    }
}

pub(in crate::console) fn partitions(visit: &Visit) -> Rendered {
    let topic = visit.topic()?;
    let page = Paged::of(&topic.partitions, &visit.query, "page");
    let (may_read, has_sizes) = (visit.visitor.may_read(&topic.name), visit.visitor.may_see_sizes());
    let largest = topic.partitions.iter().map(|(id, ..)| visit.partition_bytes(*id)).max().unwrap_or(0);
    let content = html! {
        div.scroll { table {
            thead { tr {
                th scope="col" { "Partition" }
                th.wide-only scope="col" { "Newest timestamp" }
                th.number.wide-only scope="col" { "Start offset" }
                th.number scope="col" { "End offset" }
                th.number scope="col" { "Records" }
                @if has_sizes { (size_heading()) }
            } }
            tbody { @for &(id, start, end) in page.rows { tr {
                th scope="row" {
                    @if may_read {
                        @let records = Tab::Records.link(topic).with("partition", id.index.to_string());
                        a href=(records) { (id.index) }
                    } @else { (id.index) }
                }
                td.quiet.wide-only {
                    @let newest_ms = visit.store.partition(id).and_then(|partition| partition.newest_ms());
                    (newest_ms.filter(|_| start < end).map_or_else(|| "–".to_owned(), moment))
                }
                td.number.wide-only { (grouped(start)) }
                td.number { (grouped(end)) }
                td.number { (grouped(end - start)) }
                @if has_sizes { (size_cells(visit.partition_bytes(id), largest)) }
            } } }
        } }
        (page.pager(&Tab::Partitions.link(topic)))
    };
    Ok(Tab::Partitions.frame(visit, topic, LIVE, &content))
}
