//! The value of a key.

use axum::Extension;
use axum::http::StatusCode;
use bytes::Bytes;
use maud::{Markup, html};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_values::kubernetes::{self, Object};
use quorumkv_web::format::{grouped, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::Link;
use quorumkv_web::value::{Format, block};
use quorumkv_web::widgets::stat;

use super::{bulk, key_link, key_page};
use crate::console::client::ConsoleClient;
use crate::console::page::Outcome;

/// At most this much of a value is shown or edited.
pub(super) const MAX_SHOWN_BYTES: usize = 256 << 10;

/// The page of a larger value is not fetched again every second.
const MAX_LIVE_BYTES: usize = 64 << 10;

pub(in crate::console) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let key = client.parameter("key");
    let item = client.get(&key).await?;
    let may_write = client.may(Requirement::Key(Right::Write, &key));
    let Some(item) = item else {
        let create = html! { @if may_write { a.button.primary href=(key_link("/edit", &key)) { "Create" } } };
        let page = key_page("/key", &key, &create, &html! { p.empty { "This key does not exist." } });
        return Ok(page.status(StatusCode::NOT_FOUND));
    };
    let format = Format::requested(&client.query);
    let actions = html! {
        (bulk::buttons(&client, &key, false))
        @if may_write {
            a.button.bad href=(key_link("/delete", &key)) { "Delete" }
            a.button.primary href=(key_link("/edit", &key)) { "Edit" }
        }
    };
    let is_plain = item.value.len() <= MAX_SHOWN_BYTES && !item.value.starts_with(b"k8s\0");
    let current = format.or_else(|| is_plain.then(|| Format::detect(&item.value)));
    let shown = excerpt(&client, item.value.clone(), format).await?;
    let written = client.times(vec![item.version]).await?.concat();
    let content = html! {
        dl.stats {
            (stat("Version", &grouped(item.version)))
            div.written { dt { "Written" } dd { (written) } }
            (stat("Size", &size(item.value.len() as u64)))
            div { dt { "Lease" } dd { @match item.lease {
                Some(lease) => a.mono href=(Link::to("/leases").with("from", lease.to_string())) { (lease) },
                None => "none",
            } } }
        }
        section.card #value {
            div.bar { h2 { "Value" } (Format::tabs(current, &key_link("/key", &key))) }
            (shown)
        }
    };
    let page = key_page("/key", &key, &actions, &content);
    Ok(if item.value.len() > MAX_LIVE_BYTES { page.live(Live::Probe) } else { page })
}

/// Renders the part of a value that fits on a page.
pub(super) async fn excerpt(client: &ConsoleClient, value: Bytes, format: Option<Format>) -> Outcome<Markup> {
    client.render(move || draw(&value, MAX_SHOWN_BYTES, format)).await
}

/// Up to `limit` bytes of a value. Unless a format is chosen, an object of Kubernetes is shown by its metadata.
pub(super) fn draw(value: &[u8], limit: usize, format: Option<Format>) -> Markup {
    let summary = format.is_none().then(|| kubernetes::summary(value)).flatten();
    html! {
        @if let Some(object) = Object::decode(value).filter(|_| format.is_none()) {
            dl.facts.object { @for (caption, fact) in object.facts() { dt { (caption) } dd.mono { (fact) } } }
            @if value.len() <= limit {
                details { summary { "All fields, by their numbers in protobuf" } pre.value { (object.outline()) } }
            }
        } @else {
            @if let Some(summary) = &summary { p.mono { (summary) } }
            @if summary.is_none() || value.starts_with(b"{") {
                (block(&value[..value.len().min(limit)], value.len(), format))
            }
        }
    }
}
