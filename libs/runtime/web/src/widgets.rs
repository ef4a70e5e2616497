//! Controls that several pages have.

use maud::{Markup, html};

use crate::query::Link;

/// Links to other pages of a list, beside a summary. A link that is `None` is shown as disabled.
#[must_use]
pub fn pager(summary: &str, links: &[(&str, Option<Link>)]) -> Markup {
    html! {
        nav.pager aria-label="Pages" {
            span.quiet { (summary) }
            @if links.iter().any(|(_, link)| link.is_some()) {
                @for (label, link) in links {
                    @match link {
                        Some(link) => a.button href=(link) { (label) },
                        None => span.button aria-disabled="true" { (label) },
                    }
                }
            }
        }
    }
}

/// A search field that sends `q`, and the `hidden` parameters, to `action`. The key `/` focuses it.
#[must_use]
pub fn search(action: &str, label: &str, text: &str, hidden: &[(&str, &str)]) -> Markup {
    html! {
        form.search role="search" action=(action) {
            @for (name, value) in hidden { input type="hidden" name=(name) value=(value); }
            input type="search" name="q" value=(text) placeholder=(label) aria-label=(label)
                autocomplete="off" spellcheck="false";
            button { "Search" }
        }
    }
}

/// A choice among views of one thing: the label, the link, and whether it is the current one.
pub fn tabs<'a>(label: &str, choices: impl IntoIterator<Item = (&'a str, Link, bool)>) -> Markup {
    html! {
        nav.tabs aria-label=(label) {
            @for (label, link, is_current) in choices {
                a href=(link) aria-current=[is_current.then_some("true")] { (label) }
            }
        }
    }
}

/// A figure with its label, for a `dl.stats`.
#[must_use]
pub fn stat(label: &str, figure: &str) -> Markup {
    html! { div { dt { (label) } dd { (figure) } } }
}
