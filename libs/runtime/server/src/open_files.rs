//! The limit of open files, which bounds the number of connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A limit on connections above this is lowered without a warning: the defaults are above most systems' limits.
const AMPLE_CONNECTIONS: usize = 900;

/// Raises the limit as far as the system permits, and returns it. Every server does this at its start.
pub fn raise_file_limit() -> Option<u64> {
    let before = getrlimit(Resource::Nofile);
    // If this fails, the limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: before.maximum, ..before });
    getrlimit(Resource::Nofile).current
}

/// The present limit, or Linux's usual maximum if there is none.
#[must_use]
pub fn file_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(1 << 20)
}

/// Lowers `wanted` to the number of connections that fit, if each takes `files_each` and the rest of the server
/// takes `reserved` files.
#[must_use]
pub fn fit_connections(wanted: usize, files_each: usize, reserved: usize) -> usize {
    let limit = file_limit();
    let fit = (limit.saturating_sub(reserved) / files_each).max(1);
    if fit < wanted.min(AMPLE_CONNECTIONS) {
        tracing::warn!(
            "lowered --max-connections from {wanted} to {fit}: only {limit} files may be open (ulimit -n)"
        );
    }
    wanted.min(fit)
}
