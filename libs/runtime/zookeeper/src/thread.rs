//! A separate thread for the ZooKeeper client, so that the client can never stop the threads that serve the
//! node.
//!
//! The client's reconnecting can loop forever without yielding, if connecting fails at once (no route, too
//! many open files) and its session's time is up. The module `session` avoids that case; this module makes it
//! harmless.

use std::io;

use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// The thread and its tasks. Dropping this waits for neither. A task that never yields keeps only this thread
/// busy.
#[derive(Debug)]
pub(crate) struct ClientThread(Option<Runtime>);

impl ClientThread {
    /// Starts the thread. Without `with_sockets`, this needs no open file: the client brings its own sockets.
    pub(crate) fn start(with_sockets: bool) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        if with_sockets {
            builder.enable_io();
        }
        let runtime = builder.enable_time().worker_threads(1).thread_name("zookeeper").build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `work` on this thread until it is done or the handle is dropped. Wait for the handle only with a
    /// timeout.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDropHandle<T> {
        let runtime = self.0.as_ref().expect("it is there until this is dropped");
        AbortOnDropHandle::new(runtime.spawn(work))
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    use tokio::time::timeout;

    use super::*;

    mod timed {
        use super::*;

        #[tokio::test]
        async fn a_task_that_never_yields_blocks_no_other_thread() {
            let release = Arc::new(AtomicBool::new(false));
            let released = Arc::clone(&release);
            let thread = ClientThread::start(false).expect("a thread");
            let stuck = thread.run(async move {
                while !released.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
            let behind = thread.run(async {});
            assert!(timeout(Duration::from_millis(50), behind).await.is_err(), "the thread is taken");
            let started = Instant::now();
            drop((stuck, thread));
            assert!(started.elapsed() < Duration::from_secs(1), "nobody waits for it");
            release.store(true, Ordering::Relaxed);
        }
    }
}
