//! The programs of a run, and how much it prints.

use std::path::PathBuf;

use anyhow::{Context, Result};
use quorumkv_tests::cluster::{keeperd_binary, kvd_binary, mutant_binary};

/// What all runs share.
pub(crate) struct Options {
    pub(crate) kvd: PathBuf,
    pub(crate) keeperd: PathBuf,
    pub(crate) bug: Option<String>,
    pub(crate) is_verbose: bool,
}

impl Options {
    pub(crate) fn new(kvd: Option<PathBuf>, bug: Option<String>, is_verbose: bool) -> Result<Self> {
        let kvd = match kvd {
            Some(path) => path.canonicalize().with_context(|| format!("there is no {}", path.display()))?,
            None if bug.is_some() => mutant_binary()?,
            None => kvd_binary()?,
        };
        Ok(Self { kvd, keeperd: keeperd_binary()?, bug, is_verbose })
    }
}
