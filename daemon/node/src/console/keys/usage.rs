//! The largest keys and prefixes, and those that change most.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use maud::{Markup, html};
use quorumkv_keys::usage::{ChangeSurvey, Ranking, SizeSurvey};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::range::Span;
use quorumkv_web::format::{counted, grouped, size};
use quorumkv_web::frame::Live;
use quorumkv_web::widgets::tabs;
use tokio::sync::Mutex;

use super::{crumbs, key_link, name, prefix_link, with_grants};
use crate::console::client::ConsoleClient;
use crate::console::page::{Outcome, Page};

const ROWS: usize = 20;

/// A request reads no further page after this time. The open page requests the next step.
const STEP_TIME: Duration = Duration::from_millis(500);

/// A further survey displaces the one that was advanced least recently, which starts again if its page is open.
const MAX_SURVEYS: usize = 16;

/// The number of the newest changes that are examined.
const MAX_EXAMINED: usize = 100_000;

/// The unfinished surveys.
#[derive(Default)]
pub(in crate::console) struct Surveys(parking_lot::Mutex<VecDeque<(SurveyId, Arc<Mutex<SizeSurvey>>)>>);

/// The number in the page's address, and the prefix whose rights were checked.
type SurveyId = (u64, Bytes);

impl Surveys {
    fn resume(&self, id: &SurveyId) -> Arc<Mutex<SizeSurvey>> {
        let mut surveys = self.0.lock();
        let found = surveys.iter().position(|(other, _)| other == id).and_then(|at| surveys.remove(at));
        let survey = found
            .map_or_else(|| Arc::new(Mutex::new(SizeSurvey::new(id.1.clone(), b'/', ROWS))), |found| found.1);
        surveys.push_front((id.clone(), Arc::clone(&survey)));
        surveys.truncate(MAX_SURVEYS);
        survey
    }

    fn finish(&self, id: &SurveyId) {
        self.0.lock().retain(|(other, _)| other != id);
    }
}

pub(in crate::console) async fn largest(Extension(client): Extension<ConsoleClient>) -> Outcome<Response> {
    let prefix = client.parameter("prefix");
    client.open_prefix(&prefix).await.map_err(|problem| with_grants(problem, &client, "/largest"))?;
    let Some(number) = client.query.number("survey") else {
        let link = prefix_link("/largest", &prefix).with("survey", rand::random::<u64>().to_string());
        return Ok(Redirect::to(&link.to_string()).into_response());
    };
    let (id, started) = ((number, prefix), Instant::now());
    let mut survey = client.console.surveys.resume(&id).lock_owned().await;
    while !survey.is_finished() && started.elapsed() < STEP_TIME {
        survey.advance(&client).await?;
    }
    let ranking = survey.ranking();
    let total = format!("{} in {}", size(ranking.total.amount), counted(ranking.total.keys, "key"));
    let (status, live) = if survey.is_finished() {
        client.console.surveys.finish(&id);
        (format!("{total}, without history and before compression."), Live::Probe)
    } else {
        (format!("Reading… {total} so far."), Live::Poll(100))
    };
    Ok(page("/largest", &ranking, &status).live(live).into_response())
}

pub(in crate::console) async fn busiest(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let prefix = client.parameter("prefix");
    client.open_prefix(&prefix).await.map_err(|problem| with_grants(problem, &client, "/busiest"))?;
    let excerpt = client.console.hub.newest(MAX_EXAMINED);
    // A revocation is known before any later event can be read.
    client.session().check("watch", &Requirement::Prefix(Right::Read, &prefix))?;
    let count = client.view(move |_| {
        let mut survey = ChangeSurvey::new(&prefix, b'/');
        let changes = excerpt.newest(&Span::prefix(prefix), MAX_EXAMINED);
        changes.iter().for_each(|change| survey.add(&change.key));
        Ok((survey.ranking(ROWS), changes.last().map(|oldest| oldest.version)))
    });
    let (ranking, oldest) = count.await?;
    let time = client.times(oldest.into_iter().collect()).await?.pop();
    let since = time.map(|time| format!(", the oldest written {time}")).unwrap_or_default();
    let changes = counted(ranking.total.amount, "change");
    let status = format!("{changes} in this node's memory{since}. kvctl top counts the whole history.");
    Ok(page("/busiest", &ranking, &status).live(Live::Poll(5_000)))
}

fn page(here: &str, ranking: &Ranking, status: &str) -> Page {
    let (prefix, views) = (&ranking.total.name, [("Largest", "/largest"), ("Most changed", "/busiest")]);
    let content = html! {
        div.heading { (crumbs(prefix)) h1 { "Usage" @if !prefix.is_empty() { " of " span.mono { (name(prefix)) } } } }
        div.bar {
            (tabs("Rankings", views.map(|(label, page)| (label, prefix_link(page, prefix), page == here))))
            a.button href=(prefix_link("/keys", prefix)) { "Browse these keys" }
        }
        p.quiet role="status" { (status) }
        div.columns { (table(here, ranking, true)) (table(here, ranking, false)) }
    };
    Page::new("/keys", "Usage", content)
}

fn table(here: &str, ranking: &Ranking, of_folders: bool) -> Markup {
    let (header, entries) = if of_folders { ("Prefix", &ranking.folders) } else { ("Key", &ranking.keys) };
    let is_size = here == "/largest";
    html! {
        @if let Some(first) = entries.first() { section { div.scroll { table.ranking {
            thead { tr {
                th scope="col" { (header) }
                @if is_size && of_folders { th.number scope="col" { "Keys" } }
                th.number scope="col" { @if is_size { "Size" } @else { "Changes" } }
            } }
            tbody { @for entry in entries { tr {
                th scope="row" {
                    @if of_folders { a.folder.mono href=(prefix_link(here, &entry.name)) { (name(&entry.name)) } }
                    @else { a.leaf.mono href=(key_link("/key", &entry.name)) { (name(&entry.name)) } }
                    meter value=(entry.amount) max=(first.amount) aria-hidden="true" {}
                }
                @if is_size && of_folders { td.number.quiet { (grouped(entry.keys)) } }
                td.number { @if is_size { (size(entry.amount)) } @else { (grouped(entry.amount)) } }
            } } }
        } } } }
    }
}
