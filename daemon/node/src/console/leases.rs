//! The section "Leases": the leases with their keys, and the locks and elections that those keys queue for.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use axum::Extension;
use bytes::Bytes;
use kvd_machine::KeyView;
use kvd_state::{ReadError, View};
use maud::{Markup, html};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::lease::{LeaseQuery, LeaseStatus};
use quorumkv_protocol::queue::{Queue, rank};
use quorumkv_protocol::range::{KeyValue, Order, Projection};
use quorumkv_protocol::{LeaseId, Request, Response};
use quorumkv_web::format::{counted, duration, grouped};
use quorumkv_web::query::Link;
use quorumkv_web::widgets::pager;

use super::client::{ConsoleClient, unexpected};
use super::keys::{key_link, name, prefix_link};
use super::page::{Outcome, Page};
use crate::shared::Session;

const PAGE_LEASES: u32 = 50;

/// The number of a lease's keys that are read, and the number that are shown.
const MAX_KEYS: usize = 100;
const SHOWN_KEYS: usize = 3;

/// The maximum number of locks on a page, and of the keys that are read of each.
const MAX_LOCKS: usize = 50;
const MAX_QUEUE: usize = 500;

/// After this time, only the first few keys of each lease and lock are read.
const TIME_BUDGET: Duration = Duration::from_millis(500);

/// The keys of a lease that the client may read.
#[derive(Default)]
struct LeaseKeys {
    readable: Vec<Bytes>,
    /// Whether the lease has further keys that were not examined.
    is_capped: bool,
}

/// A lock or an election.
struct Lock {
    prefix: Bytes,
    /// The holder first; `None` if the prefix has too many keys to tell.
    contenders: Option<Vec<KeyValue>>,
}

pub(super) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let from = client.query.number::<LeaseId>("from");
    let query = LeaseQuery::List { from: from.unwrap_or(LeaseId::new(0)), limit: PAGE_LEASES };
    let Response::Lease(answer) = client.ask(Request::Lease(query)).await? else {
        return Err(unexpected());
    };
    // It passes a read barrier, and needs no right to a key.
    client.ask(Request::HistoryStatus).await?;
    let ids: Vec<LeaseId> = answer.leases.iter().map(|lease| lease.id).collect();
    let session = client.session().clone();
    let (keys, locks) = client.view(move |view| read(view, &ids, &session)).await?;
    let next = answer.leases.last().filter(|_| answer.more).and_then(|last| last.id.get().checked_add(1));
    let next = next.map(|next| lease_link(LeaseId::new(next)));
    let summary = format!("{} on this page, with the keys that you may read.", counted(keys.len(), "lease"));
    let content = html! {
        h1 { "Leases and locks" }
        section #locks {
            h2 { "Locks and elections" }
            @if locks.is_empty() {
                p.empty { "None of these leases holds or awaits a lock. " code { "kvctl lock NAME" } " takes one." }
            } @else {
                ul.cards { @for lock in &locks { (lock_card(lock)) } }
            }
        }
        section #leases {
            h2 { "Leases" }
            @if keys.is_empty() {
                p.empty { "No leases. " code { "kvctl lease grant 60s" } " creates one." }
            } @else {
                div.scroll { table {
                    thead { tr {
                        th scope="col" { "Lease" } th scope="col" { "Keys" }
                        th scope="col" { "Time left" } th.number.wide-only scope="col" { "TTL" }
                    } }
                    tbody { @for (lease, keys) in answer.leases.iter().zip(&keys) { (lease_row(lease, keys)) } }
                } }
            }
            (pager(&summary, &[("First", from.map(|_| Link::to("/leases"))), ("Next", next)]))
        }
    };
    Ok(Page::new("/leases", "Leases", content))
}

/// The first keys of each lease, and the locks among them, as far as the session may read them.
fn read(
    view: &View,
    leases: &[LeaseId],
    session: &Session,
) -> Result<(Vec<LeaseKeys>, Vec<Lock>), ReadError> {
    let (mut all, mut queues, deadline) = (Vec::new(), BTreeSet::new(), Instant::now() + TIME_BUDGET);
    for &lease in leases {
        let (mut keys, mut examined) = (LeaseKeys::default(), 0);
        view.attached(lease, None, &mut |key| {
            keys.is_capped = examined == MAX_KEYS || (examined >= SHOWN_KEYS && Instant::now() > deadline);
            if keys.is_capped {
                return ControlFlow::Break(());
            }
            examined += 1;
            if session.permit(&Requirement::Key(Right::Read, &key)).is_ok() {
                queues.extend(Queue::of_key(&key, lease));
                keys.readable.push(key);
            }
            ControlFlow::Continue(())
        })?;
        all.push(keys);
    }
    queues.retain(|queue| session.permit(&Requirement::Prefix(Right::Read, queue.prefix())).is_ok());
    let locks = queues.into_iter().take(MAX_LOCKS).map(|queue| read_lock(view, &queue, deadline));
    Ok((all, locks.collect::<Result<_, _>>()?))
}

fn read_lock(view: &View, queue: &Queue, deadline: Instant) -> Result<Lock, ReadError> {
    let (mut contenders, mut examined, mut is_capped) = (Vec::new(), 0, false);
    KeyView::scan(view, &queue.span(), Order::Ascending, Projection::Keys, &mut |item| {
        is_capped = examined == MAX_QUEUE || (examined >= SHOWN_KEYS && Instant::now() > deadline);
        if queue.is_contender(&item) {
            contenders.push(item);
        }
        examined += 1;
        if is_capped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    contenders.sort_by_key(rank);
    Ok(Lock { prefix: queue.prefix().clone(), contenders: (!is_capped).then_some(contenders) })
}

fn lease_link(lease: LeaseId) -> Link {
    Link::to("/leases").with("from", lease.to_string())
}

fn lock_card(lock: &Lock) -> Markup {
    html! {
        li {
            h2 { a.mono href=(prefix_link("/keys", &lock.prefix)) { (name(&lock.prefix)) } }
            @if let Some([holder, waiting @ ..]) = lock.contenders.as_deref() {
                dl.facts {
                    dt { "Held by lease" }
                    dd { @if let Some(lease) = holder.lease { a.mono href=(lease_link(lease)) { (lease) } } }
                    dt { "Fencing version" } dd { (grouped(rank(holder))) }
                    dt { "Waiting" } dd.waiting { (waiting.len()) }
                }
            } @else {
                p.quiet { "It has too many keys to look up its holder." }
            }
        }
    }
}

fn lease_row(lease: &LeaseStatus, keys: &LeaseKeys) -> Markup {
    let LeaseKeys { readable: keys, is_capped } = keys;
    let time = |ms| duration(Duration::from_millis(ms));
    html! {
        tr id={ "lease-" (lease.id) } {
            th.mono scope="row" { (lease.id) }
            td {
                @for key in keys.iter().take(SHOWN_KEYS) { div { a.mono href=(key_link("/key", key)) { (name(key)) } } }
                @if keys.len() > SHOWN_KEYS {
                    small { "and " @if *is_capped { "at least " } (keys.len() - SHOWN_KEYS) " more" }
                } @else if *is_capped {
                    small { "and further keys" }
                }
            }
            td.left { (time(lease.remaining_ms)) meter value=(lease.remaining_ms) max=(lease.ttl_ms) aria-hidden="true" {} }
            td.number.quiet.wide-only { (time(lease.ttl_ms)) }
        }
    }
}
