//! Copies, renames and deletes after a preview.
//!
//! A job of several batches proceeds in steps. Each is a request of the browser, which carries the position, so the
//! node keeps no state, and the job ends when its page is closed. Each step also carries the version of the preview, and
//! changes no key that was written later, so a step that the browser sends again does no harm.

use std::time::{Duration, Instant};

use axum::Extension;
use axum::http::StatusCode;
use bytes::Bytes;
use maud::{Markup, html};
use percent_encoding::percent_decode;
use quorumkv_keys::bulk::{Action, Batch, Job, MAX_BATCH_BYTES, Summary};
use quorumkv_keys::store::{Conflict, StoreError, StoreResult};
use quorumkv_protocol::Version;
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_web::format::{counted, grouped, size};
use quorumkv_web::frame::Live;
use quorumkv_web::query::{Link, Query, encode};

use super::{crumbs, fits_field, key_link, name, prefix_link};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page, sentence};
use crate::console::store::is_applied;

/// A request begins no further batch after this time.
const STEP_TIME: Duration = Duration::from_secs(1);

const OVERTAKEN: &str =
    "A destination was written after the preview, and is not overwritten. Stop, and preview again.";

const ACTIONS: [(Action, &str); 3] =
    [(Action::Copy, "Copy"), (Action::Rename, "Rename"), (Action::Delete, "Delete")];

/// A job as its address and its form describe it.
struct BulkForm {
    client: ConsoleClient,
    action: Action,
    label: &'static str,
    source: Bytes,
    destination: String,
    is_prefix: bool,
    may_overwrite: bool,
}

pub(in crate::console) async fn form(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let mut form = BulkForm::parse(client, &Query::default())?;
    if form.action == Action::Delete {
        return form.preview(false).await;
    }
    if fits_field(&form.source) {
        form.destination = String::from_utf8_lossy(&form.source).into_owned();
    }
    Ok(form.page(&form.destination_form()))
}

pub(in crate::console) async fn submit(Extension(client): Extension<ConsoleClient>, body: Bytes) -> Outcome {
    let fields = Query::parse(&body);
    let form = BulkForm::parse(client, &fields)?;
    let outcome = match (fields.number("seen").map(Version::new), fields.number("done")) {
        (Some(seen), Some(done)) => {
            form.step(seen, percent_decode(fields.bytes("from").unwrap_or_default()).collect(), done).await
        }
        (Some(seen), None) => form.commit(seen).await,
        (None, _) => form.preview(false).await.map_err(|problem| problem.and(&form.destination_form())),
    };
    outcome.map_err(|problem| problem.live(Live::Off))
}

/// The actions that the client may take. A single key has its own page for a deletion.
pub(super) fn buttons(client: &ConsoleClient, source: &Bytes, is_prefix: bool) -> Markup {
    let may_write = client.may(to_write(source, is_prefix));
    let offered = [client.may_write_below(&Bytes::new()), may_write, may_write && is_prefix];
    html! {
        @for ((action, label), _) in ACTIONS.into_iter().zip(offered).filter(|(_, is_offered)| *is_offered) {
            a.button.bad[action == Action::Delete] href=(address(action, source, is_prefix)) { (label) }
        }
    }
}

/// The first changes of a preview.
pub(super) fn examples(summary: &Summary) -> Markup {
    let has_both =
        summary.examples.first().is_some_and(|first| first.source.is_some() && first.destination.is_some());
    html! {
        div.scroll { table {
            thead { tr { th scope="col" { "Key" } @if has_both { th scope="col" { "New key" } } th.number scope="col" { "Change" } } }
            tbody { @for change in &summary.examples { tr {
                @for key in change.source.iter().chain(&change.destination) { td.mono { (name(key)) } }
                td.number {
                    @if change.destination.is_none() { span.badge.bad { "delete" } }
                    @else if change.overwrites { span.badge.warn { "overwrite" } }
                    @else { span.badge.good { "create" } }
                    @if let Some(note) = change.lease_note() { br; small { (note) } }
                }
            } } }
        } }
        @if summary.keys > summary.examples.len() as u64 { p.quiet { "The first " (summary.examples.len()) " keys." } }
    }
}

/// Tells which keys begin or cease to expire.
pub(super) fn lease_notices(summary: &Summary) -> Markup {
    html! { @for note in summary.lease_notes() { p.notice.warn.lease { (sentence(&note)) } } }
}

/// Asks for the consent to overwrite keys. Those that a preview has not reached may exist too.
pub(super) fn overwrite_box(summary: &Summary, is_complete: bool) -> Markup {
    html! {
        @if summary.overwritten > 0 || !is_complete {
            label.row {
                input type="checkbox" name="overwrite" required[summary.overwritten > 0];
                @if is_complete { "Overwrite " (counted(summary.overwritten, "existing key")) }
                @else { "Overwrite existing keys (" (grouped(summary.overwritten)) " found so far), instead of stopping at the first" }
            }
        }
    }
}

pub(super) fn changed_notice() -> Markup {
    html! { p.notice.warn role="alert" { "Nothing was written, because keys have changed since the preview. This is a new one." } }
}

impl BulkForm {
    fn parse(client: ConsoleClient, fields: &Query) -> Outcome<Self> {
        client.require_writable()?;
        let named =
            ACTIONS.into_iter().find(|(action, _)| client.query.text("action") == Some(action.verb()));
        let (action, label) =
            named.ok_or_else(|| Page::problem(StatusCode::NOT_FOUND, "There is no such action."))?;
        let is_prefix = client.query.bytes("prefix").is_some();
        let source = client.parameter(if is_prefix { "prefix" } else { "key" });
        let (destination, may_overwrite) =
            (fields.text("to").unwrap_or_default().to_owned(), fields.bytes("overwrite").is_some());
        Ok(Self { client, action, label, source, destination, is_prefix, may_overwrite })
    }

    /// Each transaction is checked too, but a preview must not promise what the user may not do.
    fn job(&self) -> Outcome<Job> {
        let destination = Bytes::from(self.destination.clone());
        let job = Job::new(self.action, self.source.clone(), destination.clone(), self.is_prefix)
            .map_err(|error| Page::problem(StatusCode::BAD_REQUEST, &sentence(&error.to_string())))?;
        for (keys, spared_by) in [(&self.source, Action::Copy), (&destination, Action::Delete)] {
            if self.action != spared_by {
                self.client.session().check("transaction", &to_write(keys, self.is_prefix))?;
            }
        }
        Ok(job)
    }

    async fn batch(&self, job: &Job, from: &Bytes) -> StoreResult<Batch, ConsoleClient> {
        let batch = job.batch(&self.client, from).await?;
        if self.client.name().is_some()
            && let Err(conflict) = batch.check_leases()
        {
            let text = format!("{} If it may, use kvctl mv --keep-leases.", sentence(&conflict.to_string()));
            return Err(StoreError::Failed(Page::problem(StatusCode::CONFLICT, &text)));
        }
        Ok(batch)
    }

    async fn preview(&self, has_changed: bool) -> Outcome {
        let (job, started, mut summary) = (self.job()?, Instant::now(), Summary::default());
        let mut batch = self.batch(&job, &Bytes::new()).await?;
        let (seen, is_atomic) = (batch.at, batch.next.is_none());
        summary.add(&batch);
        while let Some(from) = batch.next.clone().filter(|_| started.elapsed() < STEP_TIME) {
            batch = self.batch(&job, &from).await?;
            summary.add(&batch);
        }
        if summary.keys == 0 {
            return Err(Page::problem(StatusCode::NOT_FOUND, "There is no such key any more."));
        }
        let (is_complete, deletes) = (batch.next.is_none(), self.action == Action::Delete);
        Ok(self.page(&html! {
            @if has_changed { (changed_notice()) }
            (self.destination_form())
            (lease_notices(&summary))
            form.card.stack #confirm method="post" action=(self.address()) {
                input type="hidden" name="to" value=(self.destination);
                input type="hidden" name="seen" value=(seen);
                @if !is_atomic {
                    input type="hidden" name="done" value="0";
                    p.notice.warn {
                        "This takes several transactions, each of up to " (counted(self.action.max_keys(), "key")) " and "
                        (size(MAX_BATCH_BYTES as u64)) ". Other clients see the steps, and keys that they write from now on stay as they are. Closing the page stops the work."
                    }
                }
                @if !deletes { (overwrite_box(&summary, is_complete)) }
                div.bar {
                    p {
                        (self.label) " " @if !is_complete { "more than " } (counted(summary.keys, "key"))
                        @if !deletes { " to " code { (name(self.destination.as_bytes())) } }
                        @if is_atomic { " in one transaction" } "?"
                    }
                    a.button href=(self.link_to(&self.source)) { "Cancel" }
                    button.primary.bad[deletes] { (self.label) }
                }
            }
            (examples(&summary))
        }))
    }

    /// Commits a job of one batch, unless a key was written after the version of its preview.
    async fn commit(&self, seen: Version) -> Outcome {
        let batch = self.batch(&self.job()?, &Bytes::new()).await?;
        let is_as_seen = batch.newest <= seen && batch.next.is_none() && !batch.changes.is_empty();
        if is_as_seen && is_applied(batch.commit(&self.client, self.may_overwrite).await)? {
            return Ok(self.finished(batch.changes.len() as u64).and(&lease_notices(&Summary::of(&batch))));
        }
        Ok(self.preview(true).await?.status(StatusCode::CONFLICT))
    }

    async fn step(&self, seen: Version, mut from: Bytes, mut done: u64) -> Outcome {
        let (job, started, done_before) = (self.job()?.confirmed_at(seen), Instant::now(), done);
        loop {
            let committed = async {
                let batch = self.batch(&job, &from).await?;
                batch.check(self.may_overwrite).map_err(StoreError::Conflict)?;
                if batch.newest > seen {
                    return Err(StoreError::Failed(Page::problem(StatusCode::CONFLICT, OVERTAKEN)));
                }
                batch.commit(&self.client, self.may_overwrite).await.map(|_| batch)
            };
            let (committed, is_late) = (committed.await, started.elapsed() > STEP_TIME);
            match committed {
                Ok(batch) => {
                    done = done.saturating_add(batch.changes.len() as u64);
                    let Some(next) = batch.next else { return Ok(self.finished(done)) };
                    from = next;
                }
                Err(StoreError::Conflict(Conflict::Changed)) if !is_late || done > done_before => {}
                Err(error) => return Err(Page::from(error).and(&self.progress(seen, &from, done, false))),
            }
            if is_late {
                return Ok(self.page(&self.progress(seen, &from, done, true)));
            }
        }
    }

    fn progress(&self, seen: Version, from: &[u8], done: u64, continues: bool) -> Markup {
        html! {
            form.card.bar method="post" action=(self.address()) data-continue[continues] {
                p role="status" { (counted(done, "key")) " " (self.action.participle()) " so far." }
                input type="hidden" name="to" value=(self.destination);
                input type="hidden" name="seen" value=(seen);
                input type="hidden" name="from" value=(encode(from));
                input type="hidden" name="done" value=(done);
                label.row hidden[continues || self.action == Action::Delete] {
                    input type="checkbox" name="overwrite" checked[self.may_overwrite]; "Overwrite existing keys"
                }
                a.button href=(self.link_to(&self.source)) { "Stop" }
                @if continues { noscript { button { "Continue" } } } @else { button.primary { "Continue" } }
            }
        }
    }

    fn finished(&self, keys: u64) -> Page {
        self.page(&html! {
            p.notice.good role="status" {
                (counted(keys, "key")) " " (self.action.participle())
                @if self.action != Action::Delete {
                    " to " a.mono href=(self.link_to(self.destination.as_bytes())) { (name(self.destination.as_bytes())) }
                }
                "."
            }
        })
    }

    fn destination_form(&self) -> Markup {
        html! {
            @if self.action != Action::Delete {
                form.card.stack #destination method="post" action=(self.address()) {
                    label {
                        @if self.is_prefix { "New prefix" } @else { "New key" }
                        input.mono name="to" value=(self.destination) required spellcheck="false";
                    }
                    div.bar { p.quiet { "A renamed key keeps its lease, and a copy gets one of its own. Overwritten keys lose theirs." } button { "Preview" } }
                }
            }
        }
    }

    fn page(&self, content: &Markup) -> Page {
        let source = name(&self.source);
        let content = html! { div.heading { (crumbs(&self.source)) h1 { (self.label) " " span.mono { (source) } } } (content) };
        Page::new("/keys", format!("{} {source}", self.label), content).live(Live::Off)
    }

    fn address(&self) -> Link {
        address(self.action, &self.source, self.is_prefix)
    }

    fn link_to(&self, keys: &[u8]) -> Link {
        if self.is_prefix { prefix_link("/keys", keys) } else { key_link("/key", keys) }
    }
}

fn address(action: Action, source: &[u8], is_prefix: bool) -> Link {
    Link::to("/bulk").with("action", action.verb()).with(if is_prefix { "prefix" } else { "key" }, source)
}

fn to_write(keys: &Bytes, is_prefix: bool) -> Requirement<'_> {
    if is_prefix { Requirement::Prefix(Right::Write, keys) } else { Requirement::Key(Right::Write, keys) }
}
