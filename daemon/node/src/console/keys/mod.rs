//! The section "Keys": the tree, and the pages of one key.

pub(super) mod bulk;
pub(super) mod compare;
pub(super) mod delete;
mod difference;
pub(super) mod edit;
pub(super) mod evidence;
pub(super) mod history;
pub(super) mod import;
mod listing;
mod notation;
pub(super) mod tree;
pub(super) mod usage;
pub(super) mod value;

use bytes::Bytes;
use maud::{Markup, html};
use quorumkv_protocol::access::Scope;
use quorumkv_values::kubernetes;
use quorumkv_web::query::Link;
use quorumkv_web::value::line;
use quorumkv_web::widgets::tabs;

use super::client::ConsoleClient;
use super::page::Page;

/// Longer names are shortened.
const MAX_NAME_CHARS: usize = 160;

/// Deeper prefixes have no link of their own above a page.
const MAX_CRUMBS: usize = 12;

const PREVIEW_CHARS: usize = 80;

/// A list does not parse larger JSON to find an object of Kubernetes.
const MAX_PARSED_BYTES: usize = 64 << 10;

/// A value in a row of a list.
pub(super) fn preview(value: &[u8]) -> String {
    let is_cheap = value.len() <= MAX_PARSED_BYTES || !value.starts_with(b"{");
    is_cheap.then(|| kubernetes::summary(value)).flatten().unwrap_or_else(|| line(value, PREVIEW_CHARS))
}

/// A key or a prefix as text.
pub(super) fn name(key: &[u8]) -> String {
    line(key, MAX_NAME_CHARS)
}

/// Whether an `input` preserves these bytes.
pub(super) fn fits_field(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(char::is_control))
}

pub(super) fn key_link(page: &str, key: &[u8]) -> Link {
    Link::to(page).with("key", key)
}

pub(super) fn prefix_link(page: &str, prefix: &[u8]) -> Link {
    Link::to(page).with("prefix", prefix)
}

/// Adds to a refusal of `page` what its client may read instead.
pub(super) fn with_grants(problem: Page, client: &ConsoleClient, page: &str) -> Page {
    let whoami = client.session().whoami().ok().filter(|_| problem.is_refusal());
    let grants: Vec<_> =
        whoami.into_iter().flat_map(|whoami| whoami.grants).filter(|grant| grant.read).collect();
    if grants.is_empty() {
        return problem;
    }
    let content = html! {
        h1 { "Your keys" }
        p.quiet { "You may not read all keys with this prefix. Your roles permit these:" }
        div.scroll { table { tbody { @for grant in &grants { tr {
            th.mono scope="row" { @match &grant.scope {
                Scope::Key(key) => a href=(key_link("/key", key)) { (name(key)) },
                Scope::Prefix(prefix) => a.folder href=(prefix_link(page, prefix)) { (name(prefix)) },
                Scope::Range { from, to } => {
                    "from " (name(from)) @if let Some(to) = to { " to " (name(to)) }
                },
            } }
            td.number.quiet { @if grant.write { "read and write" } @else { "read" } }
        } } } } }
    };
    problem.replace("Your keys", content)
}

/// Links to the prefixes above a key or a prefix.
fn crumbs(key: &[u8]) -> Markup {
    let ends = (1..key.len()).filter(|&end| key[end - 1] == b'/').take(MAX_CRUMBS);
    let ends: Vec<usize> = std::iter::once(0).chain(ends).collect();
    html! {
        nav.crumbs aria-label="Prefixes" {
            a href="/keys" { "All keys" }
            @for pair in ends.windows(2) {
                span aria-hidden="true" { "›" }
                a href=(prefix_link("/keys", &key[..pair[1]])) { (name(&key[pair[0]..pair[1]])) }
            }
        }
    }
}

/// One of the pages of a key, with the tabs that lead to the others.
fn key_page(here: &str, key: &Bytes, actions: &Markup, content: &Markup) -> Page {
    let pages = [("Value", "/key"), ("History", "/history"), ("Why this answer", "/why")];
    let content = html! {
        div.heading { (crumbs(key)) h1.mono { (name(key)) } }
        div.bar {
            (tabs("Views of the key", pages.map(|(label, page)| (label, key_link(page, key), page == here))))
            div.row { (actions) }
        }
        (content)
    };
    Page::new("/keys", name(key), content)
}
