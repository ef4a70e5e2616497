//! One record: its key, value and headers.

use maud::{Markup, html};
use quorumkv_web::format::{counted, grouped, moment, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::Link;
use quorumkv_web::value::{self, Format};

use super::records::{BUDGET, problems};
use super::topic::Tab;
use super::{Rendered, Visit};
use crate::console::scan::{Order, Scan};
use crate::console::view::Topic;
use crate::storage::records::{Excerpt, Preview};

/// Maximum bytes shown of a key or a value. Formatted JSON takes up to 70 times as much.
const WHOLE_BYTES: usize = 256 << 10;

pub(in crate::console) fn whole(visit: &Visit) -> Rendered {
    let topic = visit.topic()?;
    if !visit.visitor.may_read(&topic.name) {
        return Err(Tab::Records.forbidden(visit, topic, "Read"));
    }
    let missing = || visit.missing("There is no such record. Retention or compaction may have removed it.");
    let partition =
        visit.path.get("partition").and_then(|index| topic.partitions.get(index.parse::<usize>().ok()?));
    let &(id, start, end) = partition.ok_or_else(missing)?;
    let offset = visit.path.get("offset").and_then(|offset| offset.parse::<i64>().ok());
    let offset = offset.filter(|offset| (start..end).contains(offset)).ok_or_else(missing)?;
    let scan = Scan {
        partitions: vec![(id, offset, offset + 1)],
        order: Order::OldestFirst,
        origin: None,
        cursor: None,
        search: String::new(),
        limit: 1,
        field_bytes: WHOLE_BYTES,
        budget: BUDGET,
    };
    let page = scan.run(&visit.store);
    if page.records.is_empty() && page.unreadable.is_empty() && page.undecodable == 0 {
        return Err(missing());
    }
    let title = format!("Partition {}, offset {}", id.index, grouped(offset));
    let around =
        Tab::Records.link(topic).with("partition", id.index.to_string()).with("from", offset.to_string());
    let content = html! {
        header.title {
            nav.crumbs aria-label="Breadcrumbs" {
                a href="/topics" { "Topics" } span { "/" }
                a href=(Tab::Records.link(topic)) { (topic.name) } span { "/" }
            }
            div.bar {
                h1 { (title) }
                a.button href=(around) { "Older records" }
                a.button href=(around.with("order", "oldest")) { "Newer records" }
            }
        }
        @if let Some((_, record)) = page.records.first() {
            @let whole = record.value.as_ref().filter(|value| value.start.len() == value.length);
            @let detected = whole.map(|value| Format::detect(&value.start));
            @let format = Format::requested(&visit.query);
            div.card.stack {
                div.bar {
                    time.quiet { (moment(record.time_ms)) }
                    (Format::tabs(format.or(detected), &link(topic, id.index, offset)))
                }
                (fields(record, format))
            }
        } @else {
            (problems(&page))
        }
    };
    Ok(visit.frame(&format!("{title} · {}", topic.name), "/topics", Live::Probe, &content))
}

pub(super) fn link(topic: &Topic, index: i32, offset: i64) -> Link {
    Link::to(format!("/topics/{}/records/{index}/{offset}", topic.name))
}

/// The key, the value in `format` or else in the best one, and the headers.
pub(super) fn fields(record: &Preview, format: Option<Format>) -> Markup {
    let field = |title: &str, field: &Excerpt, format: Option<Format>| {
        html! {
            section {
                h2 { (title) " " small { (size(field.length as u64)) } }
                (value::block(&field.start, field.length, format))
            }
        }
    };
    html! {
        @if let Some(key) = &record.key { (field("Key", key, None)) }
        @match &record.value {
            Some(value) => (field("Value", value, format)),
            None => section { h2 { "Value" } p.value.none { "None: this record is a tombstone." } },
        }
        @if !record.headers.is_empty() {
            section {
                h2 { "Headers" }
                dl.facts.headers.mono { @for (name, value) in &record.headers {
                    dt { (header_text(name)) }
                    dd { @if let Some(value) = value { (header_text(value)) } @else { span.none { "null" } } }
                } }
                @if record.more_headers > 0 {
                    p.quiet { "And " (counted(record.more_headers, "more header")) "." }
                }
            }
        }
    }
}

fn header_text(field: &Excerpt) -> String {
    value::line(&field.start, usize::MAX) + if field.start.len() < field.length { "…" } else { "" }
}
