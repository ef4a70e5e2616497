//! The administrative subcommands of `sequeld`.

mod check;
mod compare;
mod copy;
mod forget;
mod new_log;
mod partial_file;
mod security;
mod skip;
mod status;

use std::sync::Arc;
use std::time::Duration;

use quorumkv_secure::{FileError, Security};
use quorumkv_zookeeper::{
    Access, Config, ConnectString, ConnectStringError, LatencyEstimator, OperationError, Session, establish,
};
use thiserror::Error;
use tokio::time::{Instant, timeout};

pub use check::Check;
pub use compare::Compare;
pub use copy::Copy;
pub use forget::Forget;
pub use new_log::NewLog;
pub use security::SecurityFlags;
pub use skip::Skip;
pub use status::ShowStatus;

use crate::server::ServerError;
use crate::storage::postgres::ConnectError;

/// The timeout for ZooKeeper operations.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a command has failed.
#[derive(Debug, Error)]
pub enum CommandError {
    /// The connect string is invalid.
    #[error("--zookeeper: {0}")]
    ZooKeeper(#[from] ConnectStringError),
    /// ZooKeeper cannot be reached.
    #[error("cannot open a session with ZooKeeper at {0} within {ZOOKEEPER_TIMEOUT:?}")]
    NoSession(String),
    /// A ZooKeeper operation failed.
    #[error("ZooKeeper: {0}")]
    Operation(#[from] OperationError),
    /// The database cannot be reached.
    #[error(transparent)]
    Database(#[from] ConnectError),
    /// A certificate, a key or a secret cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A server failed to start.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A system call failed.
    #[error("cannot {what}: {source}")]
    Io {
        /// The attempted operation.
        what: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Any other failure, as a message.
    #[error("{0}")]
    Other(String),
}

pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> CommandError {
    move |source| CommandError::Io { what: what.into(), source }
}

/// Prints a line of the result.
fn print_line(line: impl AsRef<str>) {
    quorumkv_server::command_line::print_result("sequeld", &format!("{}\n", line.as_ref()));
}

/// Opens a ZooKeeper session for one command.
async fn session(connect: &ConnectString, security: &Security) -> Result<Session, CommandError> {
    let config = Config {
        connect: connect.clone(),
        session_timeout: ZOOKEEPER_TIMEOUT,
        operation_timeout: ZOOKEEPER_TIMEOUT,
        access: Access::tool(security),
    };
    let pace = Arc::new(LatencyEstimator::default());
    match timeout(ZOOKEEPER_TIMEOUT, establish(&config, &pace, None)).await {
        Ok(Ok(session)) => Ok(session),
        _ => {
            let error = CommandError::NoSession(connect.to_string());
            Err(match config.access.last_error() {
                Some(reason) => CommandError::Other(format!("{error}: {reason}")),
                None => error,
            })
        }
    }
}

/// Closes a session, so that ZooKeeper need not wait for it to expire.
async fn close(session: Session) {
    session.close(Instant::now() + Duration::from_secs(1)).await;
}
