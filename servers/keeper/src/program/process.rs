//! Compatibility: released names of items that now live in `quorumkv-server`.

pub use quorumkv_server::command_line::{USAGE, arguments, fail, frugal_runtime, runtime};
use quorumkv_server::logging;
pub use quorumkv_server::logging::LogFormat;
pub use quorumkv_server::open_files::raise_file_limit;
pub use quorumkv_server::settings::warn_of_variables;

/// Installs logging to stderr. If `filter` is a level, it applies to the crates in `own`. Those in `silent`
/// then log nothing, and all others only warnings and errors.
///
/// # Errors
/// The filter is invalid.
///
/// # Panics
/// Logging is already installed.
pub fn log_to_stderr(filter: &str, format: LogFormat, own: &[&str], silent: &[&str]) -> Result<(), String> {
    logging::log_to_stderr(crate::config::PROFILE.name, &directives(filter, own, silent), format)
}

fn directives(filter: &str, own: &[&str], silent: &[&str]) -> String {
    let Some(level) = logging::level(filter) else { return filter.to_owned() };
    let own = own.iter().map(|name| format!(",{name}={level}"));
    let silent = silent.iter().map(|name| format!(",{name}=off"));
    "warn".to_owned() + &own.chain(silent).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_applies_to_the_given_crates() {
        assert_eq!(directives("verbose", &["a"], &["b"]), "warn,a=debug,b=off");
        assert_eq!(directives("c=trace", &["a"], &["b"]), "c=trace");
    }
}
