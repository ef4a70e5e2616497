//! The thread that maintains the reserve, so that neither clients nor flushes wait for that.

use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use quorumkv_server::threads::spawn_essential;

use crate::State;

/// The pause between two rounds. Waking up is most of an idle node's processor time.
const PAUSE: Duration = Duration::from_millis(250);

/// Calls [`State::maintain_disk_space`] periodically, until this is dropped.
#[derive(Debug)]
pub struct ReserveThread(Option<(Sender<()>, JoinHandle<()>)>);

impl ReserveThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// It cannot be spawned.
    pub fn start(state: State) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let thread = spawn_essential("kvd", "reserve", move || {
            state.maintain_disk_space();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                state.maintain_disk_space();
            }
        })?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for ReserveThread {
    fn drop(&mut self) {
        let Some((stop, thread)) = self.0.take() else { return };
        drop(stop);
        // A panic would have ended the process.
        drop(thread.join());
    }
}
