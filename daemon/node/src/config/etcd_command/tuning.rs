//! The settings that have a counterpart among kvd's own: times, limits, the log and the history.

use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use quorumkv_etcd::store::EtcdSettings;
use quorumkv_protocol::history::Retention;
use quorumkv_server::logging::LogFormat;
use quorumkv_server::settings::Time;

use super::error::{CommandError, ensure, invalid};
use super::given::{Given, Variables, variable_of};
use super::syntax;
use crate::config::Compaction;
use crate::config::flags::Flags;

/// kvd's flags for which etcd has none. Their `KVD_…` variables apply in this mode too.
pub(super) const OWN_FLAGS: [&str; 13] = [
    "admin-host",
    "admin-port",
    "audit-log",
    "cache-mib",
    "console-port",
    "etcd-version",
    "log",
    "log-retain-kib",
    "log-segment-kib",
    "max-connections",
    "min-free-mib",
    "read-timeout",
    "state-file-kib",
];

/// The age at which history is compacted if no flag asks for that: a century.
const UNLIMITED_AGE_MS: u64 = 36_525 * 86_400_000;

/// The size of the history if the quota is turned off.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// kvd's flags, without the addresses and the directory.
pub(super) fn flags(given: &Given, variables: &Variables) -> Result<Flags, CommandError> {
    let mut flags = own_flags(variables)?;
    let heartbeat = given.number("heartbeat-interval", u64::MAX).unwrap_or(100);
    let election = given.number("election-timeout", u64::MAX).unwrap_or(1000);
    ensure(heartbeat > 0, "heartbeat-interval", "it must be above 0")?;
    ensure(
        election / 5 >= heartbeat,
        "election-timeout",
        "it must be at least 5 times --heartbeat-interval",
    )?;
    ensure(election <= 50_000, "election-timeout", "it must be at most 50000")?;
    let time = |milliseconds| Some(Time(Duration::from_millis(milliseconds)));
    (flags.heartbeat, flags.failover_timeout) = (time(heartbeat), time(election));
    // An expired session would replace the leader before the election timeout.
    flags.session_timeout = time((2 * election).max(6000));
    flags.max_request_bytes = given.number("max-request-bytes", usize::MAX);
    flags.max_txn_ops = given.number("max-txn-ops", usize::MAX);
    flags.console_port.get_or_insert(0);
    let common = &mut flags.common;
    common.admin_port.get_or_insert(0);
    common.admin_host.get_or_insert_with(|| "localhost".to_owned());
    common.log.get_or_insert(log_level(given)?);
    let is_text = given.text("log-format") == Some("console") || given.text("logger") == Some("capnslog");
    common.log_format = Some(if is_text { LogFormat::Human } else { LogFormat::Json });
    common.insecure = Some(true);
    // In etcd, only the role root makes an administrator.
    common.security.admins = Some(String::new());
    Ok(flags)
}

fn own_flags(variables: &Variables) -> Result<Flags, CommandError> {
    let mut flags = Flags::default();
    for flag in OWN_FLAGS {
        let variable = variable_of("KVD", flag);
        let Some(value) = variables.get(&variable).filter(|value| !value.is_empty()) else { continue };
        Flags::augment_args(Command::new("kvd"))
            .try_get_matches_from(["kvd", &format!("--{flag}={value}")])
            .and_then(|matches| flags.update_from_arg_matches(&matches))
            .map_err(|_| CommandError::Variable {
                variable,
                problem: format!("invalid value {value:?}: see --{flag} in `kvd --help`"),
            })?;
    }
    Ok(flags)
}

fn log_level(given: &Given) -> Result<String, CommandError> {
    let level = given.text("log-level").unwrap_or("info").to_ascii_lowercase();
    match &*level {
        _ if given.is_on("debug") => Ok("debug".to_owned()),
        "debug" | "info" | "warn" | "warning" | "error" => Ok(level),
        "dpanic" | "panic" | "fatal" => Ok("error".to_owned()),
        _ => Err(invalid("log-level", "it must be debug, info, warn, error, panic or fatal")),
    }
}

pub(super) fn settings(given: &Given) -> EtcdSettings {
    // A lease has to outlast an election, so etcd grants at least one and a half timeouts.
    let election_ms = given.number("election-timeout", u32::MAX).unwrap_or(1000);
    let min_lease_ttl = i64::from(election_ms.saturating_mul(3).div_ceil(2000));
    let quota_bytes = match given.number("quota-backend-bytes", i64::MAX) {
        None | Some(0) => Retention::default().max_bytes.cast_signed(),
        Some(..0) => i64::MAX,
        Some(bytes) => bytes,
    };
    EtcdSettings {
        min_lease_ttl,
        quota_bytes,
        is_strict: given.switch("strict-reconfig-check") != Some(false),
    }
}

pub(super) fn compaction(given: &Given) -> Result<Compaction, CommandError> {
    const FLAG: &str = "auto-compaction-retention";
    let text = given.text(FLAG).unwrap_or("0");
    let is_by_revision = given.text("auto-compaction-mode") == Some("revision");
    let (keep_ms, revisions) = match (text.parse::<u64>(), syntax::duration(text)) {
        (Ok(revisions), _) if is_by_revision => (0, revisions),
        (Ok(hours), _) => (hours.saturating_mul(3_600_000), 0),
        // etcd takes the nanoseconds of a duration for that many revisions.
        (_, Some(time)) if is_by_revision => (0, time.as_nanos().try_into().unwrap_or(u64::MAX)),
        (_, Some(time)) => (time.as_millis().try_into().unwrap_or(u64::MAX), 0),
        (Err(_), None) => return Err(invalid(FLAG, "it must be a number, or a duration such as 30m")),
    };
    let quota = given.number("quota-backend-bytes", UNLIMITED_BYTES).filter(|bytes| *bytes > 0);
    let retention = Retention {
        keep_ms: if keep_ms == 0 { UNLIMITED_AGE_MS } else { keep_ms.min(UNLIMITED_AGE_MS) },
        max_bytes: quota.unwrap_or(Retention::default().max_bytes),
    };
    Ok(Compaction { retention, revisions: (revisions > 0).then_some(revisions) })
}
