//! Compatibility: released names of items that now live in `quorumkv-server`.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command};
pub use quorumkv_server::settings::{NoTime, SettingError, Time, from_text, host, in_range, listed};
use quorumkv_server::settings::{ServerFlags, layered_from};

/// The settings from flags and variables, falling back to the file that `file` names.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn layered<F: ServerFlags>(
    matches: &ArgMatches,
    file: impl Fn(&F) -> Option<PathBuf>,
) -> Result<F, SettingError> {
    layered_from(matches, |given| file(given))
}

/// The variables that begin with `prefix` but are not settings of `command`.
#[must_use]
pub fn unknown_variables(
    prefix: &str,
    command: &Command,
    environment: impl Iterator<Item = String>,
) -> Vec<String> {
    let known: Vec<_> = command.get_arguments().filter_map(Arg::get_env).collect();
    environment.filter(|name| name.starts_with(prefix) && !known.contains(&OsStr::new(name))).collect()
}
