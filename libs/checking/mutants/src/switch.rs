//! Enables a mutant at run time.

use std::cell::Cell;
use std::sync::OnceLock;

use crate::Mutant;

thread_local! {
    static THREAD_MUTANT: Cell<Option<Mutant>> = const { Cell::new(None) };
}

static GLOBAL_MUTANT: OnceLock<Mutant> = OnceLock::new();

/// The environment variable that names the mutant of a program.
const VARIABLE: &str = "QUORUMKV_MUTANT";

const NOT_COMPILED: &str = "this build has no deliberate bugs: use the profile `dev` or `sim`";

/// Enables a mutant, or disables all, on the current thread.
///
/// # Panics
/// If a mutant is given, and this build has none.
pub fn switch_for_this_thread(mutant: Option<Mutant>) {
    assert!(mutant.is_none() || cfg!(debug_assertions), "{NOT_COMPILED}");
    THREAD_MUTANT.set(mutant);
}

/// Permanently enables, on all threads, the mutant that `QUORUMKV_MUTANT` names.
///
/// # Errors
/// There is no mutant of that name, or this build has none.
pub fn switch_from_environment() -> Result<(), String> {
    let Ok(name) = std::env::var(VARIABLE) else { return Ok(()) };
    if !cfg!(debug_assertions) {
        return Err(format!("{VARIABLE}: {NOT_COMPILED}"));
    }
    let mutant = Mutant::named(&name)
        .ok_or_else(|| format!("{VARIABLE}: there is no mutant {name} (`just mutants --list` names them)"))?;
    let _ = GLOBAL_MUTANT.set(mutant);
    Ok(())
}

impl Mutant {
    /// Whether the bug is enabled.
    #[inline]
    #[must_use]
    pub fn on(self) -> bool {
        THREAD_MUTANT.get() == Some(self) || GLOBAL_MUTANT.get() == Some(&self)
    }
}
