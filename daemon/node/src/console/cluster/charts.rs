//! Draws the throughput and the latency of the whole cluster.

use std::time::Duration;

use maud::{Markup, html};
use quorumkv_web::format::{duration, grouped};

use crate::console::reports::ClusterReport;
use crate::console::traffic::{SAMPLES, Sample};

/// The height of a chart in its own coordinates. Its width is the number of seconds.
const HEIGHT: u64 = 1_000;

/// A chart spans at least this many seconds.
const MIN_SECONDS: usize = 60;

/// The meaning of a zero in a chart. A second without requests has no latency.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Zero {
    IsValue,
    IsGap,
}

/// A series with its label, its tone, and its value in a sample.
type Series = (&'static str, &'static str, fn(&Sample) -> u64);

/// The samples of all nodes as one series, the newest first: the sum of the reads, and the highest latency.
/// They are aligned by their age, so the nodes' clocks do not matter.
pub(super) fn merged(cluster_report: &ClusterReport) -> Vec<Sample> {
    let mut merged: Vec<Sample> = Vec::new();
    for (report, received) in cluster_report.members.iter().filter_map(|finding| finding.report.as_ref()) {
        // A report of the cluster waits for up to a second for its slowest member.
        let age = cluster_report
            .finished
            .saturating_duration_since(*received)
            .saturating_sub(Duration::from_millis(500));
        let age = usize::try_from(age.as_secs()).unwrap_or(SAMPLES);
        for (at, sample) in (age..SAMPLES).zip(&report.traffic) {
            merged.resize(merged.len().max(at + 1), Sample::default());
            let all = &mut merged[at];
            all.commits = all.commits.max(sample.commits);
            all.reads = all.reads.saturating_add(sample.reads);
            all.read_us = all.read_us.max(sample.read_us);
            all.write_us = all.write_us.max(sample.write_us);
        }
    }
    merged
}

pub(super) fn draw(samples: &[Sample]) -> Markup {
    let rates: [Series; 2] = [("Writes", "accent", |s| s.commits), ("Reads", "good", |s| s.reads)];
    let times: [Series; 2] = [("Writes", "accent", |s| s.write_us), ("Reads", "good", |s| s.read_us)];
    let time = |us| if us == 0 { "–".to_owned() } else { duration(Duration::from_micros(us)) };
    html! {
        div.columns #charts {
            (chart("Throughput", "per second", samples, rates, Zero::IsValue, grouped))
            (chart("Latency", "p99, slowest node", samples, times, Zero::IsGap, time))
        }
    }
}

fn chart(
    title: &str,
    unit: &str,
    samples: &[Sample],
    series: [Series; 2],
    zero: Zero,
    show: fn(u64) -> String,
) -> Markup {
    let highest = series.iter().flat_map(|(.., value)| samples.iter().map(value)).max().unwrap_or(0);
    let top = round_up(highest);
    let width = samples.len().max(MIN_SECONDS);
    html! {
        section.card {
            div.bar {
                h2 { (title) " " small { (unit) } }
                div.row { @for (label, tone, value) in series {
                    span.legend { span.dot.(tone) {} (label) " " b { (show(samples.first().map_or(0, value))) } }
                } }
            }
            div.chart {
                div.scale { @if highest > 0 { span { (show(top)) } span { (show(top / 2)) } } span { "0" } }
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                    aria-label={ (title) ": at most " (show(highest)) } {
                    path.grid d={ "M0 0H" (width) "M0 " (HEIGHT / 2) "H" (width) "M0 " (HEIGHT) "H" (width) } {}
                    @for (_, tone, value) in series {
                        @let values = samples.iter().map(value).enumerate().map(|(age, value)| (width - age, value));
                        (curve(&values.collect::<Vec<_>>(), top, tone, zero))
                    }
                }
                div.period { span { (duration(Duration::from_secs(width as u64))) " ago" } span { "now" } }
            }
        }
    }
}

/// A line through points, and the area below it.
fn curve(points: &[(usize, u64)], top: u64, tone: &str, zero: Zero) -> Markup {
    let point = |&(x, value): &(usize, u64)| format!("{x},{} ", HEIGHT - value.saturating_mul(HEIGHT) / top);
    let runs = points.split(|&(_, value)| value == 0 && zero == Zero::IsGap).filter(|run| !run.is_empty());
    html! {
        g.(tone) { @for run in runs {
            @let line = run.iter().map(point).collect::<String>();
            polygon points={ (run[0].0) "," (HEIGHT) " " (line) (run[run.len() - 1].0) "," (HEIGHT) } {}
            // The repeated first point makes a single one a dot.
            polyline points={ (point(&run[0])) (line) } {}
        } }
    }
}

/// A round number that is at least `value`, and whose half is round too.
fn round_up(value: u64) -> u64 {
    let unit = 10_u64.pow(value.max(10).ilog10());
    let mut steps = [1, 2, 4, 6, 8, 10].into_iter().map(|step| unit.saturating_mul(step));
    steps.find(|&top| top >= value).unwrap_or(u64::MAX)
}
