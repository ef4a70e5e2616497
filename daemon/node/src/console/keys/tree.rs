//! The keys as a tree by prefix, and the search in their names.

use axum::Extension;
use bytes::Bytes;
use maud::{Markup, html};
use percent_encoding::percent_decode;
use quorumkv_protocol::range::Span;
use quorumkv_web::format::{counted, grouped, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::encode;
use quorumkv_web::widgets::{pager, search};

use super::listing::{self, Listing, PAGE_ROWS, Row};
use super::{bulk, crumbs, key_link, name, prefix_link, preview, with_grants};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page};

/// The number of rows that a search shows of the names that begin with its text.
const COMPLETIONS: usize = 10;

pub(in crate::console) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    // A form's field holds only UTF-8, so the search form encodes the prefix once more.
    let prefix = match client.query.bytes("in") {
        Some(encoded) => percent_decode(encoded).collect(),
        None => client.parameter("prefix"),
    };
    let (from, text) = (client.parameter("from"), client.query.text("q").unwrap_or_default());
    Span::range(from.clone(), [&prefix, text.as_bytes()].concat()).validate()?;
    let found = if text.is_empty() {
        browse(&client, &prefix, &from).await
    } else {
        find(&client, &prefix, &from, text).await
    };
    let found = found.map_err(|problem| with_grants(problem, &client, "/keys"))?;
    let title = if prefix.is_empty() { "Keys".to_owned() } else { name(&prefix) };
    let content = html! {
        div.bar {
            div.heading { @if !prefix.is_empty() { (crumbs(&prefix)) } h1.mono[!prefix.is_empty()] { (title) } }
            @if !prefix.is_empty() && text.is_empty() {
                div.row { (bulk::buttons(&client, &prefix, true)) }
            }
        }
        div.bar {
            (search("/keys", "Search the names of keys", text, &[("in", &encode(&prefix))]))
            a.button href=(prefix_link("/largest", &prefix)) { "Usage" }
            a.button href=(prefix_link("/changes", &prefix)) { "Watch changes" }
            @if client.may_write_below(&prefix) {
                a.button href=(prefix_link("/import", &prefix)) { "Import" }
                a.button.primary href=(prefix_link("/edit", &prefix)) { "New key" }
            }
        }
        (found)
    };
    Ok(Page::new("/keys", title, content).live(if text.is_empty() { Live::Poll(2_000) } else { Live::Probe }))
}

async fn browse(client: &ConsoleClient, prefix: &Bytes, from: &Bytes) -> Outcome<Markup> {
    let bounds = (prefix.clone(), from.clone());
    let listing =
        client.scan(prefix, move |view| listing::children(view, &bounds.0, &bounds.1, PAGE_ROWS)).await?;
    let (mut keys, mut is_capped) = (0, false);
    for row in &listing.rows {
        match row {
            Row::Prefix { count, is_capped: capped, .. } => {
                (keys, is_capped) = (keys + count, is_capped | capped);
            }
            Row::Key { .. } => keys += 1,
        }
    }
    let place = if from.is_empty() && listing.next.is_none() { "" } else { " on this page" };
    let summary = if is_capped {
        format!(
            "More than {}{place}. Counts with a + are capped; kvctl count is exact.",
            counted(keys, "key")
        )
    } else {
        format!("{}{place}", counted(keys, "key"))
    };
    let first = prefix_link("/keys", prefix);
    let next = listing.next.as_ref().map(|next| first.clone().with("from", next));
    Ok(html! {
        @if listing.rows.is_empty() {
            p.empty { "No keys here. " code { "kvctl put " (name(prefix)) "greeting hello" } " creates one." }
        } @else {
            (table(&listing, parent_length(prefix)))
        }
        (pager(&summary, &[("First", (!from.is_empty()).then_some(first)), ("Next", next)]))
    })
}

/// A search shows the names that begin with its text too, since a seek finds those among any number of keys.
async fn find(client: &ConsoleClient, prefix: &Bytes, from: &Bytes, text: &str) -> Outcome<Markup> {
    let longer = Bytes::from([prefix, text.as_bytes()].concat());
    let owned = (prefix.clone(), from.clone(), text.to_owned(), longer.clone());
    let read = client.scan(prefix, move |view| {
        let (prefix, from, text, longer) = owned;
        let found = listing::search(view, &prefix, &from, &text)?;
        let is_needed = from.is_empty() && found.next.is_some();
        Ok((is_needed.then(|| listing::children(view, &longer, &from, COMPLETIONS)).transpose()?, found))
    });
    let (completions, found) = read.await?;
    let first = prefix_link("/keys", prefix).with("q", text);
    let next = found.next.as_ref().map(|next| first.clone().with("from", next));
    let end = if next.is_some() { "More keys follow." } else { "No keys follow." };
    let summary = format!("Found {} in {} examined. {end}", found.rows.len(), counted(found.examined, "key"));
    Ok(html! {
        @if let Some(completions) = completions.filter(|completions| !completions.rows.is_empty()) {
            section #completions {
                div.bar {
                    h2 { "Names that begin with “" (text) "”" }
                    @if completions.next.is_some() { a href=(prefix_link("/keys", &longer)) { "Show all" } }
                }
                (table(&completions, parent_length(prefix)))
            }
        }
        section #matches {
            h2 { "Names that contain “" (text) "”" }
            @if found.rows.is_empty() {
                p.empty { "None of the examined names does." }
            } @else {
                (table(&found, parent_length(prefix)))
            }
            (pager(&summary, &[("First", (!from.is_empty()).then_some(first)), ("Search further", next)]))
        }
    })
}

/// The length of a prefix up to its last slash. Rows leave that part out.
fn parent_length(prefix: &[u8]) -> usize {
    prefix.iter().rposition(|&byte| byte == b'/').map_or(0, |slash| slash + 1)
}

fn table(listing: &Listing, omitted: usize) -> Markup {
    let short = |key: &Bytes| name(if key.len() > omitted { &key[omitted..] } else { key });
    html! {
        div.scroll { table.keys {
            thead { tr {
                th scope="col" { "Name" } th.wide-only scope="col" { "Value" }
                th.number scope="col" { "Size" } th.number.wide-only scope="col" { "Version" }
            } }
            tbody { @for row in &listing.rows { tr { @match row {
                Row::Prefix { prefix, count, is_capped } => {
                    th scope="row" { a.folder.mono href=(prefix_link("/keys", prefix)) { (short(prefix)) } }
                    td.wide-only {}
                    td.number { @if *is_capped { (grouped(count)) "+ keys" } @else { (counted(count, "key")) } }
                    td.wide-only {}
                },
                Row::Key { key, version, has_lease, value } => {
                    th scope="row" {
                        a.leaf.mono href=(key_link("/key", key)) { (short(key)) }
                        @if *has_lease { " " span.badge { "lease" } }
                    }
                    td.preview.wide-only { @if let Some(value) = value { (preview(value)) } }
                    td.number.quiet { @if let Some(value) = value { (size(value.len() as u64)) } @else { "–" } }
                    td.number.quiet.wide-only { (grouped(version)) }
                },
            } } } }
        } }
    }
}
