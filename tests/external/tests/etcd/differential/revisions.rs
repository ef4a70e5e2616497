//! Translates between the revisions of one server and their ranks.
//!
//! etcd's revision grows by one for each request that changes a key. kvd's skips the other entries of its
//! log, such as a failed comparison or a grant. The rank of a revision is the number of changes up to it.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::step::{for_each_field, number};

/// The distance of a revision that no sequence reaches.
const FAR: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct Revisions {
    /// The revision of each change in this sequence, by rank.
    changes: Vec<i64>,
    /// The highest revision in a header.
    newest: i64,
}

impl Revisions {
    pub(super) const fn newest(&self) -> i64 {
        self.newest
    }

    /// The revision of the change that was `ago` changes before the last one.
    pub(super) fn change(&self, ago: usize) -> i64 {
        self.changes[self.changes.len() - 1 - ago]
    }

    /// The rank of a placeholder such as `@2`.
    pub(super) fn rank_of(&self, placeholder: &Value) -> usize {
        let ago = placeholder.as_str().and_then(|text| text.trim_matches(['@', '+']).parse().ok());
        (self.changes.len() - 1).saturating_sub(ago.unwrap_or(0))
    }

    /// Notes the revision in the header of an answer.
    pub(super) fn observe(&mut self, revision: i64, is_change: bool) -> Result<()> {
        if is_change {
            ensure!(revision > self.newest, "a change has revision {revision}, after {}", self.newest);
            self.changes.push(revision);
        }
        self.newest = self.newest.max(revision);
        Ok(())
    }

    /// Replaces the placeholders of a request:
    ///
    /// - `@2`: the revision of the second change before the last one, or of the first if there are fewer
    /// - `@2+`: the highest revision with the same rank, which for kvd may be in a gap
    /// - `@next`: the revision after the newest
    /// - `@future`: a revision far ahead
    pub(super) fn resolve(&self, request: &mut Value) {
        for_each_field(request, &mut |_, field| {
            let Some(placeholder) = field.as_str().and_then(|text| text.strip_prefix('@')) else { return };
            let rank = self.rank_of(field);
            *field = match placeholder {
                "next" => self.newest + 1,
                "future" => self.newest + FAR,
                _ if placeholder.ends_with('+') => {
                    self.changes.get(rank + 1).map_or(self.newest, |next| next - 1)
                }
                _ => self.changes[rank],
            }
            .into();
        });
    }

    /// Replaces the revisions of an answer by their ranks. None may be in a gap.
    pub(super) fn rank(&self, answer: &mut Value) {
        for_each_field(answer, &mut |name, field| {
            if !name.ends_with("revision") {
                return;
            }
            let revision = number(field);
            *field = match self.changes.binary_search(&revision) {
                Ok(rank) => rank.into(),
                Err(_) => format!("{revision}, which is no change's").into(),
            };
        });
    }
}
