//! Adds the statements of a request from the log to a pipeline, between those that isolate it from other requests.

use super::Applier;
use crate::core::Moment;
use crate::core::request::{Request, Work};
use crate::core::turn::Context;
use crate::sql::begins_with;
use crate::storage::postgres::pipeline::{Capture, Pipeline};
use crate::storage::postgres::plans::plan_cache_mode;
use crate::storage::postgres::values::{array, seed_text, time_text};

/// The names and the values of settings, as arrays.
fn arrays(plans: Option<(&str, &str)>, settings: &[(String, String)]) -> (String, String) {
    let settings =
        plans.into_iter().chain(settings.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    (array(settings.clone().map(|(name, _)| name)), array(settings.map(|(_, value)| value)))
}

fn may_add_enum_value(sql: &str) -> bool {
    begins_with(sql, &["alter", "call", "do"]) && {
        let text = sql.to_ascii_lowercase();
        ["type", "add", "value"].iter().all(|word| text.contains(word))
    }
}

impl Applier {
    pub(super) fn execute(
        &mut self,
        pipeline: &mut Pipeline,
        request: &Request,
        moment: Moment,
        wanted: bool,
    ) {
        // The changes of a turn never fail as a result, and need none of the precautions for equal outcomes.
        let is_changes = matches!(request.work, Work::Changes(_));
        if self.savepoints && !is_changes {
            pipeline.execute("savepoint", &[], Capture::Nothing);
        }
        let script = if let Work::Script(script) | Work::Changes(script) = &request.work {
            Some(script)
        } else {
            None
        };
        let time = time_text(script.map_or(moment.time, |script| script.time));
        let plans = if is_changes { None } else { plan_cache_mode(request) };
        let (names, values) = arrays(plans, &request.settings);
        self.history.execute(request, moment.position);
        // Only such a transaction can make deferrable constraints that are not known yet.
        let has_deferred = self.deferred || self.history.began_fresh();
        let seed = seed_text(moment.seed);
        // PostgreSQL discards all plans when the replication role changes, so it stays from one write to the next.
        let has_only_rows = is_changes && !request.needs_own_transaction();
        if !has_only_rows || self.applying.as_ref() != Some(&request.settings) {
            pipeline.execute(
                "request",
                &[Some(&time), Some(&seed), Some(&names), Some(&values)],
                Capture::Nothing,
            );
            self.applying = has_only_rows.then(|| request.settings.clone());
            has_only_rows
                .then(|| pipeline.execute("keep settings", &[Some(&names), Some(&values)], Capture::Nothing));
        }
        // A script has a transaction of its own, in which all constraints have their initial mode.
        if has_deferred && script.is_none() {
            pipeline.execute("defer", &[], Capture::Nothing);
        }
        let capture = if wanted || request.name.is_some() { Capture::Rows } else { Capture::Tag };
        if request.redefines() && !is_changes {
            pipeline.execute("note", &[], Capture::Nothing);
        }
        let mut settings = &request.settings;
        for at in 0..=request.statements().len() {
            if let Some(Context { seed, settings: new }) = script.and_then(|script| script.contexts.get(&at))
            {
                settings = new.as_ref().unwrap_or(settings);
                let (names, values) = new.as_ref().map(|new| arrays(plans, new)).unzip();
                let arguments = [Some(&time), Some(&seed_text(*seed)), names.as_ref(), values.as_ref()];
                pipeline.execute(
                    "context",
                    &arguments.map(|text| text.map(String::as_str)),
                    Capture::Nothing,
                );
            }
            let Some(statement) = request.statements().get(at) else { break };
            // PostgreSQL 17 lets a transaction use a value that it adds to a new enum, unless it has a savepoint.
            // Whether a request has one differs between servers, so this statement always does.
            let nests = !is_changes && may_add_enum_value(&statement.sql);
            nests.then(|| pipeline.execute("nest", &[], Capture::Nothing));
            self.prepared.execute(pipeline, statement, settings, capture);
            nests.then(|| pipeline.execute("unnest", &[], Capture::Nothing));
            if let Some(data) = script.and_then(|script| script.inputs.get(&at)) {
                pipeline.copy(data);
            }
            if statement.redefines() {
                // PL/pgSQL keeps the types of NEW's fields in its plans, on servers that have run it.
                pipeline.execute("replan", &[], Capture::Nothing);
            }
            if begins_with(&statement.sql, &["reset"]) {
                pipeline.execute("clock", &[Some(&time)], Capture::Nothing);
            }
            if self.was_cancelled {
                pipeline.execute("unlimited", &[], Capture::Nothing);
            }
        }
        if !is_changes {
            self.end_request(pipeline, request, has_deferred);
        }
    }

    fn end_request(&self, pipeline: &mut Pipeline, request: &Request, has_deferred: bool) {
        if request.redefines() {
            pipeline.execute("warn", &[], Capture::Notices);
        }
        if has_deferred || self.has_failed_late {
            pipeline.execute("immediate", &[], Capture::Nothing);
        }
        if self.savepoints {
            // If the next request fails, the session waits with the settings of this one.
            pipeline.execute("no idle limit", &[], Capture::Nothing);
            pipeline.execute("release", &[], Capture::Nothing);
        }
    }
}
