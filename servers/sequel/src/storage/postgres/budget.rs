//! Rejects a write that PostgreSQL's planner estimates to be expensive, before it is ordered: it would block
//! all other writes on every server.

use tokio::sync::Mutex;

use super::pipeline::{Capture, Link, Pipeline, PipelineError, Source};
use super::postmaster::Postmaster;
use super::values::first_value;
use crate::core::request::Request;
use crate::sql::{Statement, begins_with};
use crate::wire::Message;

/// The cost limit of a statement, and a connection for estimates.
#[derive(Debug)]
pub struct Budget {
    postmaster: Postmaster,
    limit: u64,
    link: Mutex<Option<Link>>,
}

impl Budget {
    /// `limit` is in the units of `EXPLAIN`. This does not connect.
    #[must_use]
    pub fn new(postmaster: Postmaster, limit: u64) -> Self {
        Self { postmaster, limit, link: Mutex::default() }
    }

    /// Estimates each statement. One without a plan passes, such as DDL, or an insert into a table that its
    /// own request creates.
    ///
    /// # Errors
    ///
    /// A statement exceeds the limit, or the database does not respond.
    pub async fn check(&self, request: &Request) -> Result<(), Message> {
        let statements = request.statements();
        let planned = ["delete", "insert", "merge", "select", "update", "with"];
        for statement in statements.iter().filter(|statement| begins_with(&statement.sql, &planned)) {
            let mut cost = self.cost(request, statement).await;
            if cost.is_err() {
                // The connection may predate a restart of the database.
                cost = self.cost(request, statement).await;
            }
            let cost =
                cost.map_err(|reason| Message::error("57P03", format!("nothing was executed: {reason}")))?;
            if let Some(cost) = cost.filter(|cost| *cost > self.limit as f64) {
                let message =
                    format!("estimated cost {cost:.0} of this write exceeds --max-cost {}", self.limit);
                return Err(Message::error("54001", message).hint(
                    "All other writes would wait for it. Split it into smaller writes, or add an index.",
                ));
            }
        }
        Ok(())
    }

    async fn cost(&self, request: &Request, statement: &Statement) -> Result<Option<f64>, String> {
        // A pipeline is one transaction, so these settings end with it.
        let mut pipeline = Pipeline::default();
        pipeline.prepare("", "SELECT 1 FROM sequel.named WHERE name = $1");
        pipeline.execute("", &[request.name.as_deref()], Capture::Rows);
        pipeline.prepare("", "SELECT pg_catalog.set_config($1, $2, true)");
        let settings = request.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        for (name, value) in settings.chain([("transaction_read_only", "on")]) {
            pipeline.execute("", &[Some(name), Some(value)], Capture::Nothing);
        }
        let sql = format!("EXPLAIN (FORMAT JSON) {}", statement.sql);
        let explain = Statement { sql, results: Vec::new(), describe: false, ..statement.clone() };
        pipeline.execute_for_client(Source::New(""), &explain, Capture::Rows);
        let mut capture = self.link.lock().await;
        let mut link = match capture.take() {
            Some(link) => link,
            None => self.postmaster.open("sequeld estimates").await.map_err(|error| error.to_string())?,
        };
        let answers = link.exchange(pipeline).await;
        if let Some(PipelineError::Lost(reason)) = answers.failure {
            return Err(reason);
        }
        *capture = Some(link);
        if answers.done.first().and_then(first_value).is_some() {
            // The request was executed before, and only its result is looked up.
            return Ok(None);
        }
        let plan = answers.done.last().and_then(first_value);
        let plan: Option<serde_json::Value> = plan.and_then(|text| serde_json::from_slice(&text).ok());
        Ok(plan.and_then(|plan| plan[0]["Plan"]["Total Cost"].as_f64()))
    }
}
