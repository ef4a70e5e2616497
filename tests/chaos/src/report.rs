//! The report of a run, as text or JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use quorumkv_checker::transactional::Coverage;
use quorumkv_checker::{Checked, Operation};
use serde::Serialize;

use crate::faults::{Kind, Record};
use crate::load::CACHE_MIB;
use crate::recorder::{Rate, tally};

/// The maximum number of node messages to show.
const TEXTS_SHOWN: usize = 12;

/// How often each kind was skipped, and why.
pub(crate) type Skipped = BTreeMap<(Kind, &'static str), u64>;

/// The report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The seed of the fault schedule.
    pub seed: u64,
    /// The initial number of nodes.
    pub nodes: usize,
    /// How long it took, in seconds.
    pub took_s: u64,
    /// Whether it was interrupted.
    pub interrupted: bool,
    /// The number of faults.
    pub faults: u64,
    /// Faults by their kinds.
    pub kinds: BTreeMap<&'static str, KindStatistics>,
    /// Operations by action and outcome.
    pub operations: BTreeMap<&'static str, BTreeMap<&'static str, u64>>,
    /// The rate of those operations between the first fault and the last.
    pub rate: Rate,
    /// The state at the end, if all nodes have the same.
    pub state: Option<StateSummary>,
    /// Recovery statistics of the quiet periods.
    pub calm: QuietStatistics,
    /// How nodes exited on their own or because of a disk fault, with counts.
    pub ends: BTreeMap<String, u64>,
    /// Why nodes detected data loss and restarted with a new identity, with counts.
    pub losses: BTreeMap<String, u64>,
    /// What was done about Apache ZooKeepers that did not rejoin their ensemble, with counts.
    pub zookeeper_repairs: BTreeMap<String, u64>,
    /// The result of checking the history.
    pub checked: Option<Checked>,
    /// Whether the cluster kept history.
    pub keeps_history: bool,
    /// What the check of transactions, watches, leases and the lock has covered, on each port where it passed.
    pub transactional: BTreeMap<&'static str, Coverage>,
    /// The contradiction in the history, if any.
    pub violation: Option<String>,
    /// The other problems.
    pub problems: Vec<String>,
}

/// The size of the state.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct StateSummary {
    /// The number of keys.
    pub keys: usize,
    /// The size of their current values.
    pub bytes: usize,
    /// The size of the history that compactions have left.
    pub history_bytes: u64,
    /// The number of log entries that were applied.
    pub version: u64,
}

/// The statistics of one kind of fault.
#[derive(Clone, Default, Debug, Serialize)]
pub struct KindStatistics {
    /// The number of faults.
    pub faults: u64,
    /// How often this kind was skipped.
    pub skipped: u64,
    /// The reasons, with counts.
    pub skips: BTreeMap<&'static str, u64>,
    /// How long they lasted, on average, in milliseconds.
    pub mean_ms: u64,
    /// The longest gap between acknowledged writes that overlaps one of them, in milliseconds. Other faults
    /// may have been active too.
    pub longest_without_write_ms: u64,
}

/// The statistics of the quiet periods.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct QuietStatistics {
    /// The number of quiet periods.
    pub times: usize,
    /// The maximum time from the end of the last fault until every node served, in milliseconds.
    pub longest_ms: u64,
    /// The median of the same.
    pub median_ms: u64,
}

impl Report {
    pub(crate) fn new(seed: u64, nodes: usize, took: Duration, interrupted: bool) -> Self {
        Self {
            seed,
            nodes,
            took_s: took.as_secs(),
            interrupted,
            faults: 0,
            kinds: BTreeMap::new(),
            operations: BTreeMap::new(),
            calm: QuietStatistics::default(),
            ends: BTreeMap::new(),
            losses: BTreeMap::new(),
            zookeeper_repairs: BTreeMap::new(),
            checked: None,
            keeps_history: false,
            rate: Rate::default(),
            state: None,
            transactional: BTreeMap::new(),
            violation: None,
            problems: Vec::new(),
        }
    }

    /// Whether the run passed.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violation.is_none() && self.problems.is_empty()
    }

    pub(crate) fn count_faults(&mut self, kinds: &[Kind], records: &[Record], skipped: &Skipped) {
        self.faults = records.len() as u64;
        self.kinds = kinds.iter().map(|kind| (kind.name(), KindStatistics::default())).collect();
        for record in records {
            let of_kind = self.kinds.entry(record.kind).or_default();
            of_kind.faults += 1;
            of_kind.mean_ms += record.to_ms - record.from_ms;
            of_kind.longest_without_write_ms =
                of_kind.longest_without_write_ms.max(record.longest_without_write_ms);
        }
        for of_kind in self.kinds.values_mut() {
            of_kind.mean_ms = of_kind.mean_ms.checked_div(of_kind.faults).unwrap_or(0);
        }
        for (&(kind, why), &count) in skipped {
            let of_kind = self.kinds.entry(kind.name()).or_default();
            of_kind.skipped += count;
            of_kind.skips.insert(why, count);
        }
    }

    pub(crate) fn count_operations(&mut self, operations: &[Operation], checked: Result<Checked, String>) {
        self.operations = tally(operations);
        match checked {
            Ok(checked) => {
                self.problems.extend(undecided(&checked));
                self.checked = Some(checked);
            }
            Err(violation) => self.violation = Some(violation),
        }
    }

    pub(crate) fn recoveries(&mut self, recoveries: &[Duration]) {
        let mut sorted = recoveries.to_vec();
        sorted.sort_unstable();
        let ms = |time: Option<&Duration>| {
            time.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
        };
        self.calm = QuietStatistics {
            times: sorted.len(),
            longest_ms: ms(sorted.last()),
            median_ms: ms(sorted.get(sorted.len() / 2)),
        };
    }

    fn faults_table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(["fault", "times", "skipped", "lasted, mean", "longest without a write"]);
        let seconds = |ms: u64| format!("{:.1} s", Duration::from_millis(ms).as_secs_f64());
        for (name, of_kind) in &self.kinds {
            table.add_row([
                (*name).to_owned(),
                of_kind.faults.to_string(),
                of_kind.skipped.to_string(),
                seconds(of_kind.mean_ms),
                seconds(of_kind.longest_without_write_ms),
            ]);
        }
        align_numbers(&mut table);
        table
    }

    fn operations_table(&self) -> Table {
        const OUTCOMES: [&str; 4] = ["ok", "mismatch", "failed", "unknown"];
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(["operation", OUTCOMES[0], OUTCOMES[1], OUTCOMES[2], OUTCOMES[3]]);
        for (name, outcomes) in &self.operations {
            let count = |outcome| outcomes.get(outcome).copied().unwrap_or(0).to_string();
            let counts = OUTCOMES.map(count);
            table.add_row([(*name).to_owned()].into_iter().chain(counts));
        }
        align_numbers(&mut table);
        table
    }
}

/// The absence of a contradiction proves nothing if the search was incomplete.
fn undecided(checked: &Checked) -> Option<String> {
    let keys = checked.undecided_keys.join(", ");
    (checked.undecided > 0)
        .then(|| format!("the linearizability check of {keys} would take too long: the result is unknown"))
}

fn align_numbers(table: &mut Table) {
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
}

/// The most frequent of some texts.
fn counted(f: &mut Formatter<'_>, what: &str, texts: &BTreeMap<String, u64>) -> fmt::Result {
    if texts.is_empty() {
        return Ok(());
    }
    writeln!(f, "{what}:")?;
    let mut texts: Vec<_> = texts.iter().collect();
    texts.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    for (text, count) in texts.iter().take(TEXTS_SHOWN) {
        writeln!(f, "  {count} × {text}")?;
    }
    writeln!(f)
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n\n{}\n", self.faults_table(), self.operations_table())?;
        let skips = self.kinds.iter().flat_map(|(name, of_kind)| {
            of_kind.skips.iter().map(move |(why, &count)| (format!("{name}: {why}"), count))
        });
        counted(f, "skipped faults", &skips.collect())?;
        counted(f, "nodes exited on their own", &self.ends)?;
        counted(f, "nodes detected data loss and took a new identity", &self.losses)?;
        counted(f, "repairs of the ZooKeeper ensemble", &self.zookeeper_repairs)?;
        let QuietStatistics { times, longest_ms, median_ms } = self.calm;
        writeln!(
            f,
            "{} faults in {} s (seed {}, {} nodes); {times} quiet periods: all nodes served after {median_ms} ms (median), {longest_ms} ms (longest)",
            self.faults, self.took_s, self.seed, self.nodes
        )?;
        writeln!(f, "{} operations a second, outages included; {} at most", self.rate.mean, self.rate.peak)?;
        if let Some(StateSummary { keys, bytes, history_bytes, version }) = self.state {
            let (mib, history) = (bytes >> 20, history_bytes >> 20);
            writeln!(
                f,
                "{keys} keys with {mib} MiB at version {version}; history {history} MiB, cache {CACHE_MIB} MiB"
            )?;
        }
        for (port, Coverage { transactions, recovered, reads, events, leases, expiries, locks, .. }) in
            &self.transactional
        {
            writeln!(
                f,
                "strictly serializable on the {port} port, history {}: {transactions} transactions ({recovered} unanswered), {reads} reads, \
                 {events} events, {leases} leases ({expiries} expired), {locks} locks",
                if self.keeps_history { "on" } else { "off" }
            )?;
        }
        for problem in &self.problems {
            writeln!(f, "WRONG: {problem}")?;
        }
        match (&self.violation, &self.checked) {
            (Some(violation), _) => writeln!(f, "NOT LINEARIZABLE: {violation}"),
            (None, Some(checked)) => writeln!(
                f,
                "linearizable: {} operations on {} keys; searched {}, undecided {}",
                checked.operations, checked.keys, checked.searched, checked.undecided
            ),
            (None, None) => writeln!(f, "the history was not checked"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        Report::new(1, 3, Duration::from_secs(1), false)
    }

    #[test]
    fn an_undecided_key_is_no_success() {
        let mut good = report();
        good.count_operations(&[], Ok(Checked::default()));
        assert!(good.is_good());
        let mut open = report();
        let undecided_keys = vec!["era-00003/key-2".to_owned()];
        open.count_operations(&[], Ok(Checked { undecided: 1, undecided_keys, ..Checked::default() }));
        assert!(!open.is_good() && open.violation.is_none());
        assert!(open.to_string().contains("WRONG: the linearizability check of era-00003/key-2"), "{open}");
    }

    #[test]
    fn skipped_faults_are_reported_with_reasons() {
        let mut report = report();
        let skipped = [((Kind::Wipe, "a voter is down"), 2), ((Kind::Wipe, "claimed by another fault"), 1)];
        report.count_faults(&[Kind::Wipe], &[], &Skipped::from(skipped));
        assert_eq!(report.kinds["lost-disk"].skipped, 3);
        assert!(report.to_string().contains("2 × lost-disk: a voter is down"), "{report}");
    }
}
