//! Sessions for clients that read.

use std::collections::HashMap;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io, thread};

use rusqlite::InterruptHandle;

use super::local;
use super::session::Session;
use crate::wire::Message;

/// The stack size, which SQLite needs for deep expressions. Only touched pages are allocated.
const STACK: usize = 1 << 20;

/// Distinguishes the sessions of this process.
static PROCESS: AtomicI32 = AtomicI32::new(1);

/// The cancellable sessions, by process id and secret key.
type Running = Arc<Mutex<HashMap<(i32, i32), InterruptHandle>>>;

/// Gives clients sessions with a SQLite database.
#[derive(Clone)]
pub struct Sessions {
    path: PathBuf,
    running: Running,
}

impl fmt::Debug for Sessions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Sessions").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Sessions {
    /// Sessions with the database in this file.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, running: Running::default() }
    }

    /// Begins a session. It speaks PostgreSQL's protocol from the end of the authentication on, and its
    /// transactions can only read. It ends when the stream is closed.
    ///
    /// # Errors
    /// The system has no more sockets or threads.
    pub fn open(&self) -> io::Result<UnixStream> {
        let (client, server) = UnixStream::pair()?;
        let Self { path, running } = self.clone();
        thread::Builder::new().name("sqlite session".to_owned()).stack_size(STACK).spawn(move || {
            if let Err(error) = serve(&path, &running, server) {
                // The client disconnected during a response.
                tracing::debug!(%error, "a session has ended");
            }
        })?;
        Ok(client)
    }

    /// Cancels a session's running query, if any. `process` and `secret` come from its `BackendKeyData`.
    pub fn cancel(&self, process: i32, secret: i32) {
        if let Some(handle) = lock(&self.running).get(&(process, secret)) {
            handle.interrupt();
        }
    }
}

fn lock(running: &Running) -> MutexGuard<'_, HashMap<(i32, i32), InterruptHandle>> {
    running.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(path: &Path, running: &Running, mut stream: UnixStream) -> io::Result<()> {
    let key = (PROCESS.fetch_add(1, Ordering::Relaxed), rand::random());
    match local::open(path, key.0) {
        Ok((connection, shared)) => {
            lock(running).insert(key, connection.get_interrupt_handle());
            let ended = Session::new(&connection, shared, path.to_owned(), stream).serve(key.0, key.1);
            lock(running).remove(&key);
            ended
        }
        Err(error) => {
            let message = format!("the database {} cannot be opened: {error}", path.display());
            let message = Message { severity: "FATAL", ..Message::error("57P03", message) };
            io::Write::write_all(&mut stream, &message.bytes())
        }
    }
}
