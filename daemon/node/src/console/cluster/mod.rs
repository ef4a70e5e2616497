//! The section "Cluster": the nodes, their traffic, and what has happened to them.

mod charts;
mod picture;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Extension;
use maud::{Markup, html};
use quorumkv_protocol::Request;
use quorumkv_protocol::access::Requirement;
use quorumkv_protocol::client::{NodeRole, NodeStatus};
use quorumkv_web::format::{counted, duration, grouped, moment, size};
use quorumkv_web::query::Link;
use quorumkv_web::widgets::stat;

use super::client::ConsoleClient;
use super::controls::Action;
use super::page::{Outcome, Page, sentence};
use super::reports::{ClusterReport, Finding};
use crate::shared::unstarted::is_unstarted;
use crate::shared::{Milestone, MilestoneKind};

const MAX_MILESTONES: usize = 30;

pub(super) async fn page(Extension(client): Extension<ConsoleClient>) -> Outcome {
    client.session().check("status", &Request::Status)?;
    let cluster_report = client.console.cluster_report().await;
    let (node, leader) = (client.node(), leader(&cluster_report));
    let statuses = || cluster_report.members.iter().filter_map(|finding| finding.status.as_ref());
    let (ready, all) = (statuses().filter(|status| status.ready).count(), cluster_report.members.len());
    let (tone, health) = match leader {
        None => ("bad", "No leader"),
        Some(_) if ready < all || statuses().any(|status| !status.remarks.is_empty()) => ("warn", "Degraded"),
        Some(_) => ("good", "Healthy"),
    };
    let traffic = charts::merged(&cluster_report);
    let now = traffic.first().copied().unwrap_or_default();
    let content = html! {
        div.bar {
            div.row { h1 { "Cluster" } span #health .badge.(tone) role="status" { (health) } }
            @if let Some(cluster) = node.topology.cluster() { span.quiet.mono { (cluster) } }
        }
        dl.stats {
            (stat("Nodes ready", &format!("{ready} of {all}")))
            (stat("Epoch", &leader.map_or_else(|| "–".to_owned(), |leader| grouped(leader.epoch.counter()))))
            (stat("Committed version", &grouped(leader.map_or(node.freshness.committed(), |leader| leader.committed))))
            (stat("Writes per second", &grouped(now.commits)))
            (stat("Reads per second", &grouped(now.reads)))
            (stat("ZooKeeper", if cluster_report.election.is_some() { "connected" } else { "no answer" }))
        }
        section.topology aria-label="Nodes" {
            div.card { (picture::draw(&cluster_report, leader.map(|leader| leader.node))) }
            ul.cards {
                @for (number, finding) in cluster_report.members.iter().enumerate() {
                    (card(&client, &cluster_report, number, finding))
                }
            }
        }
        (charts::draw(&traffic))
        (timeline(&cluster_report))
    };
    Ok(Page::new("/", "Cluster", content))
}

/// The leader of the highest epoch. One that was cut off may not know yet that it was replaced.
fn leader(cluster_report: &ClusterReport) -> Option<&NodeStatus> {
    let statuses = cluster_report.members.iter().filter_map(|finding| finding.status.as_ref());
    statuses.filter(|status| status.role == NodeRole::Leader).max_by_key(|status| status.epoch)
}

fn card(client: &ConsoleClient, cluster_report: &ClusterReport, number: usize, finding: &Finding) -> Markup {
    let Finding { member, status, report } = finding;
    let controls = client.console.controls.as_ref();
    let is_paused = status.is_none() && controls.is_some_and(|controls| controls.is_paused(&member.address));
    let leads = leader(cluster_report).is_some_and(|leader| leader.node == member.node);
    let (tone, role) = match status {
        None if is_paused => ("warn", "paused"),
        None if is_unstarted(&member.address) => ("warn", "not started"),
        None => ("bad", "no answer"),
        Some(status) if leads => ("accent", status.role.name()),
        Some(status) => (if status.ready { "" } else { "warn" }, status.role.name()),
    };
    let place =
        cluster_report.election.as_ref().map(|order| order.iter().position(|other| *other == member.address));
    let known = |text: fn(&NodeStatus) -> String| status.as_ref().map_or_else(|| "–".to_owned(), text);
    let origin =
        client.console.origin_of(member).filter(|_| status.is_some() && member.node != client.node().id);
    html! {
        li id={ "node-" (number) } .leads[leads] .away[status.is_none()] {
            div.bar { h2 { "Node " (number) } span.badge.(tone) { (role) } }
            p.quiet.mono.address {
                @if let Some(origin) = origin { a href=(origin) { (member.address) } } @else { (member.address) }
            }
            dl.facts {
                dt { "Epoch" } dd { (known(|status| grouped(status.epoch.counter()))) }
                dt { "Lag" } dd { (known(|status| counted(status.lag, "log position"))) }
                dt { "Election" } dd { @match place {
                    None => "–",
                    Some(None) => "not enrolled",
                    Some(Some(0)) => "#1, nominated",
                    Some(Some(1)) => "#2, next in line",
                    Some(Some(place)) => { "#" (place + 1) },
                } }
                dt { "Data" } dd { @if let Some((report, _)) = report { (size(report.data_bytes)) } @else { "–" } }
                dt { "Disk free" } dd { @if let Some((report, _)) = report { (size(report.free_bytes)) } @else { "–" } }
                dt { "Uptime" } dd { (known(|status| duration(Duration::from_secs(status.uptime_s.max(1))))) }
            }
            @if controls.is_some() && client.may(Requirement::Operate) { (buttons(finding, is_paused)) }
            @if let Some(status) = status.as_ref().filter(|status| !status.remarks.is_empty()) {
                small.warn { (sentence(&status.remarks)) }
            }
        }
    }
}

fn buttons(finding: &Finding, is_paused: bool) -> Markup {
    let runs = finding.status.is_some() || is_paused;
    let pause = if is_paused { (Action::Resume, "Resume", true) } else { (Action::Pause, "Pause", runs) };
    let link = Link::to("/control").with("node", finding.member.node.to_string());
    html! {
        form.controls method="post" data-stay {
            @for (action, label, is_enabled) in [(Action::Kill, "Kill", runs), pause, (Action::Restart, "Restart", true)] {
                button .(action.name()) .bad[action == Action::Kill] disabled[!is_enabled]
                    formaction=(link.clone().with("action", action.name()))
                    aria-label={ (label) " " (finding.member.address) } { (label) }
            }
        }
    }
}

/// The milestones of all nodes, the newest first. Of several reports of one event, the earliest counts.
fn timeline(cluster_report: &ClusterReport) -> Markup {
    let reports = cluster_report.members.iter().filter_map(|finding| finding.report.as_ref());
    let mut milestones: Vec<&Milestone> = reports.flat_map(|(report, _)| &report.timeline).collect();
    milestones.sort_by_key(|milestone| milestone.at_ms);
    let mut seen = BTreeSet::new();
    milestones.retain(|milestone| seen.insert(milestone.id.clone()));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    html! {
        section #timeline {
            h2 { "Timeline" }
            ol.card.timeline { @for milestone in milestones.iter().rev().take(MAX_MILESTONES) {
                @let age = now.saturating_sub(Duration::from_millis(milestone.at_ms));
                @let time = moment(i64::try_from(milestone.at_ms).unwrap_or(i64::MAX));
                li {
                    span.dot.(match milestone.kind {
                        MilestoneKind::Election => "accent",
                        MilestoneKind::Progress => "good",
                        MilestoneKind::Trouble => "warn",
                    }) {}
                    span { code { (milestone.node) } " " (milestone.what) }
                    time.quiet datetime=(time) title=(time) { (duration(age.max(Duration::from_secs(1)))) " ago" }
                }
            } }
        }
    }
}
