//! The section "Changes": the newest events that this node has in memory for watches. It needs no history.

use axum::Extension;
use maud::html;
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::EventKind;
use quorumkv_web::format::grouped;

use super::client::ConsoleClient;
use super::keys::{fits_field, key_link, name, prefix_link, preview, with_grants};
use super::page::{Outcome, Page};

/// The number of the newest events that are examined, and the number of matches that are shown.
const MAX_EXAMINED: usize = 10_000;
const MAX_SHOWN: usize = 50;

pub(super) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let prefix = client.parameter("prefix");
    client.open_prefix(&prefix).await.map_err(|problem| with_grants(problem, &client, "/changes"))?;
    let excerpt = client.console.hub.newest(MAX_EXAMINED);
    // A revocation is known before any later event can be read.
    client.session().check("watch", &Requirement::Prefix(Right::Read, &prefix))?;
    let changes = excerpt.newest(&Span::prefix(prefix.clone()), MAX_SHOWN);
    let content = html! {
        div.bar {
            h1 { "Changes" }
            a.button href=(prefix_link("/busiest", &prefix)) { "Most changed" }
            @if !fits_field(&prefix) { code { (name(&prefix)) } }
            form.search role="search" action="/changes" hidden[!fits_field(&prefix)] {
                input type="search" name="prefix" value=(String::from_utf8_lossy(&prefix)) spellcheck="false"
                    placeholder="Only keys with this prefix" aria-label="Only keys with this prefix";
                button { "Watch" }
            }
        }
        @if changes.is_empty() {
            p.empty { "No recent changes. New ones appear here as they happen." }
        } @else {
            div.scroll #changes { table.keys {
                thead { tr {
                    th scope="col" { "Key" } th.wide-only scope="col" { "Value" }
                    th scope="col" { "Change" } th.number scope="col" { "Version" }
                } }
                tbody { @for change in &changes {
                    tr.fresh id={ "change-" (change.version) "-" (xxhash_rust::xxh3::xxh3_64(&change.key)) } {
                        th scope="row" { a.mono href=(key_link("/key", &change.key)) { (name(&change.key)) } }
                        td.preview.wide-only { @match &change.value {
                            Some(value) => (preview(value)),
                            None => span.none { "a large value" },
                        } }
                        td { @match change.kind {
                            EventKind::Put => span.badge.good { "put" },
                            EventKind::Delete => span.badge.bad { "delete" },
                        } }
                        td.number.quiet { (grouped(change.version)) }
                    }
                } }
            } }
        }
        p.quiet {
            "Up to " (MAX_SHOWN) " of the last " (grouped(MAX_EXAMINED)) " changes that this node has in memory. "
            code { "kvctl watch" } " misses none. "
            a href=(prefix_link("/keys", &prefix)) { "Browse these keys" }
        }
    };
    Ok(Page::new("/changes", "Changes", content))
}
