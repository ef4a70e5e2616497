//! Renders the pages. All data from clients is escaped.

use maud::{DOCTYPE, Markup, html};

use super::goals::Goal;
use crate::console::view::{Topic, View};
use crate::storage::records::{Excerpt, Preview};

/// Maximum number of characters shown of a key or a value.
const MAX_SHOWN_CHARS: usize = 400;

/// The year 10000 in Unix milliseconds, which RFC 3339 cannot represent.
const END_OF_DATES_MS: i64 = 253_402_300_800_000;

fn page(view: &View, title: &str, here: &str, content: &Markup) -> Markup {
    let links = [("/", "Cluster"), ("/goals", "Goals")];
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · brokerd" }
                link rel="stylesheet" href="/style.css";
                link rel="icon" href="data:,";
                script src="/live.js" defer {}
                noscript { meta http-equiv="refresh" content="5"; }
            }
            body data-others=(view.other_pages.join(" ")) {
                a.skip href="#content" { "Skip to the content" }
                header {
                    span.brand { "brokerd" }
                    nav {
                        @for (href, name) in links {
                            a href=(href) aria-current=[(href == here).then_some("page")] { (name) }
                        }
                    }
                    span.me { "broker " (view.me) span.live title="Live updates" aria-hidden="true" {} }
                }
                main #content { (content) }
            }
        }
    }
}

/// The 404 page.
pub(super) fn missing(what: &str) -> Markup {
    page(
        &View::default(),
        "Not found",
        "",
        &html! { h1 { "Not found" } p { (what) " " a href="/" { "To the cluster" } } },
    )
}

pub(super) fn overview(view: &View) -> Markup {
    page(
        view,
        "Cluster",
        "/",
        &html! {
            h1 { "Cluster" }
            section {
                h2 { "Brokers" }
                ul.cards {
                    @for (broker, is_registered) in &view.brokers {
                        li.leads[Some(broker.id) == view.leader].away[!is_registered] {
                            strong { "Broker " (broker.id) }
                            @if Some(broker.id) == view.leader { span.badge { "leader" } }
                        @if !is_registered { span.badge { "offline" } }
                            code { (broker.host) ":" (broker.port) }
                            @if let Some(rack) = &broker.rack { small { (rack) } }
                        }
                    }
                }
                @if view.leader.is_none() { p.warning role="status" { "There is no leader at the moment: nothing can be written." } }
            }
            section {
                h2 { "Topics" }
                @if view.topics.is_empty() {
                    p.empty { "No topics yet. " code { "echo hello | kcat -b " (address(view)) " -P -t greetings" } " creates one." }
                } @else {
                    div.scroll { table {
                        thead { tr { th scope="col" { "Topic" } th.number scope="col" { "Partitions" } th.number scope="col" { "Records" } } }
                        tbody { @for topic in &view.topics { tr {
                            th scope="row" { a href={ "/topics/" (topic.name) } { (topic.name) } }
                            td.number { (topic.partitions.len()) }
                            td.number { (grouped(topic.records())) }
                        } } }
                    } }
                }
            }
            section {
                h2 { "Consumer groups" }
                @if view.groups.is_empty() {
                    p.empty { "No group has committed anything yet." }
                } @else {
                    div.scroll { table {
                        thead { tr { th scope="col" { "Group" } th scope="col" { "Topic" } th.number scope="col" { "Lag" } } }
                        tbody { @for group in &view.groups { @for (topic, lag) in &group.lag { tr {
                            th scope="row" { (group.name) }
                            td { (topic) }
                            td.number.behind[*lag > 0] { (grouped(*lag)) }
                        } } } }
                    } }
                }
            }
        },
    )
}

pub(super) fn topic(view: &View, topic: &Topic, records: &[(i32, Preview)]) -> Markup {
    page(
        view,
        &topic.name,
        "",
        &html! {
            p.back { a href="/" { "← Cluster" } }
            h1 { (topic.name) }
            p { (grouped(topic.records())) " records in " (topic.partitions.len()) " partition" @if topic.partitions.len() != 1 { "s" } ". The newest come first." }
            @if records.is_empty() {
                p.empty { "It has no records." }
            } @else {
                ol.records { @for (partition, record) in records { li {
                    div.place { span { "partition " (partition) ", offset " (record.offset) } time { (moment(record.time_ms)) } }
                    @if let Some(key) = &record.key { div.key { (shown(key)) } }
                    @match &record.value {
                        Some(value) => div.value { (shown(value)) },
                        None => div.value.none { "no value" },
                    }
                    @if !record.headers.is_empty() {
                        dl { @for (name, value) in &record.headers {
                            dt { (shown(name)) } dd { (value.as_ref().map(shown).unwrap_or_default()) }
                        } }
                        @if record.more_headers > 0 { small { "and " (record.more_headers) " more headers" } }
                    }
                } } }
            }
        },
    )
}

pub(super) fn goals(view: &View, goals: &[Goal]) -> Markup {
    let title = if goals.is_empty() { "Goals".to_owned() } else { format!("{} goals", goals.len()) };
    page(
        view,
        &title,
        "/goals",
        &html! {
            h1 { "Goals" }
            @if goals.is_empty() {
                p.empty { "No goals yet. " code { "brokerd demo --broker " (address(view)) } " plays a match." }
            } @else {
                p { (goals.len()) " goals, by minute. Every broker shows the same list." }
                div.scroll { table.goals {
                    thead { tr {
                        th.number scope="col" { "Minute" } th scope="col" { "Player" } th scope="col" { "Club" }
                        th scope="col" { "Score" } th.number scope="col" { "Goal" }
                    } }
                    tbody { @for goal in goals { tr {
                        td.number { (goal.minute) "′" } th scope="row" { (goal.player) } td { (goal.club) }
                        td.score { (goal.score) } td.number { (goal.id) }
                    } } }
                } }
            }
        },
    )
}

fn address(view: &View) -> String {
    let me = view.brokers.iter().map(|(broker, _)| broker).find(|broker| broker.id == view.me);
    me.map_or_else(|| "localhost:9092".to_owned(), |me| format!("{}:{}", me.host, me.port))
}

/// Shows UTF-8 as text, and other bytes in hexadecimal.
fn shown(Excerpt { start, length }: &Excerpt) -> String {
    let text = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    if text.len() == *length && text.chars().count() <= MAX_SHOWN_CHARS {
        text.to_owned()
    } else if text.chars().count() > MAX_SHOWN_CHARS
        || (start.len() < *length && text.len() + 4 > start.len())
    {
        // The excerpt may end within a character.
        format!("{} … ({length} bytes)", text.chars().take(MAX_SHOWN_CHARS).collect::<String>())
    } else {
        let start: Vec<String> = start.iter().take(32).map(|byte| format!("{byte:02x}")).collect();
        format!("{length} bytes: {}{}", start.join(" "), if *length > 32 { " …" } else { "" })
    }
}

/// Formats a number with thousands separators.
fn grouped(number: i64) -> String {
    let digits = number.to_string();
    let groups: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|group| std::str::from_utf8(group).ok()).collect();
    groups.join("\u{202f}")
}

/// Formats a timestamp as RFC 3339, in UTC.
fn moment(time_ms: i64) -> String {
    if time_ms >= END_OF_DATES_MS {
        return format!("{time_ms} ms after 1970");
    }
    let time = u64::try_from(time_ms).ok().map(std::time::Duration::from_millis);
    let time = time.and_then(|since| std::time::UNIX_EPOCH.checked_add(since));
    time.map_or_else(|| "no time".to_owned(), |time| humantime::format_rfc3339_millis(time).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timestamp_can_be_shown() {
        assert_eq!(
            [i64::MIN, END_OF_DATES_MS - 1, END_OF_DATES_MS].map(moment),
            ["no time", "9999-12-31T23:59:59.999Z", "253402300800000 ms after 1970"]
        );
    }
}
