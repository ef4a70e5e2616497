//! The goals of the demo.

use maud::html;
use quorumkv_web::format::counted;

use super::records::{BUDGET, LISTED_BYTES, problems};
use super::{LIVE, Rendered, Visit};
use crate::console::goals::{TOPIC, sorted};
use crate::console::scan::{Order, Page, Scan};

/// Maximum number of records read for the list.
const MAX_GOALS: usize = 5_000;

pub(in crate::console) fn list(visit: &Visit) -> Rendered {
    let topic = visit.view.topic(TOPIC).filter(|_| visit.visitor.may_read(TOPIC));
    let page = topic.map_or_else(Page::default, |topic| {
        let scan = Scan {
            partitions: topic.partitions.clone(),
            order: Order::NewestFirst,
            origin: None,
            cursor: None,
            search: String::new(),
            limit: MAX_GOALS,
            field_bytes: LISTED_BYTES,
            budget: BUDGET,
        };
        scan.run(&visit.store)
    });
    let goals = sorted(page.records.iter().map(|(_, record)| record));
    let title = if goals.is_empty() { "Goals".to_owned() } else { counted(goals.len(), "goal") };
    let content = html! {
        h1 { "Goals" }
        (problems(&page))
        @if goals.is_empty() {
            p.empty {
                "No goals yet. " code { "brokerd demo --broker " (visit.broker_address()) } " plays a match."
            }
        } @else {
            p.quiet {
                @if page.next.is_some() { "The newest " }
                (title) ", by minute. Every broker shows the same list."
            }
            div.scroll { table {
                thead { tr {
                    th.number scope="col" { "Minute" } th scope="col" { "Player" } th scope="col" { "Club" }
                    th.number scope="col" { "Score" } th.number.wide-only scope="col" { "Goal" }
                } }
                tbody { @for goal in &goals { tr {
                    td.number.quiet { (goal.minute) "′" } th scope="row" { (goal.player) }
                    td.names { (goal.club) }
                    td.number { strong { (goal.score) } } td.number.quiet.wide-only { (goal.id) }
                } } }
            } }
        }
    };
    Ok(visit.frame(&title, "/goals", LIVE, &content))
}
