//! Warnings: non-fatal problems.
//!
//! They are normally printed immediately. With `-o json`, a program may parse all of stderr as one object, so
//! warnings are collected and become a member of the final object.

use std::io::{self, IsTerminal, Write};

use parking_lot::Mutex;
use quorumkv_values::text::bidi_escaped;

/// The maximum number of warnings that are collected. Later ones are dropped; no command has so many
/// different ones.
const MAX_COLLECTED: usize = 100;

/// The collected warnings; `None` while they are printed immediately. Global, like stderr.
static COLLECTED: Mutex<Option<Vec<String>>> = Mutex::new(None);

/// Reports a non-fatal problem.
pub(crate) fn warn(message: &str) {
    match COLLECTED.lock().as_mut() {
        Some(warnings) if warnings.len() < MAX_COLLECTED => warnings.push(message.to_owned()),
        Some(_) => {}
        None => {
            // A progress bar may occupy the current line of a terminal.
            let erase = if io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
            // Ignore a closed stderr.
            let _ = writeln!(io::stderr(), "{erase}kvctl: {}", one_line(message));
        }
    }
}

/// Collects all further warnings for [`take`].
pub(crate) fn collect() {
    *COLLECTED.lock() = Some(Vec::new());
}

/// The warnings that were collected so far.
pub(crate) fn take() -> Vec<String> {
    COLLECTED.lock().as_mut().map(std::mem::take).unwrap_or_default()
}

/// A message on one line, in which no name that it quotes can control a terminal.
pub(crate) fn one_line(message: &str) -> String {
    let escaped = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    bidi_escaped(message).replace(['\n', '\r'], " ").chars().map(escaped).collect()
}
