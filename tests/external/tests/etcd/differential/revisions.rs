//! Resolves the placeholders for revisions. With numbers in their place, a sequence could neither be
//! shortened, nor run after another one.

use serde_json::Value;

use super::step::for_each_field;

/// The distance of a revision that no sequence reaches.
const FAR: i64 = 1_000_000;

/// The revisions of one sequence, which are the same on both servers.
pub(super) struct Revisions {
    first: i64,
    pub(super) newest: i64,
    pub(super) compacted: i64,
}

impl Revisions {
    pub(super) const fn starting_at(first: i64) -> Self {
        Self { first, newest: first, compacted: first }
    }

    /// Replaces the placeholders of a request:
    ///
    /// - `@2`: two revisions before the newest, or the first of the sequence if there are fewer
    /// - `@next`: the revision after the newest
    /// - `@future`: a revision far ahead
    pub(super) fn resolve(&self, request: &Value) -> Value {
        let mut request = request.clone();
        for_each_field(&mut request, &mut |_, field| {
            let Some(placeholder) = field.as_str().and_then(|text| text.strip_prefix('@')) else { return };
            *field = match placeholder {
                "next" => self.newest + 1,
                "future" => self.newest + FAR,
                ago => self.first.max(self.newest - ago.parse::<i64>().expect("a number")),
            }
            .into();
        });
        request
    }
}
