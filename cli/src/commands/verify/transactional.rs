//! The second workload of a run: transactions, watches, leases and a lock.

use std::time::Duration;

use quorumkv_checker::transactional::{self, Anomaly, Coverage, History, Tolerance};
use quorumkv_client::{Client, Op, RequestError, Txn};
use quorumkv_workload::{Settings, Workload};
use serde::Serialize;

use super::arguments::{VerifyArguments, WorkloadChoice};
use super::dev;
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
    /// Starts the workload if the arguments and the cluster permit it. Unless the user has asked for it, it does
    /// not enable protocol version 4, because that rules out a rollback to an older release.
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
        let may_enable = is_required || dev::is_dev_cluster(&options.endpoints);
        let has_history = match prepare(client, prefix, may_enable).await {
            Ok(Some(has_history)) => has_history,
            Ok(None) => {
                let why = "they would enable protocol version 4, which rules out a rollback (--workload full does that)";
                return Ok(Self::Skipped(why.to_owned()));
            }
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

/// Returns whether the cluster keeps history; `None` if it has not enabled protocol version 4 and must not.
async fn prepare(client: &Client, prefix: &str, may_enable: bool) -> Result<Option<bool>, RequestError> {
    let settings = client.history_status().await?.settings;
    if settings.protocol == 0 {
        if !may_enable {
            return Ok(None);
        }
        // It changes no key, and is refused if a member runs an older release.
        client.txn(Txn::new().then([Op::delete(prefix)])).await?;
    }
    Ok(Some(settings.history.is_some()))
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
