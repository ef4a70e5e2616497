//! The lists of consumer groups: all, and those of one topic.

use maud::{Markup, html};
use quorumkv_web::format::grouped;
use quorumkv_web::query::Link;
use quorumkv_web::widgets;

use super::paging::{Paged, matching};
use super::topic::Tab;
use super::{LIVE, Rendered, Visit, name};
use crate::console::view::Group;
use crate::core::Membership;

/// Maximum number of topics named in a group's row.
const MAX_TOPICS: usize = 3;

/// Maximum bytes of notes that a list has the owner copy. Groups beyond it show no number of members.
const MAX_NOTES_BYTES: usize = 512 << 10;

pub(in crate::console) fn list(visit: &Visit) -> Rendered {
    let search = visit.text("q");
    let found = matching(&visit.view.groups, search, |group| &group.name);
    let page = Paged::of(&found, &visit.query, "page");
    let content = html! {
        div.bar { h1 { "Consumer groups" } (widgets::search("/groups", "Part of a group's id", search, &[])) }
        (table(visit, page.rows, None)?)
        (page.pager(&Link::to("/groups").with("q", search)))
    };
    Ok(visit.frame("Consumer groups", "/groups", LIVE, &content))
}

pub(in crate::console) fn of_topic(visit: &Visit) -> Rendered {
    let topic = visit.topic()?;
    let found: Vec<_> = visit.view.groups.iter().filter(|it| it.lag_in(&topic.name).is_some()).collect();
    let page = Paged::of(&found, &visit.query, "page");
    let content =
        html! { (table(visit, page.rows, Some(&topic.name))?) (page.pager(&Tab::Groups.link(topic))) };
    Ok(Tab::Groups.frame(visit, topic, LIVE, &content))
}

/// The groups with their lag in `topic`, or else in all topics.
pub(super) fn table(visit: &Visit, groups: &[&Group], topic: Option<&str>) -> Rendered {
    if groups.is_empty() {
        let message = match topic {
            Some(_) => "No group has committed an offset of this topic.",
            None if visit.view.groups.is_empty() => "No consumer has joined a group yet.",
            None => "No group has this text in its id.",
        };
        return Ok(html! { p.empty { (message) } });
    }
    let names = groups.iter().map(|group| group.name.clone()).collect();
    let notes = visit.inspector.notes(names, MAX_NOTES_BYTES).ok_or_else(|| visit.stopping())?;
    Ok(html! {
        div.scroll { table {
            thead { tr {
                th scope="col" { "Group" }
                th scope="col" { "State" }
                th.wide-only scope="col" { "Topics" }
                th.number.wide-only scope="col" { "Members" }
                th.number scope="col" { "Lag" @if topic.is_some() { " in this topic" } }
            } }
            tbody { @for (group, note) in groups.iter().zip(notes) { tr {
                @let members = note.map(|note| Membership::from_note(&note).members.len());
                th scope="row" { a href=(Link::to("/group").with("id", &group.name)) { (name(&group.name)) } }
                // Only members make a note too large to be copied.
                td { (state(visit, group, members != Some(0))) }
                td.quiet.names.wide-only { (topic_names(group)) }
                td.number.wide-only { (members.map_or_else(|| "–".to_owned(), grouped)) }
                (lag_cell(match topic {
                    Some(topic) => group.lag_in(topic),
                    None => (!group.lag.is_empty()).then(|| group.total_lag()),
                }))
            } } }
        } }
    })
}

pub(super) fn state(visit: &Visit, group: &Group, has_members: bool) -> Markup {
    html! {
        @if visit.view.rebalancing.contains(&group.name) {
            span.badge.warn { "rebalancing" }
        } @else if has_members {
            span.badge.good { "active" }
        } @else {
            span.badge { "empty" }
        }
    }
}

/// `None` if nothing is committed.
pub(super) fn lag_cell(lag: Option<i64>) -> Markup {
    html! { td.number.warn[lag > Some(0)] { (lag.map_or_else(|| "–".to_owned(), grouped)) } }
}

fn topic_names(group: &Group) -> String {
    let mut names: Vec<&str> = group.lag.iter().map(|(topic, _)| topic.as_str()).collect();
    names.sort_unstable();
    match names.split_at_checked(MAX_TOPICS) {
        Some((first, more @ [_, ..])) => format!("{} and {} more", first.join(", "), grouped(more.len())),
        _ => names.join(", "),
    }
}
