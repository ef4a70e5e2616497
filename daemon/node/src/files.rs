//! Budgets the process's file descriptors among its components.
//!
//! The log and the state cannot work without descriptors, so theirs are reserved. All ports share the rest, as one
//! [`SocketBudget`], of which clients get only a part.

use std::fs;
use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_server::listener::SocketBudget;
use quorumkv_server::open_files::file_limit;

use crate::config::Config;

/// Files for connections that other nodes have opened to this one.
pub(crate) const NODES: usize = 32;

/// Files for the log, the links to other nodes, ZooKeeper, the runtime, and those that the state opens briefly during
/// merges.
const OWN: usize = 64;

/// The files of a port: its socket, and a connection that waits for room.
const PER_PORT: usize = 2;

/// The ports besides those of etcd's URLs: the native one, the admin port, and the console at two addresses.
const OTHER_PORTS: usize = 4;

/// The parts of a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Shares {
    /// Tables that the state keeps open. They count twice, because readers may hold on to a replaced database.
    state: usize,
    /// Connections that can be evicted: those without a handshake, and those of probes and of the console.
    handshakes: usize,
    /// Connections of clients.
    clients: usize,
}

impl Shares {
    /// Divides a limit, with this many files open already.
    fn of(limit: usize, open: usize) -> Self {
        let state = kvd_state::max_open_tables(limit);
        let handshakes = (limit / 16).clamp(4, 1024);
        let clients = limit.saturating_sub(open + OWN + NODES + 2 * state + handshakes).max(1);
        Self { state, handshakes, clients }
    }
}

/// The budget of all ports, if clients may have `max_connections`.
pub(crate) fn sockets(max_connections: usize) -> Arc<SocketBudget> {
    let others = NODES + Shares::of(file_limit(), 0).handshakes;
    SocketBudget::new(max_connections + mutant!(SocketsUnbounded => file_limit(), else others))
}

/// How many clients may be connected: as many as the settings say, or fewer if there are too few files. The log
/// reports that.
#[must_use]
pub fn fit_connections(config: &Config) -> usize {
    let (limit, open) = (file_limit(), fs::read_dir("/proc/self/fd").map_or(0, Iterator::count));
    let peer_urls = config.etcd_mode.as_ref().map_or(0, |mode| mode.peer_port.sockets.len());
    let ports = OTHER_PORTS + peer_urls + config.etcd_endpoints().len();
    let (wanted, fit) = (config.common.max_connections, Shares::of(limit, open + PER_PORT * ports).clients);
    if fit < wanted {
        tracing::warn!(
            "only {limit} files may be open, so this node takes {fit} connections of clients and not {wanted}: raise the limit (ulimit -n)"
        );
    }
    wanted.min(fit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_nobody_else_needs() {
        for limit in [256, 1024, 4096, 20_000, 1 << 20] {
            let Shares { state, handshakes, clients } = Shares::of(limit, 20);
            assert_eq!(20 + OWN + NODES + 2 * state + handshakes + clients, limit);
            assert!(clients >= limit / 5, "{clients} of {limit}");
        }
        assert!(Shares::of(20_000, 20).clients > 10_000, "a usual limit fits the default");
        assert_eq!(Shares::of(64, 20).clients, 1, "a node without a client would be of no use");
    }
}
