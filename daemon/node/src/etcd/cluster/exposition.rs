//! Writes Prometheus' text format as etcd does. The encoder of the admin port cannot: etcd has gauges whose names end
//! in `_total`, and queries name its buckets as `le="1"`, not `le="1.0"`.

use std::time::{Duration, SystemTime};

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::registry::Registry;
use quorumkv_links::traffic::Durations;
use quorumkv_server::admin::register_process;

use crate::metrics::seconds;

/// A page of metrics. Labels are given as they are printed, without the braces.
#[derive(Debug, Default)]
pub(super) struct Page {
    text: String,
    /// The family to which samples are added.
    family: &'static str,
}

impl Page {
    pub(super) fn gauge(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "gauge", help)
    }

    pub(super) fn counter(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "counter", help)
    }

    pub(super) fn histogram(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "histogram", help)
    }

    /// Adds the only sample of the family.
    pub(super) fn value(&mut self, value: impl Into<u64>) {
        self.sample("", value);
    }

    pub(super) fn sample(&mut self, labels: &str, value: impl Into<u64>) {
        self.line("", labels, &value.into().to_string());
    }

    pub(super) fn durations(&mut self, labels: &str, durations: &Durations) {
        let (comma, mut total) = (if labels.is_empty() { "" } else { "," }, 0);
        for &(bound, count) in &durations.buckets {
            total += count;
            let bound = if bound == Duration::MAX { "+Inf".to_owned() } else { seconds(bound).to_string() };
            self.line("_bucket", &format!("{labels}{comma}le=\"{bound}\""), &total.to_string());
        }
        self.line("_sum", labels, &seconds(durations.sum).to_string());
        self.line("_count", labels, &total.to_string());
    }

    /// Ends the page with the metrics of this process, which was `started` then.
    pub(super) fn finish(mut self, started: SystemTime) -> String {
        let (mut registry, mut process) = (Registry::default(), String::new());
        register_process(&mut registry, started);
        encode_registry(&mut process, &registry).expect("writing to a string cannot fail");
        // OpenMetrics has units, and describes the one counter without its suffix.
        let process = process.replace("process_cpu_seconds ", "process_cpu_seconds_total ");
        self.text.extend(process.split_inclusive('\n').filter(|line| !line.starts_with("# UNIT")));
        self.text
    }

    fn begin(&mut self, name: &'static str, kind: &str, help: &str) -> &mut Self {
        self.family = name;
        self.text.extend(["# HELP ", name, " ", help, ".\n# TYPE ", name, " ", kind, "\n"]);
        self
    }

    fn line(&mut self, suffix: &str, labels: &str, value: &str) {
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        self.text.extend([self.family, suffix, open, labels, close, " ", value, "\n"]);
    }
}
