//! The overview: the brokers, and the first topics and groups.

use maud::{Markup, html};
use quorumkv_web::format::{grouped, size};
use quorumkv_web::widgets::stat;

use super::{LIVE, Rendered, Visit, groups, topics};
use crate::console::view::{Topic, View};
use crate::wire::address;

/// Maximum number of topics, and of groups, in the overview.
const OVERVIEW_ROWS: usize = 10;

pub(in crate::console) fn overview(visit: &Visit) -> Rendered {
    let view = &visit.view;
    let online = view.brokers.iter().filter(|(_, is_registered)| *is_registered).count();
    let partitions: usize = view.topics.iter().map(|topic| topic.partitions.len()).sum();
    let first_topics: Vec<_> = view.topics.iter().take(OVERVIEW_ROWS).collect();
    let first_groups: Vec<_> = view.groups.iter().take(OVERVIEW_ROWS).collect();
    let content = html! {
        h1 { "Cluster" }
        @if view.leader.is_none() {
            p #leaderless .notice.warn role="status" {
                "There is no leader at the moment: nothing can be written."
            }
        }
        @if view.is_disk_full {
            p #full .notice.bad role="status" {
                "A broker's disk is nearly full. Records are refused while no majority of the brokers has space."
            }
        }
        @if view.stall.is_some() || view.pulse.has_stopped() {
            p #stalled .notice.bad role="status" { "This broker cannot write to its disk, so this page may be outdated." }
        }
        dl #totals .stats {
            (stat("Brokers online", &format!("{online} of {}", view.brokers.len())))
            (stat("Topics", &grouped(view.topics.len())))
            (stat("Partitions", &grouped(partitions)))
            (stat("Records", &grouped(view.topics.iter().map(Topic::records).sum::<i64>())))
            @if visit.visitor.may_see_sizes() {
                (stat("Size on this broker", &size(view.topics.iter().map(|it| visit.topic_bytes(it)).sum())))
            }
            (stat("Groups", &grouped(view.groups.len())))
        }
        section #brokers { h2 { "Brokers" } (brokers(view)) }
        section #topics {
            (heading("Topics", "/topics", view.topics.len()))
            (topics::table(visit, &first_topics))
        }
        section #groups {
            (heading("Consumer groups", "/groups", view.groups.len()))
            (groups::table(visit, &first_groups, None)?)
        }
    };
    Ok(visit.frame("Cluster", "/", LIVE, &content))
}

fn heading(title: &str, list: &str, total: usize) -> Markup {
    html! {
        div.bar {
            h2 { (title) } @if total > OVERVIEW_ROWS { a href=(list) { "Show all " (grouped(total)) } }
        }
    }
}

fn brokers(view: &View) -> Markup {
    html! {
        ul.cards { @for (broker, is_registered) in &view.brokers {
            @let leads = Some(broker.id) == view.leader;
            li.leads[leads].away[!is_registered] {
                div.bar {
                    strong { "Broker " (broker.id) }
                    @if leads { span.badge.accent { "leader" } }
                    @if !is_registered { span.badge.bad { "offline" } }
                    @else if !leads { span.badge { "follower" } }
                }
                div.bar.quiet {
                    code { (address(&broker.host, broker.port)) }
                    @if let Some(rack) = &broker.rack { span { "rack " (rack) } }
                }
            }
        } }
    }
}
