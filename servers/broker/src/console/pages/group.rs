//! One consumer group: its members with their assignments, and its offsets.

use std::collections::BTreeMap;

use maud::{Markup, html};
use quorumkv_web::format::grouped;
use quorumkv_web::query::Link;
use quorumkv_web::widgets::stat;

use super::groups::{lag_cell, state};
use super::paging::Paged;
use super::{LIVE, Rendered, Visit, name};
use crate::console::view::View;
use crate::core::log::PartitionId;
use crate::core::{GroupMember, Membership};

/// Maximum number of topics in a member's row, and of partitions for each. The offsets list them all.
const MAX_ASSIGNED: usize = 12;

/// A partition that the group has an offset of, or has assigned to a member.
struct Progress<'a> {
    topic: &'a str,
    index: i32,
    member: Option<&'a GroupMember>,
    committed: Option<i64>,
    start: i64,
    end: i64,
}

pub(in crate::console) fn details(visit: &Visit) -> Rendered {
    let id = visit.query.text("id").unwrap_or_default();
    let group = visit.view.groups.iter().find(|group| group.name == id);
    let group = group.ok_or_else(|| visit.missing("There is no such group."))?;
    // The coordinator bounds the size of one note.
    let notes = visit.inspector.notes(vec![id.to_owned()], usize::MAX).ok_or_else(|| visit.stopping())?;
    let membership = Membership::from_note(&notes.into_iter().flatten().next().unwrap_or_default());
    let offsets = visit.inspector.offsets(id).ok_or_else(|| visit.stopping())?;
    let progress = progress(&visit.view, &membership, &offsets);
    let members = Paged::of(&membership.members, &visit.query, "members");
    let partitions = Paged::of(&progress, &visit.query, "page");
    let link = |kept: &str| Link::to("/group").with("id", id).with(kept, visit.text(kept));
    let or_dash = |text: &str| if text.is_empty() { "–".to_owned() } else { name(text) };
    let content = html! {
        header.title {
            nav.crumbs aria-label="Breadcrumbs" { a href="/groups" { "Consumer groups" } span { "/" } }
            div.row { h1 { (name(id)) } (state(visit, group, !membership.members.is_empty())) }
        }
        dl.stats {
            (stat("Lag", &grouped(group.total_lag())))
            (stat("Members", &grouped(membership.members.len())))
            (stat("Partitions", &grouped(progress.len())))
            (stat("Protocol type", &or_dash(&membership.kind)))
            (stat("Assignor", &or_dash(membership.protocol.as_deref().unwrap_or_default())))
            (stat("Generation", &grouped(membership.generation)))
        }
        section #members {
            h2 { "Members" }
            @if members.rows.is_empty() {
                p.empty { "This group has no members." }
            } @else {
                (members_table(visit, members.rows))
                (members.pager(&link("page")))
            }
        }
        section #offsets {
            h2 { "Offsets" }
            @if progress.is_empty() {
                p.empty { "This group has committed no offsets." }
            } @else {
                (offsets_table(visit, partitions.rows))
                (partitions.pager(&link("members")))
            }
        }
    };
    Ok(visit.frame(&name(id), "/groups", LIVE, &content))
}

/// The group's partitions among the topics of the view, by topic and index.
fn progress<'a>(
    view: &'a View,
    membership: &'a Membership,
    offsets: &BTreeMap<PartitionId, i64>,
) -> Vec<Progress<'a>> {
    let mut owners = BTreeMap::new();
    for member in &membership.members {
        for (topic, indexes) in member.assignment.iter().flatten() {
            let partitions = view.topic(topic).map_or(&[][..], |topic| &topic.partitions);
            let assigned = indexes.iter().filter_map(|index| partitions.get(usize::try_from(*index).ok()?));
            owners.extend(assigned.map(|(id, ..)| (*id, member)));
        }
    }
    let all = view.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, *it)));
    let all = all.map(|(topic, (id, start, end))| {
        let (member, committed) = (owners.get(&id).copied(), offsets.get(&id).copied());
        Progress { topic: &topic.name, index: id.index, member, committed, start, end }
    });
    all.filter(|it| it.member.is_some() || it.committed.is_some()).collect()
}

fn members_table(visit: &Visit, members: &[GroupMember]) -> Markup {
    html! {
        div.scroll { table.members {
            thead { tr {
                th scope="col" { "Client and member id" }
                th.wide-only scope="col" { "Host" }
                th scope="col" { "Assigned partitions" }
            } }
            tbody { @for member in members { tr {
                th scope="row" {
                    div.row {
                        (name(&member.client))
                        @if member.is_leader { span.badge.accent { "group leader" } }
                    }
                    small.mono { (name(&member.id)) }
                    @if let Some(instance) = &member.instance { small { "static member " (name(instance)) } }
                }
                td.wide-only { code { (member.host) } }
                td.names { (assignment(visit, member)) }
            } } }
        } }
    }
}

/// A member's partitions of the topics that the visitor may describe.
fn assignment(visit: &Visit, member: &GroupMember) -> Markup {
    let Some(assignment) = &member.assignment else {
        return html! { span.none { "not in a consumer's format" } };
    };
    let is_shown =
        |(topic, indexes): &&(String, Vec<i32>)| !indexes.is_empty() && visit.view.topic(topic).is_some();
    let shown: Vec<_> = assignment.iter().filter(is_shown).collect();
    let more = |count: usize| {
        html! {
            @if count > MAX_ASSIGNED { span.quiet { "and " (grouped(count - MAX_ASSIGNED)) " more" } }
        }
    };
    html! {
        @if shown.is_empty() { span.none { "none" } }
        @for (topic, indexes) in shown.iter().take(MAX_ASSIGNED) {
            div.row.assigned {
                a href=(visit.topic_address(topic)) { (topic) }
                @for index in indexes.iter().take(MAX_ASSIGNED) { span.badge { (index) } }
                (more(indexes.len()))
            }
        }
        (more(shown.len()))
    }
}

fn offsets_table(visit: &Visit, partitions: &[Progress<'_>]) -> Markup {
    html! {
        div.scroll { table {
            thead { tr {
                th scope="col" { "Topic" }
                th.number scope="col" { "Partition" }
                th.wide-only scope="col" { "Client" }
                th.number scope="col" { "Committed" }
                th.number.wide-only scope="col" { "End offset" }
                th.number scope="col" { "Lag" }
            } }
            tbody { @for it in partitions { tr {
                th scope="row" { a href=(visit.topic_address(it.topic)) { (it.topic) } }
                td.number { (it.index) }
                td.quiet.names.wide-only {
                    (it.member.map_or_else(|| "–".to_owned(), |member| name(&member.client)))
                }
                td.number { (it.committed.map_or_else(|| "–".to_owned(), grouped)) }
                td.number.wide-only { (grouped(it.end)) }
                (lag_cell(it.committed.map(|committed| (it.end - committed.max(it.start)).max(0))))
            } } }
        } }
    }
}
