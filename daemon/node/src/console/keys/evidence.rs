//! "Why this answer": makes a quorum read, and draws its evidence (docs/design/reads.md).

use std::time::Duration;

use axum::Extension;
use axum::http::StatusCode;
use maud::{Markup, html};
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::client::{Consistency, Evidence, Failure, Got, Rule, Versioned, Witness};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::{EntryId, NodeId, Request, Response};
use quorumkv_web::format::{counted, duration, grouped};
use quorumkv_web::frame::Live;
use quorumkv_web::value::line;

use super::{key_link, key_page};
use crate::console::client::{ConsoleClient, unexpected};
use crate::console::page::{Outcome, sentence};

const ANSWER_CHARS: usize = 120;

/// With more voters, the cards take several rows, and get no lines.
const MAX_COLUMNS: usize = 5;

/// A voter, and its answer if it was sampled.
type Voter<'a> = (String, Option<&'a Witness>);

pub(in crate::console) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    let key = client.parameter("key");
    Span::Key(key.clone()).validate()?;
    let request = Request::Get { key: key.clone(), consistency: Consistency::Quorum, evidence: true };
    let (answer, evidence) = match client.call(request).await {
        Ok(Response::Got(Got { value, evidence: Some(evidence), .. })) => (Ok(value), evidence),
        Ok(_) => return Err(unexpected()),
        Err(Failure { message, evidence: Some(evidence), .. }) => (Err(message), evidence),
        Err(failure) => return Err(failure.into()),
    };
    // The sampled voters may be ahead of this node, and know of a revocation.
    if client.session().has_stored_rights() {
        client.node().users.refresh_access().await?;
    }
    client.session().check("get", &Requirement::Key(Right::Read, &key))?;
    let voters = voters(&client, &evidence);
    let (columns, elapsed) = (voters.len(), duration(Duration::from_micros(evidence.elapsed_us)));
    let content = html! {
        section.evidence {
            div.card.step {
                small { "1 · Sample" }
                p {
                    code { (client.node().address) } " needed " b { (evidence.quorum) " of " (counted(columns, "voter")) }
                    ", and sampled them at random." br;
                    "The read took " (counted(evidence.rounds, "round")) " and " (elapsed)
                    @if evidence.conflicts > 0 { ", with " (counted(evidence.conflicts, "conflict")) } "."
                }
            }
            (fan(&voters, false))
            ul.cards { @for (address, witness) in &voters { (card(address, *witness)) } }
            (fan(&voters, true))
            (verdict(&voters, &evidence, &answer))
        }
    };
    let again = html! { a.button.primary href=(key_link("/why", &key)) { "Read again" } };
    let status = if answer.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Ok(key_page("/why", &key, &again, &content).live(Live::Probe).status(status))
}

fn voters<'a>(client: &ConsoleClient, evidence: &'a Evidence) -> Vec<Voter<'a>> {
    let mut members = client.node().topology.configurations().latest.voters.clone();
    for witness in &evidence.witnesses {
        if members.iter().all(|member| member.node != witness.node) {
            members.push(Member { node: witness.node, address: witness.node.to_string() });
        }
    }
    members.sort_by_key(|member| (member.address.len(), member.address.clone()));
    let witness = |node: NodeId| evidence.witnesses.iter().find(|witness| witness.node == node);
    members.into_iter().map(|member| (member.address, witness(member.node))).collect()
}

/// The lines from the question to the voters, or from their answers to the verdict.
fn fan(voters: &[Voter<'_>], is_answer: bool) -> Markup {
    let (near, far) = if is_answer { (100, 0) } else { (0, 100) };
    html! {
        svg.fan viewBox={ "0 0 " (voters.len() * 2) " 100" } preserveAspectRatio="none" aria-hidden="true" {
            @for (column, (_, witness)) in voters.iter().enumerate().filter(|_| voters.len() <= MAX_COLUMNS) {
                @let (centre, x) = (voters.len(), column * 2 + 1);
                @if let Some(witness) = witness {
                    path.decided[is_answer && witness.decided]
                        d=(format!("M{centre} {near}C{centre} 50 {x} 50 {x} {far}")) {}
                }
            }
        }
    }
}

fn card(address: &str, witness: Option<&Witness>) -> Markup {
    let entry = |id: EntryId| html! { (grouped(id.index)) " " small { "epoch " (id.epoch.counter()) } };
    html! {
        li.leads[witness.is_some_and(|witness| witness.decided)].away[witness.is_none()] {
            div.bar {
                h2.mono { (address) }
                @match witness {
                    Some(witness) if witness.decided => span.badge.accent { "decided" },
                    Some(_) => span.badge.good { "answered" },
                    None => span.badge { "no answer used" },
                }
            }
            @if let Some(witness) = witness {
                dl.facts {
                    dt { "Key last touched at" }
                    dd { @if let Some(touched) = witness.touched { "version " (grouped(touched.version)) " " small { "epoch " (touched.epoch.counter()) } } @else { "no known entry" } }
                    dt { "Log ends at" } dd { (entry(witness.last)) }
                    dt { "Committed up to" } dd { (grouped(witness.committed)) }
                    dt { "Promised epoch" } dd { (witness.promise.counter()) }
                    dt { "Answered in round" } dd { (witness.round) }
                }
            } @else {
                p.quiet { "It was not sampled, or has not answered in time." }
            }
        }
    }
}

fn verdict(voters: &[Voter<'_>], evidence: &Evidence, answer: &Result<Option<Versioned>, String>) -> Markup {
    let decider = voters.iter().find(|(_, witness)| witness.is_some_and(|witness| witness.decided));
    html! {
        div.card.step #verdict {
            small { "2 · Decide" }
            @if let Some((address, _)) = decider {
                p {
                    code { (address) } " decided: no answer has a newer epoch, or a longer log in it. "
                    @match evidence.rule {
                        Some(Rule::KnownCommitted) => "A voter of that epoch knew the key's entry to be committed.",
                        Some(Rule::Chosen) => "A quorum has accepted the key's entry in that epoch, so it is committed.",
                        None => "",
                    }
                }
            }
            @match answer {
                Ok(Some(found)) => p.value { b { "version " (grouped(found.version)) } "  " (line(&found.value, ANSWER_CHARS)) },
                Ok(None) => p.value.none { "The key does not exist." },
                Err(message) => p.notice.bad role="alert" { (sentence(message)) },
            }
        }
    }
}
