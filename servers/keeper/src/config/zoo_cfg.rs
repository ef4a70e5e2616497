//! The keys of ZooKeeper's `zoo.cfg`, translated to flags.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use quorumkv_server::settings::{Time, expand_path};

use super::ConfigError;
use super::flags::Flags;
use super::properties::Properties;
use crate::core::ensemble::Servers;
use crate::server::{Limits, Whitelist};

/// ZooKeeper's provider of metrics over HTTP, and its default port.
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const PROMETHEUS_PORT: u16 = 7000;

/// The path that the key or the variable `name` has.
pub(super) fn path(name: &str, text: &str) -> Result<PathBuf, ConfigError> {
    expand_path(text).map_err(|_| ConfigError::Value {
        name: name.to_owned(),
        value: text.to_owned(),
        expected: "a full path, because its home directory is unknown, or a folder of that name has data too",
    })
}

/// Fills in the unset flags. Returns warnings that name each ignored key.
pub(super) fn apply(properties: &Properties, flags: &mut Flags) -> Result<Vec<String>, ConfigError> {
    let (mut warnings, mut ignored, mut servers) = (Vec::new(), Vec::new(), Vec::new());
    let mut has_metrics = false;
    for (key, text) in properties {
        let value = Value { key, text };
        // System properties have this prefix, which is optional in the file.
        match key.strip_prefix("zookeeper.").unwrap_or(key) {
            "tickTime" => fill(&mut flags.tick_time, value.time()?),
            "minSessionTimeout" => fill(&mut flags.min_session_timeout, value.time()?),
            "maxSessionTimeout" => fill(&mut flags.max_session_timeout, value.time()?),
            "znode.container.checkIntervalMs" => fill(&mut flags.container_check_interval, value.time()?),
            "dataDir" if flags.data_dir.is_some() => {}
            "dataDir" => flags.data_dir = Some(path(key, text)?),
            "clientPort" => fill(&mut flags.common.port, value.number::<u16>()?),
            "clientPortAddress" => fill(&mut flags.common.host, super::interface::address_of(text)),
            "secureClientPort" => fill(&mut flags.secure_port, value.number::<u16>()?),
            "secureClientPortAddress" => fill(&mut flags.secure_host, super::interface::address_of(text)),
            "metricsProvider.httpPort" => fill(&mut flags.common.admin_port, value.number::<u16>()?),
            "metricsProvider.className" if text == PROMETHEUS => has_metrics = true,
            "metricsProvider.httpHost" => {
                fill(&mut flags.common.admin_host, super::interface::address_of(text));
            }
            "maxClientCnxns" => fill(&mut flags.max_client_cnxns, value.positive()?.unwrap_or(0_usize)),
            "maxCnxns" => fill(&mut flags.common.max_connections, value.positive()?),
            "snapCount" => fill(&mut flags.snapshot_txns, value.positive()?),
            "snapSizeLimitInKb" => fill(&mut flags.snapshot_kib, value.positive()?),
            "reconfigEnabled" => fill(&mut flags.reconfig_enabled, value.boolean()?),
            "readonlymode.enabled" => fill(&mut flags.read_only_mode, value.boolean()?),
            "quorumListenOnAllIPs" => fill(&mut flags.quorum_listen_on_all_ips, value.boolean()?),
            "DigestAuthenticationProvider.superDigest" => fill(&mut flags.super_digest, text.clone()),
            "4lw.commands.whitelist" => fill(&mut flags.four_letter_words, words(text, &mut warnings)),
            "jute.maxbuffer" => fill(&mut flags.jute_maxbuffer, value.packet_limit(&mut warnings)?),
            // See `take_servers`.
            "standaloneEnabled" => {}
            _ if key.starts_with("server.") => servers.push(format!("{key}={text}")),
            _ => ignored.push(key.as_str()),
        }
    }
    fill(&mut flags.common.admin_port, has_metrics.then_some(PROMETHEUS_PORT));
    warnings.extend(take_servers(&servers, properties, flags)?);
    if !ignored.is_empty() {
        // Values are omitted, because they may be passwords.
        warnings.push(format!("these ZooKeeper settings are ignored: {}", ignored.join(", ")));
    }
    Ok(warnings)
}

/// As in ZooKeeper, a list of one server supplies only the client address, unless `standaloneEnabled` is
/// false. Returns a warning in that case.
fn take_servers(
    lines: &[String],
    properties: &Properties,
    flags: &mut Flags,
) -> Result<Option<String>, ConfigError> {
    if lines.is_empty() || flags.servers.is_some() {
        return Ok(None);
    }
    let standalone = properties.get_key_value("standaloneEnabled");
    let standalone = standalone.map(|(key, text)| Value { key, text }.boolean()).transpose()?;
    // One line can hold several servers.
    let text = lines.join(" ");
    let Servers(servers) = text.parse()?;
    if servers.len() > 1 || standalone == Some(false) || flags.id.is_some() {
        flags.servers = Some(text);
        return Ok(None);
    }
    for server in servers.into_values() {
        fill(&mut flags.common.port, server.client_port);
        fill(&mut flags.common.host, server.client_host.as_deref().map(super::interface::address_of));
    }
    Ok(Some("running standalone: the list has one server, and standaloneEnabled is not false".to_owned()))
}

fn fill<T>(flag: &mut Option<T>, value: impl Into<Option<T>>) {
    if flag.is_none() {
        *flag = value.into();
    }
}

/// The known words of a whitelist, and `srvr`, which ZooKeeper always answers.
fn words(text: &str, warnings: &mut Vec<String>) -> String {
    let words = text.split(',').map(str::trim).chain(["srvr"]);
    let (known, unknown): (Vec<_>, Vec<_>) = words.partition(|word| word.parse::<Whitelist>().is_ok());
    if !unknown.is_empty() {
        warnings.push(format!("ignoring unknown four-letter words: {}", unknown.join(", ")));
    }
    known.join(",")
}

pub(super) struct Value<'a> {
    pub(super) key: &'a str,
    pub(super) text: &'a str,
}

impl Value<'_> {
    fn number<T: FromStr>(&self) -> Result<T, ConfigError> {
        self.text.parse().map_err(|_| self.invalid("a number in the valid range"))
    }

    /// In ZooKeeper, 0 or -1 selects the default.
    fn positive<T: FromStr>(&self) -> Result<Option<T>, ConfigError> {
        if self.number::<i64>()? > 0 { self.number().map(Some) } else { Ok(None) }
    }

    fn time(&self) -> Result<Option<Time>, ConfigError> {
        if self.text == "-1" { Ok(None) } else { Ok(Some(Time(Duration::from_millis(self.number()?)))) }
    }

    pub(super) fn boolean(&self) -> Result<bool, ConfigError> {
        self.text.to_ascii_lowercase().parse().map_err(|_| self.invalid("true or false"))
    }

    /// Deployments set this far above their needs, so a value beyond the limit is clamped, not refused.
    fn packet_limit(&self, warnings: &mut Vec<String>) -> Result<u32, ConfigError> {
        let bytes = match self.text.to_ascii_lowercase().strip_prefix("0x") {
            Some(hex) => u32::from_str_radix(hex, 16).map_err(|_| self.invalid("a number of bytes"))?,
            None => self.number()?,
        };
        let largest = Limits::LARGEST_PACKET;
        if bytes > largest {
            warnings.push(format!("jute.maxbuffer is lowered from {bytes} to the maximum of {largest}"));
        }
        Ok(bytes.min(largest))
    }

    fn invalid(&self, expected: &'static str) -> ConfigError {
        ConfigError::Value { name: self.key.to_owned(), value: self.text.to_owned(), expected }
    }
}
