//! The changes of a key, each with its differences to the one before.

use axum::Extension;
use maud::{Markup, html};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::history::HistoryRequest;
use quorumkv_protocol::watch::{Event, EventKind};
use quorumkv_protocol::{Rejection, Request, Response, Version};
use quorumkv_web::format::{grouped, size};
use quorumkv_web::frame::Live;
use quorumkv_web::widgets::pager;

use super::{difference, key_link, key_page, value};
use crate::console::client::{ConsoleClient, unexpected};
use crate::console::page::Outcome;

const PAGE_CHANGES: u32 = 10;

/// At most this much is shown of a value that has no predecessor.
const MAX_SHOWN_BYTES: usize = 16 << 10;

pub(in crate::console) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let (key, before) = (client.parameter("key"), client.query.number("before").map(Version::new));
    let request = HistoryRequest { key: key.clone(), before, limit: PAGE_CHANGES + 1 };
    let page = |content: &Markup| key_page("/history", &key, &html! {}, content).live(Live::Poll(3_000));
    let history = match client.call(Request::History(request)).await? {
        Response::History(history) => history,
        Response::Rejected { reason: Rejection::HistoryOff, .. } => {
            let advice = html! { p.empty { "History is off. " code { "kvctl history on" } " keeps changes from then on." } };
            return Ok(page(&advice));
        }
        Response::Rejected { reason, .. } => return Err(reason.into()),
        _ => return Err(unexpected()),
    };
    let events = &history.events;
    // The last event is only what the one before is compared with, and begins the next page.
    let shown = &events[..events.len() - usize::from(history.more && events.len() > 1)];
    let newest = key_link("/history", &key);
    let last = shown.last().filter(|_| history.more);
    let older = last.map(|last| newest.clone().with("before", last.item.version.to_string()));
    let is_older_listed = shown.last().is_some_and(|event| event.item.version < history.compacted);
    let remark = if is_older_listed { ", with the value that the key had then" } else { "" };
    let summary =
        format!("The history begins at version {}{remark}.", grouped(history.compacted.max(Version::new(1))));
    let (count, events) = (shown.len(), history.events);
    let times = client.times(events.iter().map(|event| event.item.version).collect()).await?;
    let may_write = client.may(Requirement::Key(Right::Write, &key));
    let changes = client.render(move || {
        html! {
            @for (at, event) in events[..count].iter().enumerate() {
                @let is_past_value = event.kind == EventKind::Put && (at > 0 || before.is_some());
                @let actions = html! { @if is_past_value { (actions(event, may_write)) } };
                (change(event, events.get(at + 1), &times[at], &actions))
            }
        }
    });
    let changes = changes.await?;
    Ok(page(&html! {
        @if count == 0 { p.empty { "The history has no change of this key." } }
        ol.records { (changes) }
        (pager(&summary, &[("Newest", before.map(|_| newest)), ("Older", older)]))
    }))
}

fn actions(event: &Event, may_write: bool) -> Markup {
    let link = |page, name| key_link(page, &event.item.key).with(name, event.item.version.to_string());
    html! {
        a.button href=(link("/compare", "from")) { "Compare" }
        @if may_write { a.button href=(link("/revert", "to")) { "Put back" } }
    }
}

fn change(event: &Event, previous: Option<&Event>, time: &str, actions: &Markup) -> Markup {
    let value = &event.item.value;
    let previous = previous.filter(|previous| previous.kind == EventKind::Put);
    html! {
        li id={ "version-" (event.item.version) } {
            div.bar {
                div.row {
                    h2 { "Version " (grouped(event.item.version)) }
                    @match event.kind {
                        EventKind::Delete => span.badge.bad { "deleted" },
                        EventKind::Put if previous.is_some() => span.badge.accent { "changed" },
                        EventKind::Put => span.badge.good { "put" },
                    }
                    span.quiet.time { (time) }
                }
                @if event.kind == EventKind::Put { span.quiet { (size(value.len() as u64)) } }
                (actions)
            }
            @if event.kind == EventKind::Put { @match previous {
                Some(previous) => (difference::draw(&previous.item.value, value)),
                None => (value::draw(value, MAX_SHOWN_BYTES, None)),
            } }
        }
    }
}
