//! The records of a topic: the form that selects them, and one page of them.

use std::time::{Duration, UNIX_EPOCH};

use axum::http::StatusCode;
use maud::{Markup, html};
use quorumkv_web::format::{counted, grouped, moment};
use quorumkv_web::frame::Live;
use quorumkv_web::query::Link;
use quorumkv_web::{value, widgets};

use super::topic::Tab;
use super::{LIVE, Rendered, Visit, record};
use crate::console::scan::{Budget, Cursor, Order, Origin, Page, Scan};
use crate::console::view::Topic;
use crate::storage::records::{Excerpt, Preview};

/// The work of one request that reads records.
pub(super) const BUDGET: Budget = Budget { bytes: 32 << 20, time: Duration::from_secs(2) };

/// Maximum number of records on a page.
const PAGE_RECORDS: usize = 50;

/// Maximum bytes shown of a key or a value in the list.
pub(super) const LISTED_BYTES: usize = 4 << 10;

/// Maximum number of characters in a collapsed row's key or value, and in a search.
const LINE_CHARS: usize = 160;
const MAX_SEARCH_CHARS: usize = 256;

/// The parameters that select the records, which all pages of a list have in common.
const SELECTION: [&str; 4] = ["q", "partition", "order", "from"];

pub(in crate::console) fn list(visit: &Visit) -> Rendered {
    let topic = visit.topic()?;
    if !visit.visitor.may_read(&topic.name) {
        return Err(Tab::Records.forbidden(visit, topic, "Read"));
    }
    let scan = requested(visit, topic).map_err(|problem| {
        let content = html! { (form(visit, topic)) p.notice.bad role="alert" { (problem) } };
        (StatusCode::BAD_REQUEST, Tab::Records.frame(visit, topic, Live::Probe, &content))
    })?;
    let page = scan.run(&visit.store);
    let first =
        SELECTION.iter().fold(Tab::Records.link(topic), |link, name| link.with(name, visit.text(name)));
    // Repeating a search at every change would be expensive, and the other pages do not gain records.
    let is_tail = scan.search.is_empty()
        && scan.order == Order::NewestFirst
        && scan.origin.is_none()
        && scan.cursor.is_none();
    let is_live = is_tail && visit.text("live") != "off";
    let content = html! {
        (form(visit, topic))
        section #records {
            @if is_live {
                div.bar {
                    span.quiet { "New records appear as they arrive." }
                    a.button href=(first.clone().with("live", "off")) { "Pause" }
                }
            } @else if is_tail {
                div.bar { span.quiet { "Paused." } a.button href=(first) { "Resume" } }
            }
            (problems(&page))
            @if !scan.search.is_empty() { (search_progress(&scan, &page, &first)) }
            (rows(topic, &scan, &page))
            @if !page.records.is_empty() || scan.search.is_empty() { (pager(&scan, &page, &first)) }
        }
    };
    Ok(Tab::Records.frame(visit, topic, if is_live { LIVE } else { Live::Probe }, &content))
}

/// The scan that the query asks for, or what is wrong with the query.
fn requested(visit: &Visit, topic: &Topic) -> Result<Scan, String> {
    let optional = |name: &str| Some(visit.text(name)).filter(|text| !text.is_empty());
    let partitions = match optional("partition") {
        None => topic.partitions.clone(),
        Some(index) => {
            let found = index.parse().ok().and_then(|index: usize| topic.partitions.get(index));
            vec![*found.ok_or("This topic has no such partition. Choose one from the list.")?]
        }
    };
    let invalid_origin = "“From” takes an offset such as 1500, or a UTC time such as 2026-05-01 12:00.";
    let search = visit.text("q").to_owned();
    if search.chars().count() > MAX_SEARCH_CHARS {
        return Err(format!("A search has at most {MAX_SEARCH_CHARS} characters. Shorten it."));
    }
    Ok(Scan {
        partitions,
        order: if visit.text("order") == "oldest" { Order::OldestFirst } else { Order::NewestFirst },
        origin: optional("from").map(|text| origin(text).ok_or(invalid_origin)).transpose()?,
        cursor: optional("cursor").map(str::parse::<Cursor>).transpose().map_err(|it| it.to_string())?,
        search,
        limit: PAGE_RECORDS,
        field_bytes: LISTED_BYTES,
        budget: BUDGET,
    })
}

/// Parses an offset, as the pages show it or plain, or a day with an optional time.
fn origin(text: &str) -> Option<Origin> {
    if let Ok(offset @ 0..) = text.replace(',', "").parse::<i64>() {
        return Some(Origin::Offset(offset));
    }
    let completed = ["", ":00", " 00:00:00"].map(|end| format!("{text}{end}"));
    let time = completed.iter().find_map(|text| humantime::parse_rfc3339_weak(text).ok())?;
    Some(Origin::Time(time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()?))
}

fn form(visit: &Visit, topic: &Topic) -> Markup {
    let chosen: Option<i32> = visit.query.number("partition");
    html! {
        form #selection .selection role="search" action=(Tab::Records.link(topic)) {
            label.text {
                "Search"
                input type="search" name="q" value=(visit.text("q")) maxlength=(MAX_SEARCH_CHARS)
                    placeholder="Text in a key, value or header" autocomplete="off" spellcheck="false";
            }
            label {
                "Partition"
                select name="partition" {
                    option value="" { "All" }
                    @for (id, ..) in &topic.partitions {
                        option selected[chosen == Some(id.index)] { (id.index) }
                    }
                }
            }
            label {
                "Order"
                select name="order" {
                    option value="newest" { "Newest first" }
                    option value="oldest" selected[visit.text("order") == "oldest"] { "Oldest first" }
                }
            }
            label {
                "From"
                input name="from" value=(visit.text("from")) placeholder="Offset or UTC time"
                    autocomplete="off" title="An offset, or a time such as 2026-05-01 12:00";
            }
            button.primary { "Show" }
        }
    }
}

/// What a scan could not read.
pub(super) fn problems(page: &Page) -> Markup {
    let indexes: Vec<String> = page.unreadable.iter().map(i32::to_string).collect();
    html! {
        @if !indexes.is_empty() {
            p #unreadable .notice.bad {
                "Records are missing here, because this broker cannot read partition " (indexes.join(", "))
                ". In a cluster it repairs the file from another broker: begin again later."
            }
        }
        @if page.undecodable > 0 {
            p #undecodable .notice.warn {
                "Records are missing here. Batches that cannot be decoded: " (grouped(page.undecodable)) "."
            }
        }
    }
}

fn next_link(page: &Page, first: &Link) -> Option<Link> {
    page.next.as_ref().map(|cursor| first.clone().with("cursor", cursor.to_string()))
}

/// How far a search has come.
fn search_progress(scan: &Scan, page: &Page, first: &Link) -> Markup {
    let total: i64 = scan.partitions.iter().map(|(_, start, end)| end - start).sum();
    html! {
        div #progress .card.progress role="status" {
            p {
                "Searched " strong { (counted(page.covered, "record")) } @if scan.cursor.is_some() { " more" }
                " and found " strong { (page.records.len()) } ". "
                span.quiet {
                    @if page.next.is_some() { (counted(page.left, "record")) " left." }
                    @else if page.unreadable.is_empty() { "The search is complete." }
                    @else { "The search has ended without the unreadable records." }
                }
            }
            @if let Some(next) = next_link(page, first) {
                meter aria-label="Progress of the search" value=(total - page.left) max=(total) {}
                a.button.primary href=(next) { "Continue" }
            }
        }
    }
}

fn pager(scan: &Scan, page: &Page, first: &Link) -> Markup {
    let onward = if scan.order == Order::NewestFirst { "Older" } else { "Newer" };
    let links =
        [("First page", scan.cursor.as_ref().map(|_| first.clone())), (onward, next_link(page, first))];
    let mut summary = counted(page.records.len(), "record");
    if page.next.is_some() && scan.search.is_empty() {
        summary += &format!(", and {} more", grouped(page.left));
    }
    widgets::pager(&summary, &links)
}

fn rows(topic: &Topic, scan: &Scan, page: &Page) -> Markup {
    html! {
        @if page.records.is_empty() {
            p.empty {
                @if topic.records() == 0 { "This topic has no records." }
                @else if page.next.is_some() { "No match so far." }
                @else { "No record matches." }
            }
        } @else {
            div #rows .scroll.rows {
                div.line aria-hidden="true" {
                    span {} span.offset { "Offset" } span.partition { "Partition" } span.time { "Timestamp" }
                    span.key { "Key" } span.content { "Value" }
                }
                ol { @for (index, record) in &page.records { (row(topic, *index, record, &scan.search)) } }
            }
        }
    }
}

fn row(topic: &Topic, index: i32, record: &Preview, search: &str) -> Markup {
    html! {
        li id={ "record-" (index) "-" (record.offset) } { details {
            summary.line {
                span.offset { span.label { "offset " } (grouped(record.offset)) }
                span.partition { span.label { "partition " } (index) }
                time.time { (moment(record.time_ms)) }
                span.key { (line(record.key.as_ref(), search, "no key")) }
                span.content { (line(record.value.as_ref(), search, "tombstone")) }
            }
            div.stack.fields {
                (record::fields(record, None))
                p { a href=(record::link(topic, index, record.offset)) { "Open this record" } }
            }
        } }
    }
}

/// A field on one line, which begins shortly before the text of a search, and marks it.
fn line(field: Option<&Excerpt>, search: &str, absent: &str) -> Markup {
    /// The number of characters that stay before a match.
    const LEAD_CHARS: usize = 24;
    let Some(field) = field else { return html! { span.none { (absent) } } };
    let is_it = |window: &[u8]| window.eq_ignore_ascii_case(search.as_bytes());
    let found = (!search.is_empty()).then(|| field.start.windows(search.len()).position(is_it)).flatten();
    let Some(at) = found else { return html! { (value::line(&field.start, LINE_CHARS)) } };
    let (before, rest) = field.start.split_at(at);
    let (found, after) = rest.split_at(search.len());
    let before = value::line(before, usize::MAX);
    let cut = before.char_indices().nth_back(LEAD_CHARS).map_or(0, |(at, _)| at);
    html! {
        @if cut > 0 { "…" }
        (&before[cut..]) mark { (value::line(found, usize::MAX)) } (value::line(after, LINE_CHARS))
    }
}
