//! The list of topics.

use maud::{Markup, html};
use quorumkv_web::format::{grouped, size};
use quorumkv_web::query::Link;
use quorumkv_web::widgets;

use super::paging::{Paged, matching};
use super::{LIVE, Rendered, Visit};
use crate::console::view::Topic;

pub(in crate::console) fn list(visit: &Visit) -> Rendered {
    let search = visit.text("q");
    let found = matching(&visit.view.topics, search, |topic| &topic.name);
    let page = Paged::of(&found, &visit.query, "page");
    let content = html! {
        div.bar { h1 { "Topics" } (widgets::search("/topics", "Part of a topic's name", search, &[])) }
        (table(visit, page.rows))
        (page.pager(&Link::to("/topics").with("q", search)))
    };
    Ok(visit.frame("Topics", "/topics", LIVE, &content))
}

pub(super) fn table(visit: &Visit, topics: &[&Topic]) -> Markup {
    let has_sizes = visit.visitor.may_see_sizes();
    let sizes: Vec<u64> = topics.iter().map(|topic| visit.topic_bytes(topic)).collect();
    let largest = sizes.iter().copied().max().unwrap_or(0);
    html! {
        @if visit.view.topics.is_empty() {
            p.empty {
                "No topics yet. "
                code { "echo hello | kcat -b " (visit.broker_address()) " -P -t greetings" } " creates one."
            }
        } @else if topics.is_empty() {
            p.empty { "No topic has this text in its name." }
        } @else {
            div.scroll { table {
                thead { tr {
                    th scope="col" { "Topic" }
                    th.number.wide-only scope="col" { "Partitions" }
                    th.number scope="col" { "Records" }
                    @if has_sizes { (size_heading()) }
                } }
                tbody { @for (topic, bytes) in topics.iter().zip(sizes) { tr {
                    th scope="row" { a href=(visit.topic_address(&topic.name)) { (topic.name) } }
                    td.number.wide-only { (grouped(topic.partitions.len())) }
                    td.number { (grouped(topic.records())) }
                    @if has_sizes { (size_cells(bytes, largest)) }
                } } }
            } }
        }
    }
}

pub(super) fn size_heading() -> Markup {
    html! {
        th.number scope="col" { "Size" }
        th.share.wide-only scope="col" { span.unseen { "Relative size" } }
    }
}

/// A size, and a bar that compares it with the largest in its table.
pub(super) fn size_cells(bytes: u64, largest: u64) -> Markup {
    html! {
        td.number { (size(bytes)) }
        td.share.wide-only { meter aria-label="Relative size" value=(bytes) max=(largest.max(1)) {} }
    }
}
