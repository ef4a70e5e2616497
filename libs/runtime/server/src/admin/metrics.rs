//! The metrics that all programs of this project have: the build, the log, and the use of the process.

use std::fmt;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use quorumkv_secure::Security;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::logging::dropped_lines;

/// Adds the metrics of this process, which was `started` then, under the names that Prometheus' own libraries
/// use.
pub fn register_process(registry: &mut Registry, started: SystemTime) {
    registry.register_collector(Box::new(Process { started }));
}

/// Adds `build_info` with the version and the commit of a program.
pub fn register_build(registry: &mut Registry, version: &'static str, commit: &'static str) {
    let labels = vec![("version", version), ("commit", commit)];
    registry.register("build", "The version of this program", Info::new(labels));
}

/// Adds `build_info` and `dropped_log_lines_total` to the registry that has the prefix of a program.
pub(super) fn register_program(registry: &mut Registry, version: &'static str, commit: &'static str) {
    register_build(registry, version, commit);
    registry.register_collector(Box::new(DroppedLogLines));
}

/// Adds the metrics of TLS and logins, if the server has any security setting.
pub(super) fn register_security(registry: &mut Registry, security: &Security) {
    if security.settings().has_files() || security.login() != quorumkv_secure::Mode::Off {
        registry.register_collector(Box::new(SecurityMetrics(security.clone())));
    }
}

#[derive(Debug)]
struct SecurityMetrics(Security);

impl Collector for SecurityMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let figures = self.0.statistics();
        for (name, help, value) in [
            ("security_plain_connections", "Open connections without TLS", figures.plain_connections),
            (
                "security_anonymous_connections",
                "Open connections without a login",
                figures.anonymous_connections,
            ),
        ] {
            ConstGauge::new(value).add(&mut encoder, name, help, None)?;
        }
        for (name, help, value) in [
            ("security_failed_handshakes", "TLS handshakes that failed", figures.failed_handshakes),
            ("security_failed_logins", "Logins that failed", figures.failed_logins),
            ("security_refusals", "Connections and requests that lacked a right", figures.refusals),
            ("security_failed_reloads", "Changed files that could not be loaded", figures.failed_reloads),
            (
                "security_dropped_audit_records",
                "Audit records that were not written",
                figures.dropped_audit_records,
            ),
        ] {
            ConstCounter::new(value).add(&mut encoder, name, help, None)?;
        }
        let Some(expiry) = figures.certificate_expiry else { return Ok(()) };
        let seconds = expiry.duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
        let help = "When this server's certificate or its authority expires, since 1970";
        ConstGauge::new(seconds).add(
            &mut encoder,
            "security_certificate_expiry_time",
            help,
            Some(&Unit::Seconds),
        )
    }
}

#[derive(Debug)]
struct DroppedLogLines;

impl Collector for DroppedLogLines {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Log lines that were dropped because stderr did not accept them";
        ConstCounter::new(dropped_lines()).add(&mut encoder, "dropped_log_lines", help, None)
    }
}

#[derive(Debug)]
struct Process {
    started: SystemTime,
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut add = |name, help, unit, metric: &dyn Encodable| metric.add(&mut encoder, name, help, unit);
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu_s = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        add("process_cpu", "Processor time used", Some(&Unit::Seconds), &ConstCounter::new(cpu_s))?;
        let started = self.started.duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
        add("process_start_time", "Start, since 1970", Some(&Unit::Seconds), &ConstGauge::new(started))?;
        if let Some(bytes) = resident_bytes() {
            add("process_resident_memory", "Memory in use", Some(&Unit::Bytes), &ConstGauge::new(bytes))?;
        }
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            // One of them is open for this count.
            let open = i64::try_from(files.count()).unwrap_or(i64::MAX) - 1;
            add("process_open_fds", "Open files", None, &ConstGauge::new(open))?;
        }
        let most = getrlimit(Resource::Nofile).current.and_then(|most| i64::try_from(most).ok());
        add("process_max_fds", "The most files that may be open", None, &ConstGauge::new(most.unwrap_or(-1)))
    }
}

/// A metric with its own description.
trait Encodable {
    fn add(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
    ) -> fmt::Result;
}

impl<M: EncodeMetric> Encodable for M {
    fn add(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
    ) -> fmt::Result {
        self.encode(encoder.encode_descriptor(name, help, unit, self.metric_type())?)
    }
}

/// The second field of `statm` counts pages.
fn resident_bytes() -> Option<i64> {
    let pages: i64 = fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * i64::try_from(rustix::param::page_size()).ok()?)
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn the_process_tells_what_it_uses_under_the_usual_names() {
        let mut registry = Registry::default();
        register_process(&mut registry, SystemTime::now());
        register_program(registry.sub_registry_with_prefix("kvd"), "1.2.3", "abc");
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for name in [
            "process_cpu_seconds_total ",
            "process_start_time_seconds ",
            "process_resident_memory_bytes ",
            "process_open_fds ",
            "process_max_fds ",
            "kvd_build_info{version=\"1.2.3\",commit=\"abc\"} 1",
        ] {
            let line = text.lines().find(|line| line.starts_with(name));
            let line = line.unwrap_or_else(|| panic!("no {name} in\n{text}"));
            let value: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
            assert!(value > 0.0, "{line}");
        }
    }
}
