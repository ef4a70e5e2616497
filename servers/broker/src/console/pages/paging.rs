//! Numbered pages of the lists that the broker has in memory, and the search in their names.

use maud::{Markup, html};
use quorumkv_web::format::grouped;
use quorumkv_web::query::{Link, Query};
use quorumkv_web::widgets;

/// Maximum number of rows on a page.
const PAGE_ROWS: usize = 50;

/// One page of a list.
pub(super) struct Paged<'a, T> {
    pub(super) rows: &'a [T],
    /// The name of the parameter that holds `number`.
    parameter: &'static str,
    /// Counted from 1.
    number: usize,
    total: usize,
}

impl<'a, T> Paged<'a, T> {
    /// The page that `parameter` asks for, or the nearest one: the list may have shrunk.
    pub(super) fn of(all: &'a [T], query: &Query, parameter: &'static str) -> Self {
        let last = all.len().div_ceil(PAGE_ROWS).max(1);
        let number = query.number(parameter).unwrap_or(1_usize).clamp(1, last);
        let rows = all.chunks(PAGE_ROWS).nth(number - 1).unwrap_or_default();
        Self { rows, parameter, number, total: all.len() }
    }

    /// The links to the neighbouring pages of `list`, if there are any.
    pub(super) fn pager(&self, list: &Link) -> Markup {
        let before = (self.number - 1) * PAGE_ROWS;
        let until = before + self.rows.len();
        let summary = format!("{}–{} of {}", grouped(before + 1), grouped(until), grouped(self.total));
        let link = |number: usize| list.clone().with(self.parameter, number.to_string());
        let previous = (self.number > 1).then(|| link(self.number - 1));
        let next = (until < self.total).then(|| link(self.number + 1));
        html! {
            @if self.total > PAGE_ROWS {
                (widgets::pager(&summary, &[("Previous", previous), ("Next", next)]))
            }
        }
    }
}

/// The items whose name contains `search`, in any case.
pub(super) fn matching<'a, T>(all: &'a [T], search: &str, name: impl Fn(&T) -> &str) -> Vec<&'a T> {
    let needle = search.to_lowercase();
    all.iter().filter(|item| needle.is_empty() || name(item).to_lowercase().contains(&needle)).collect()
}
