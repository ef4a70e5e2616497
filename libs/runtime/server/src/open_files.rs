//! The limit of open files, which bounds the number of connections.

use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::listener::SocketBudget;

/// A limit on connections above this is lowered without a warning: the defaults are above most systems' limits.
const AMPLE_CONNECTIONS: usize = 800;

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
/// takes `reserved` files. The [other ports](other_ports) get their share first.
#[must_use]
pub fn fit_connections(wanted: usize, files_each: usize, reserved: usize) -> usize {
    let limit = file_limit();
    let fit = (limit.saturating_sub(reserved + share_of_other_ports()) / files_each).max(1);
    if fit < wanted.min(AMPLE_CONNECTIONS) {
        tracing::warn!(
            "lowered --max-connections from {wanted} to {fit}: only {limit} files may be open (ulimit -n)"
        );
    }
    wanted.min(fit)
}

/// The connections that the ports for peers, health and metrics, and a console have at least, together.
#[must_use]
pub fn share_of_other_ports() -> usize {
    (file_limit() / 16).clamp(8, 256)
}

/// The budget of those ports: all that is left if the clients and the server's own files take `taken`.
#[must_use]
pub fn other_ports(taken: usize) -> Arc<SocketBudget> {
    SocketBudget::new(file_limit().saturating_sub(taken).max(share_of_other_ports()))
}
