//! The sessions of clients.

use std::collections::HashMap;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::{fmt, io, thread};

use parking_lot::Mutex;

use super::local::{self, Interrupts};
use super::session::Session;
use super::settings::Settings;
use super::turns::Connections;
use crate::wire::Message;

/// The stack size, which SQLite needs for deep expressions. Only touched pages are allocated.
const STACK: usize = 1 << 20;

/// Distinguishes the sessions of this process.
static PROCESS: AtomicI32 = AtomicI32::new(1);

/// The cancellable sessions, by process id and secret key.
type Running = Arc<Mutex<HashMap<(i32, i32), Interrupts>>>;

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
    /// transactions never commit a write. It ends when the stream is closed.
    ///
    /// # Errors
    /// The system has no more sockets or threads.
    pub fn open(&self, settings: Settings) -> io::Result<UnixStream> {
        let (client, server) = UnixStream::pair()?;
        let Self { path, running } = self.clone();
        thread::Builder::new().name("sqlite session".to_owned()).stack_size(STACK).spawn(move || {
            if let Err(error) = serve(&path, &running, settings, server) {
                // The client disconnected during a response.
                tracing::debug!(%error, "a session has ended");
            }
        })?;
        Ok(client)
    }

    /// Cancels a session's running query, if any. `process` and `secret` come from its `BackendKeyData`.
    pub fn cancel(&self, process: i32, secret: i32) {
        if let Some(handles) = self.running.lock().get(&(process, secret)) {
            handles.lock().iter().for_each(|handle| handle.interrupt());
        }
    }
}

fn serve(path: &Path, running: &Running, settings: Settings, mut stream: UnixStream) -> io::Result<()> {
    let key = (PROCESS.fetch_add(1, Ordering::Relaxed), rand::random());
    match local::open(path, key.0, settings) {
        Ok((connection, shared)) => {
            running.lock().insert(key, Arc::clone(&shared.interrupts));
            let connections = Connections::new(connection);
            let ended = Session::new(&connections, shared, path.to_owned(), stream).serve(key.0, key.1);
            running.lock().remove(&key);
            ended
        }
        Err(error) => {
            let message = format!("the database {} cannot be opened: {error}", path.display());
            let message = Message { severity: "FATAL", ..Message::error("57P03", message) };
            io::Write::write_all(&mut stream, &message.bytes())
        }
    }
}
