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

/// Enables a mutant, or disables all, on the current thread.
pub fn switch_for_this_thread(mutant: Option<Mutant>) {
    THREAD_MUTANT.set(mutant);
}

/// Permanently enables, on all threads, the mutant that `QUORUMKV_MUTANT` names.
///
/// # Errors
/// There is no mutant of that name.
pub fn switch_from_environment() -> Result<(), String> {
    let Ok(name) = std::env::var(VARIABLE) else { return Ok(()) };
    let mutant = Mutant::named(&name)
        .ok_or_else(|| format!("{VARIABLE}: there is no mutant {name} (`just mutants --list` names them)"))?;
    let _ = GLOBAL_MUTANT.set(mutant);
    Ok(())
}

impl Mutant {
    /// Whether the bug is enabled.
    #[must_use]
    pub fn on(self) -> bool {
        THREAD_MUTANT.get() == Some(self) || GLOBAL_MUTANT.get() == Some(&self)
    }
}
