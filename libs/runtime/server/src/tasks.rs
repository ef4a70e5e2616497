//! The tasks of a server, for which it waits when it stops.

use std::pin::Pin;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Starts tasks and knows when all have ended. Clones share the tasks.
///
/// Each task is boxed, because tokio is compiled anew for every type that it spawns, and that makes builds
/// slow.
#[derive(Clone, Default, Debug)]
pub struct Tasks(TaskTracker);

impl Tasks {
    /// Runs `task` on the current runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Runs `task`, and drops it when `end` is cancelled.
    pub fn spawn_until(&self, end: CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
        let task: Task = Box::pin(task);
        self.spawn(async move {
            end.run_until_cancelled(task).await;
        });
    }

    /// Runs `work` on a thread that may block.
    pub fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        self.spawn_blocking_boxed(Box::new(work));
    }

    /// Waits until no task is left.
    pub async fn wait(&self) {
        self.0.close();
        self.0.wait().await;
    }

    fn spawn_boxed(&self, task: Task) {
        self.0.spawn(task);
    }

    fn spawn_blocking_boxed(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(work);
    }
}
