//! Terminates a process that can no longer trust its storage.

use quorumkv_server::command_line::fail;

/// Prints the reason to stderr and exits immediately. Everything that was acknowledged is on disk. After a
/// failed write, sync or read, nothing else may happen, because its effect is unknown.
pub(crate) fn die(reason: &str) -> ! {
    end(reason, 1)
}

/// What to do about a data directory that was deleted under its node.
pub(crate) const DIRECTORY_GONE_ADVICE: &str = "start the node again, and the others restore it";

/// Like [`die`], with a specific exit code.
pub(crate) fn end(reason: &str, code: u8) -> ! {
    tracing::error!("{reason}; this node stops");
    fail("kvd", &format!("{reason}; this node stops"), code);
    std::process::exit(code.into())
}
