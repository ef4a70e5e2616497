//! Installs packages from PyPI.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use quorumkv_tests::command::run;

/// The interpreter of a virtual environment with these packages, created once in cargo's temporary
/// directory.
pub(crate) fn python(packages: &[&str]) -> Result<PathBuf> {
    static MAKING: Mutex<()> = Mutex::new(());
    let _making = MAKING.lock().unwrap_or_else(PoisonError::into_inner);
    let environment = Path::new(env!("CARGO_TARGET_TMPDIR")).join(packages.join("-"));
    let python = environment.join("bin/python");
    let is_made = environment.join("complete");
    if !is_made.exists() {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&environment))?;
        run(Command::new(&python).args(["-m", "pip", "install", "--quiet"]).args(packages))?;
        std::fs::write(is_made, "")?;
    }
    Ok(python)
}
