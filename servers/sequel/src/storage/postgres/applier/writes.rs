//! Adds to a pipeline the writes that this server executes for its clients.
//!
//! The front end sends only writes that neither depend on their session, apart from its settings, nor change it.

use super::Applier;
use crate::core::request::{Request, Work};
use crate::core::{Done, Reply};
use crate::storage::postgres::changes::CAPTURES;
use crate::storage::postgres::pipeline::{Capture, Pipeline};
use crate::storage::postgres::values::{array, seed_text};

/// The settings of every write, unless it has its own. The defaults of the applier's session are those for replays.
const DEFAULTS: &[(&str, &str)] = &[
    (CAPTURES, "on"),
    ("sequel.locks", "refuse"),
    ("plan_cache_mode", "auto"),
    ("search_path", "\"$user\", public"),
];

/// What the writes of the current transaction have left.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The edition of the definitions at its start.
    edition: u64,
    /// The settings that are in effect, which the next write need not set again.
    pub(super) settings: Option<Vec<(String, String)>>,
    pub(super) notifications: Vec<(String, String)>,
}

impl Writes {
    pub(super) fn new(edition: u64) -> Self {
        Self { edition, ..Self::default() }
    }

    fn is_outdated(&self, request: &Request) -> bool {
        matches!(&request.work, Work::Write { statements, definitions } if *definitions != self.edition && !statements.is_empty())
    }

    /// The result of a request whose statements, if any, have succeeded with this reply.
    pub(super) fn done(&mut self, request: &Request, reply: Reply) -> Done {
        if let Work::Notify(notifications) = &request.work {
            self.notifications.extend_from_slice(notifications);
        }
        Done::Executed(if self.is_outdated(request) { Reply::OUTDATED } else { reply })
    }
}

impl Applier {
    pub(super) fn write(&mut self, pipeline: &mut Pipeline, request: &Request, position: u64) {
        if request.statements().is_empty() || self.writes.is_outdated(request) {
            return;
        }
        self.history.execute(request, position);
        self.applying = None;
        pipeline.execute("savepoint", &[], Capture::Nothing);
        if self.writes.settings.as_ref() != Some(&request.settings) {
            let own = request.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let settings = DEFAULTS.iter().copied().chain(own);
            let names = array(settings.clone().map(|(name, _)| name));
            let values = array(settings.map(|(_, value)| value));
            // A replay has left a seed that the log reveals.
            pipeline.execute(
                "admit",
                &[Some(&seed_text(rand::random())), Some(&names), Some(&values)],
                Capture::Nothing,
            );
            self.writes.settings = Some(request.settings.clone());
        }
        if self.deferred {
            pipeline.execute("defer", &[], Capture::Nothing);
        }
        for statement in request.statements() {
            self.prepared.execute(pipeline, statement, &request.settings, Capture::Rows);
        }
        if request.setting("statement_timeout").is_some() {
            pipeline.execute("unlimited", &[], Capture::Nothing);
            self.writes.settings = None;
        }
        if self.deferred {
            pipeline.execute("immediate", &[], Capture::Nothing);
        }
        pipeline.execute("release", &[], Capture::Nothing);
    }
}
