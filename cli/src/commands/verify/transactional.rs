//! The second workload of a run: transactions, watches, leases and a lock.

use std::time::Duration;

use quorumkv_checker::transactional::{self, Anomaly, Coverage, History, Tolerance};
use quorumkv_client::Client;
use quorumkv_workload::{Settings, Workload};
use serde::Serialize;

use super::arguments::{VerifyArguments, WorkloadChoice};
use crate::exit::Failure;
use crate::options::ClientOptions;

/// Clocks that NTP disciplines differ by far less. A healthy leader ends a lease within a fraction of a second.
const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 1, expiry_delay: 5_000_000_000 };

/// What is not checked on a cluster without history.
const NEEDS_HISTORY: &str =
    "reads at old versions, gets in writing transactions and previous values, because history is off";

/// The workload while it runs, or the reason why it does not.
pub(super) enum Transactional {
    Running(Box<Workload>),
    Skipped(String),
}

/// The result, as it is printed.
#[derive(Serialize, Default)]
pub(super) struct Summary {
    /// `holds`, `violation`, `undecided` or `skipped`.
    verdict: &'static str,
    /// What was not checked, and why.
    left_out: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checked: Option<Coverage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) violation: Option<Box<Anomaly>>,
    /// Why the history could not be checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undecided: Option<String>,
}

impl Transactional {
    /// Starts the workload if the arguments and the cluster permit it.
    pub(super) async fn start(
        options: &ClientOptions,
        arguments: &VerifyArguments,
        client: &Client,
        prefix: &str,
    ) -> Result<Self, Failure> {
        let is_required = match arguments.workload {
            WorkloadChoice::Basic => return Ok(Self::Skipped("of --workload basic".to_owned())),
            WorkloadChoice::Auto => false,
            WorkloadChoice::Full => true,
        };
        let has_history = match client.history_status().await {
            Ok(status) => status.settings.history.is_some(),
            Err(error) if is_required => {
                return Err(Failure::from(error).context("cannot run --workload full"));
            }
            Err(error) => return Ok(Self::Skipped(format!("the cluster does not offer them ({error})"))),
        };
        let duration = Duration::from_secs_f64(arguments.seconds);
        let settings = Settings { prefix: prefix.to_owned(), duration, has_history, seed: fastrand::u64(..) };
        Ok(Self::Running(Box::new(Workload::start(&settings, || options.client(1))?)))
    }

    pub(super) const fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    pub(super) fn stop(&self) {
        if let Self::Running(workload) = self {
            workload.stop();
        }
    }

    /// Completes the history, and checks it.
    pub(super) async fn finish(self, patience: Duration) -> (Summary, Option<History>) {
        let history = match self {
            Self::Running(workload) => workload.finish(patience).await,
            Self::Skipped(why) => {
                let left_out = Some(format!("transactions, watches, leases and locks, because {why}"));
                return (Summary { verdict: "skipped", left_out, ..Summary::default() }, None);
            }
        };
        match history {
            Ok(history) => (Summary::of(&history), Some(history)),
            Err(incomplete) => (Summary::undecided(incomplete.to_string()), None),
        }
    }
}

impl Summary {
    fn of(history: &History) -> Self {
        let base =
            Self { left_out: (!history.has_history).then(|| NEEDS_HISTORY.to_owned()), ..Self::default() };
        match transactional::check(history, TOLERANCE) {
            Ok(coverage) => Self { verdict: "holds", checked: Some(coverage), ..base },
            Err(anomaly) => Self { verdict: "violation", violation: Some(anomaly), ..base },
        }
    }

    pub(super) fn undecided(why: String) -> Self {
        Self { verdict: "undecided", undecided: Some(why), ..Self::default() }
    }

    /// What was checked, left out or violated.
    pub(super) fn sentences(&self) -> impl Iterator<Item = String> {
        let checked = self.checked.map(|Coverage { transactions, reads, watches, events, leases, expiries, locks, .. }| {
            format!(
                "also without a violation: {transactions} transactions, {reads} multi-key reads, {events} events of \
                 {watches} watches, {leases} leases ({expiries} expired), {locks} locks"
            )
        });
        let left_out = self.left_out.iter().map(|what| format!("left out: {what}"));
        checked
            .into_iter()
            .chain(left_out)
            .chain(self.violation.iter().map(|anomaly| format!("VIOLATION: {anomaly}")))
    }
}
