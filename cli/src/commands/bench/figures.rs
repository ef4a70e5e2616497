//! The results of a load as named numbers.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Map, Value};

use crate::exit::Failure;
use crate::output::{Format, Output, number, text};

/// Results by their names in the output.
pub(super) type Figures = Vec<(&'static str, f64)>;

/// Prints the figures at once. JSON also names the system, if that is known.
pub(super) fn show(system: Option<&str>, figures: Figures, output: &mut Output) -> Result<(), Failure> {
    let figures = figures.into_iter().map(|(name, figure)| (name, (figure * 1000.0).round() / 1000.0));
    if output.format == Format::Json {
        let mut object = Map::from_iter(system.map(|system| ("system".to_owned(), Value::from(system))));
        object.extend(figures.map(|(name, figure)| (name.to_owned(), figure.into())));
        output.json(&object)?;
    } else {
        let rows: Vec<_> = figures.map(|(name, figure)| vec![name.to_owned(), figure.to_string()]).collect();
        output.rows(&[text("FIGURE"), number("VALUE")], &rows)?;
    }
    output.show_now()
}

#[expect(clippy::cast_precision_loss, reason = "figures of a benchmark have few digits")]
pub(super) const fn figure(count: u64) -> f64 {
    count as f64
}

pub(super) fn rate(count: u64, time: Duration) -> f64 {
    (figure(count) / time.as_secs_f64()).round()
}

/// The median and the 99th percentile of latencies in microseconds.
pub(super) fn percentiles(latencies: &Histogram<u64>) -> [(&'static str, f64); 2] {
    [("p50_ms", 0.5), ("p99_ms", 0.99)]
        .map(|(name, quantile)| (name, figure(latencies.value_at_quantile(quantile)) / 1000.0))
}

/// The median and the maximum of some times in milliseconds, under these names.
pub(super) fn median_and_max(names: [&'static str; 2], mut times: Vec<Duration>) -> Figures {
    times.sort_unstable();
    let chosen = times.get(times.len() / 2).into_iter().chain(times.last());
    names.into_iter().zip(chosen.map(|time| time.as_secs_f64() * 1000.0)).collect()
}
