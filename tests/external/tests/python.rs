//! Installs packages from PyPI.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use quorumkv_tests::command::run;

use crate::cache::cached;

/// The interpreter of a virtual environment with these packages, which is created once.
pub(crate) fn python(packages: &[&str]) -> Result<PathBuf> {
    let environment = cached(&packages.join("-"), |environment| {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(environment))?;
        // Python compiles the few modules that a test imports.
        let install = ["-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"];
        run(Command::new(environment.join("bin/python")).args(install).args(packages)).map(drop)
    })?;
    Ok(environment.join("bin/python"))
}
