//! Accepts clients, and spreads them over the cores.

use std::convert::identity;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread;

use quorumkv_server::listener::{ConnectionLimit, Listener, Slot};
use quorumkv_server::open_files::{file_limit, fit_connections, share_of_other_ports};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::server::front::{Cancels, Front};
use crate::server::migration;

/// Open files besides those of clients: ZooKeeper, the applier, comparisons, and the
/// connections that forward cancel requests to PostgreSQL.
const RESERVED_FILES: usize = 64 + Cancels::MAX_FORWARDED;

/// The files of a client that has logged in, besides its socket: a connection to PostgreSQL, or SQLite's database
/// and its write-ahead log.
const DATABASE_FILES: usize = 2;

/// Lowers `--max-connections` to what the open-files limit permits. Each client leaves a file for a connection that
/// is logging in, being refused, or cancelling a query.
pub(super) fn fit_clients(wanted: usize) -> usize {
    fit_connections(wanted, DATABASE_FILES + 2, RESERVED_FILES)
}

/// Starts a runtime whose threads have this name, and stop with `ended`.
fn start(mut builder: Builder, name: &str, ended: &CancellationToken) -> io::Result<Handle> {
    builder.thread_name(name).enable_all();
    let ((sender, started), ended) = (mpsc::channel(), ended.clone());
    // The thread owns the runtime from the start, since dropping one in a task panics.
    thread::Builder::new().name(name.to_owned()).spawn(move || match builder.build() {
        Ok(runtime) => {
            drop(sender.send(Ok(runtime.handle().clone())));
            runtime.block_on(ended.cancelled());
        }
        Err(error) => drop(sender.send(Err(error))),
    })?;
    started.recv().map_err(io::Error::other)?
}

/// The runtimes that serve clients: this one and, if it is single-threaded, one for each other core.
///
/// Each polls its own sockets. A read is little more than four system calls, so threads that share sockets
/// and tasks lose the gain of a second core to wakeups.
fn runtimes(ended: &CancellationToken) -> Vec<Handle> {
    let has_one_thread = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
    let cores = thread::available_parallelism().map_or(1, usize::from);
    // A thread that cannot be started only leaves more clients to the others.
    let others = (1..cores)
        .filter(|_| has_one_thread)
        .filter_map(|_| start(Builder::new_current_thread(), "clients", ended).ok());
    others.chain([Handle::current()]).collect()
}

/// Serves clients until the front has drained, and then cancels `ended`.
pub(super) async fn accept(
    listener: Listener,
    front: Arc<Front>,
    max_clients: usize,
    ended: CancellationToken,
) -> Option<String> {
    let taken = RESERVED_FILES + share_of_other_ports() + DATABASE_FILES * max_clients;
    let sockets = file_limit().saturating_sub(taken).max(2 * max_clients);
    let mut listener = listener.refusing(ConnectionLimit::new(sockets, None));
    let _end_of_threads = ended.clone().drop_guard();
    let mut handles = runtimes(&ended).into_iter().cycle();
    let for_large_statements = match start(Builder::new_multi_thread(), "large-sql", &ended) {
        Ok(handle) => handle,
        Err(error) => return Some(format!("cannot start the threads for large statements: {error}")),
    };
    let mut clients = JoinSet::new();
    loop {
        tokio::select! {
            (client, slot) = listener.accept() => {
                // The socket moves to the other runtime.
                let served = serve(Arc::clone(&front), client.stream.into_std(), slot);
                clients.spawn_on(migration::run(served, for_large_statements.clone()), &handles.next()?);
            }
            Some(ended) = clients.join_next() => match ended.and_then(identity) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => warn!(%error, "cannot serve a connection"),
                Err(error) => warn!(%error, "client connection terminated by an internal error"),
            },
            () = front.draining.cancelled() => break,
        }
    }
    // New clients are refused, and try another server.
    drop(listener);
    while clients.join_next().await.is_some() {}
    None
}

async fn serve(front: Arc<Front>, client: io::Result<std::net::TcpStream>, _slot: Slot) -> io::Result<()> {
    front.serve(TcpStream::from_std(client?)?).await;
    Ok(())
}
