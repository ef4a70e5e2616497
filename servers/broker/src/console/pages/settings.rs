//! The settings of a topic: first its own, then the defaults.

use std::time::Duration;

use maud::{Markup, html};
use quorumkv_web::format::{counted, duration, size};

use super::topic::Tab;
use super::{LIVE, Rendered, Visit, name};
use crate::core::settings::{SETTINGS, Setting};

pub(in crate::console) fn list(visit: &Visit) -> Rendered {
    let topic = visit.topic()?;
    if !visit.visitor.may_see_settings(&topic.name) {
        return Err(Tab::Settings.forbidden(visit, topic, "DescribeConfigs"));
    }
    let own = visit.inspector.settings(&topic.name).ok_or_else(|| visit.stopping())?;
    let defaults = SETTINGS.iter().filter(|setting| !own.contains_key(setting.name));
    let (effective, others): (Vec<&Setting>, Vec<&Setting>) = defaults.partition(|it| it.has_effect());
    let content = html! {
        section #own {
            h2 { "Set for this topic" }
            @if own.is_empty() {
                p.empty { "This topic has only the defaults." }
            } @else {
                (table(own.iter().map(|(key, value)| (key.as_str(), value.as_str()))))
            }
        }
        section #defaults { h2 { "Defaults" } (table(effective.iter().map(|it| (it.name, it.default)))) }
        details #others .more {
            summary { (counted(others.len(), "further default")) " without an effect" }
            (table(others.iter().map(|it| (it.name, it.default))))
        }
    };
    Ok(Tab::Settings.frame(visit, topic, LIVE, &content))
}

fn table<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> Markup {
    html! {
        div.scroll { table.settings {
            thead { tr { th scope="col" { "Setting" } th scope="col" { "Value" } } }
            tbody { @for (key, value) in settings { tr {
                th scope="row" {
                    code { (name(key)) }
                    @if let Some(setting) = Setting::named(key) { small { (setting.documentation) } }
                }
                td {
                    code { (name(value)) } @if let Some(meaning) = meaning(key, value) { small { (meaning) } }
                }
            } } }
        } }
    }
}

/// A number of milliseconds or bytes in a larger unit.
fn meaning(key: &str, value: &str) -> Option<String> {
    let number: i64 = value.trim().parse().ok()?;
    match (key.rsplit('.').next()?, number) {
        ("ms" | "bytes", -1 | i64::MAX) => Some("no limit".to_owned()),
        ("ms", 1_000..) => Some(duration(Duration::from_millis(number.unsigned_abs()))),
        ("bytes", 1_024..) => Some(size(number.unsigned_abs())),
        _ => None,
    }
}
