//! The errors of etcd's command line, and their exit codes.

use std::fmt::Display;

use quorumkv_secure::FileError;
use quorumkv_server::command_line::USAGE;
use thiserror::Error;

use crate::config::ConfigError;

/// Why etcd's settings are refused.
#[derive(Debug, Error)]
pub(crate) enum CommandError {
    #[error("{0} (see --help)")]
    Syntax(String),
    #[error(
        "{0:?} is not a valid flag: a switch takes its value as --flag=false, and kvd has no gateway or grpc-proxy"
    )]
    Positional(String),
    #[error("{variable}: {problem}")]
    Variable { variable: String, problem: String },
    #[error("--{flag}: {problem}")]
    Setting { flag: String, problem: String },
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Node(#[from] ConfigError),
}

impl CommandError {
    pub(crate) const fn exit_code(&self) -> u8 {
        if matches!(self, Self::Syntax(_)) { USAGE } else { 1 }
    }
}

pub(super) fn invalid(flag: &str, problem: impl Display) -> CommandError {
    CommandError::Setting { flag: flag.to_owned(), problem: problem.to_string() }
}

pub(super) fn ensure(holds: bool, flag: &str, problem: impl Display) -> Result<(), CommandError> {
    if holds { Ok(()) } else { Err(invalid(flag, problem)) }
}
