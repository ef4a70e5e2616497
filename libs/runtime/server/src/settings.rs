//! The settings of a server. Flags win over variables, and variables over a TOML file.

mod common;
mod security;
pub(crate) mod variables;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command};
use quorumkv_args::paths::{self, PathError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use thiserror::Error;
use toml::de::{DeTable, DeValue};

pub use self::common::{Common, CommonFlags, Profile};
pub use self::security::{SecurityFlags, ZnodeAcl};
pub use self::variables::warn_of_variables;
use crate::logging;

/// Why settings are refused, in any program.
#[derive(Debug, Error)]
pub enum SettingError {
    /// The file cannot be opened or read.
    #[error("cannot read the configuration file {path} (--config): {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The file is not TOML, or has an unknown key or value.
    #[error("the configuration file {path} is malformed in line {line}: {problem}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The line.
        line: usize,
        /// The problem.
        problem: String,
    },
    /// `--host` is not an IP address.
    #[error("--{0} {1:?} is not an IP address (127.0.0.1 for this machine only, 0.0.0.0 for all interfaces)")]
    Host(&'static str, String),
    /// `--host` can be reached from other machines.
    #[error(
        "--{flag} {host} can be reached from other machines, and {danger}: {remedy}, listen on 127.0.0.1, or add --insecure if the network is safe"
    )]
    NotLoopback {
        /// The flag.
        flag: &'static str,
        /// The address.
        host: IpAddr,
        /// The reason why that is dangerous.
        danger: &'static str,
        /// How to close the server.
        remedy: &'static str,
    },
    /// A setting lacks another that it needs.
    #[error("--{given} requires {missing}")]
    Missing {
        /// The flag that is given.
        given: &'static str,
        /// The flags that are not.
        missing: &'static str,
    },
    /// A setting is out of range.
    #[error("--{flag} must be {range}")]
    Range {
        /// The flag.
        flag: &'static str,
        /// The valid range.
        range: &'static str,
    },
}

/// The flags of a server: its own, and a field with the [`CommonFlags`] that has `#[serde(skip)]`.
pub trait ServerFlags: Args + DeserializeOwned {
    /// That field.
    fn common(&mut self) -> &mut CommonFlags;
}

/// The settings from flags and variables, and from the file of `--config` where those say nothing.
///
/// # Errors
/// The file's.
///
/// # Panics
/// The matches are not of a command with the flags of `F`, or these are not all optional.
pub fn layered<F: ServerFlags>(matches: &ArgMatches) -> Result<F, SettingError> {
    let mut given = F::from_arg_matches(matches).expect("optional flags of this command");
    let Some(path) = given.common().config.clone() else { return Ok(given) };
    let text =
        std::fs::read_to_string(&path).map_err(|source| SettingError::Read { path: path.clone(), source })?;
    let command = F::augment_args(Command::new(""));
    let is_overridden = |arg: &Arg| matches.try_contains_id(arg.get_id().as_str()).unwrap_or(false);
    let in_effect = command.get_arguments().filter(|arg| paths::is_path(arg) && !is_overridden(arg));
    let mut all: F = parse_file(&path, &text, &in_effect.filter_map(Arg::get_long).collect::<Vec<_>>())?;
    all.update_from_arg_matches(matches).expect("optional flags of this command");
    Ok(all)
}

/// Parses the settings in the text of a file. Its paths stay as they are written.
///
/// # Errors
/// [`SettingError::Parse`].
pub fn from_text<F: ServerFlags>(path: &Path, text: &str) -> Result<F, SettingError> {
    parse_file(path, text, &[])
}

/// [Expands](paths::expand) a path that is neither the whole value of a flag nor that of a key in the file.
///
/// # Errors
/// See [`PathError`].
pub fn expand_path(path: impl AsRef<Path>) -> Result<PathBuf, PathError> {
    paths::expand(path.as_ref(), logging::report)
}

/// As [`from_text`], and expands the values of `path_keys`.
fn parse_file<F: ServerFlags>(path: &Path, text: &str, path_keys: &[&str]) -> Result<F, SettingError> {
    let malformed = |offset: usize, problem| SettingError::Parse {
        path: path.to_owned(),
        line: 1 + text[..offset].matches('\n').count(),
        problem,
    };
    let explain = |error: toml::de::Error| {
        let mut problem = error.message().replace('\n', " ");
        if problem.starts_with("unknown field") {
            problem.extend(COMMON_KEYS.iter().flat_map(|key| [", `", key, "`"]));
        }
        malformed(
            error.span().map_or(0, |span| span.start),
            problem + if is_zoo_cfg(text) { NO_ZOO_CFG } else { "" },
        )
    };
    let mut own = DeTable::parse(text).map_err(explain)?;
    for &key in path_keys {
        let Some(value) = own.get_mut().get_mut(key) else { continue };
        let offset = value.span().start;
        if let DeValue::String(written) = value.get_mut() {
            let expanded =
                expand_path(&**written).map_err(|error| malformed(offset, format!("{key}: {error}")))?;
            let not_text = || malformed(offset, format!("{key}: {} is not UTF-8", expanded.display()));
            *written = expanded.to_str().ok_or_else(not_text)?.to_owned().into();
        }
    }
    // serde's `flatten` would accept unknown keys, so the table is split by key.
    let [security, common] = [&SECURITY_KEYS, &COMMON_KEYS].map(|keys| {
        let mut part = toml::Spanned::new(own.span(), DeTable::new());
        part.get_mut().extend(keys.iter().filter_map(|key| own.get_mut().remove_entry(key.as_str())));
        toml::Deserializer::from(part)
    });
    let mut flags = F::deserialize(toml::Deserializer::from(own)).map_err(explain)?;
    *flags.common() = CommonFlags::deserialize(common).map_err(explain)?;
    flags.common().security = SecurityFlags::deserialize(security).map_err(explain)?;
    Ok(flags)
}

/// The keys of the [`CommonFlags`] in a file, and those of them that are [`SecurityFlags`].
static COMMON_KEYS: LazyLock<Vec<String>> = LazyLock::new(keys::<CommonFlags>);
static SECURITY_KEYS: LazyLock<Vec<String>> = LazyLock::new(keys::<SecurityFlags>);

fn keys<F: Args>() -> Vec<String> {
    let command = F::augment_args(Command::new(""));
    let flags = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
    flags.filter(|&flag| flag != "config").map(str::to_owned).collect()
}

/// Added to the error if the file belongs to ZooKeeper.
const NO_ZOO_CFG: &str = " (it looks like ZooKeeper's zoo.cfg, which keeperd reads if its name ends in .cfg; this file is TOML with the names of the flags: tick-time = 2000, data-dir = \"…\")";

fn is_zoo_cfg(text: &str) -> bool {
    let names = ["tickTime", "dataDir", "clientPort", "initLimit", "syncLimit"];
    text.lines().any(|line| line.split_once('=').is_some_and(|(name, _)| names.contains(&name.trim())))
}

/// A list in a file: several texts, or one text with commas, as in a flag.
///
/// # Errors
/// It is neither.
pub fn listed<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "neither a text nor a list of texts")]
    enum Listed {
        Text(String),
        List(Vec<String>),
    }
    Ok(Some(match Listed::deserialize(deserializer)? {
        Listed::Text(text) => text,
        Listed::List(list) => list.join(","),
    }))
}

/// The address to listen on: that of `--host`, or 127.0.0.1. Other addresses than loopback need `--insecure`;
/// the error names the `danger`. For a server that [is closed](quorumkv_secure::Security::is_closed), pass
/// `Some(true)`.
///
/// # Errors
/// [`SettingError::Host`], [`SettingError::NotLoopback`].
pub fn host(
    text: Option<String>,
    insecure: Option<bool>,
    danger: &'static str,
) -> Result<IpAddr, SettingError> {
    let text = text.unwrap_or_else(|| "localhost".to_owned());
    let host: IpAddr = match text.as_str() {
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ => text.parse().map_err(|_| SettingError::Host("host", text))?,
    };
    if host.to_canonical().is_loopback() || insecure == Some(true) {
        Ok(host)
    } else {
        Err(SettingError::NotLoopback {
            flag: "host",
            host,
            danger,
            remedy: "add --secure DIR (see `kvctl certs init`)",
        })
    }
}

/// Refuses a setting that is out of its range.
///
/// # Errors
/// [`SettingError::Range`].
pub fn in_range(flag: &'static str, range: &'static str, is: bool) -> Result<(), SettingError> {
    if is { Ok(()) } else { Err(SettingError::Range { flag, range }) }
}

/// A time as users write it: `500ms`, `2s`, `1min`, or a number alone, which is milliseconds, as in
/// ZooKeeper's files.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(try_from = "Written")]
pub struct Time(pub Duration);

/// The text is not a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("it is not a time (write 500ms, 2s, 1min, or 2000 for milliseconds)")]
pub struct NoTime;

/// A time in a file.
#[derive(Deserialize)]
#[serde(untagged, expecting = "not a time (write 2000 for milliseconds, or \"500ms\", \"2s\", \"1min\")")]
enum Written {
    Milliseconds(u64),
    Text(String),
}

impl TryFrom<Written> for Time {
    type Error = NoTime;

    fn try_from(written: Written) -> Result<Self, NoTime> {
        match written {
            Written::Milliseconds(number) => Ok(Self(Duration::from_millis(number))),
            Written::Text(text) => text.parse(),
        }
    }
}

impl FromStr for Time {
    type Err = NoTime;

    fn from_str(text: &str) -> Result<Self, NoTime> {
        match text.trim().parse() {
            Ok(number) => Ok(Self(Duration::from_millis(number))),
            Err(_) => humantime::parse_duration(text).map(Self).map_err(|_| NoTime),
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_alone_is_milliseconds() {
        let time = |text: &str| text.parse().map(|Time(duration)| duration.as_millis());
        assert_eq!(time("2000"), Ok(2000));
        assert_eq!(time("2000ms"), Ok(2000));
        assert_eq!(time("1min 2s"), Ok(62_000));
        for wrong in ["", "soon", "-1", "2.5", "99999999999999999999"] {
            assert_eq!(time(wrong), Err(NoTime), "{wrong:?}");
        }
    }

    #[test]
    fn only_loopback_needs_no_permission() {
        let host = |text: &str, insecure| host(Some(text.to_owned()), insecure, "that is bad");
        assert_eq!(host("localhost", None).expect("this machine"), Ipv4Addr::LOCALHOST);
        assert!(host("127.0.0.2", None).is_ok() && host("::1", Some(false)).is_ok());
        assert!(host("::ffff:127.0.0.1", None).is_ok() && host("::ffff:192.0.2.1", None).is_err());
        assert!(host("0.0.0.0", Some(true)).is_ok());
        let refused = host("0.0.0.0", Some(false)).expect_err("not loopback").to_string();
        assert!(refused.contains("that is bad") && refused.contains("--insecure"), "{refused}");
        assert!(host("here", Some(true)).expect_err("a name").to_string().contains("IP address"));
    }
}
