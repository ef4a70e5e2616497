//! Moves the connections that send large statements to threads of their own.
//!
//! The analysis of megabytes of SQL takes seconds, and does not yield. On a thread of the server's runtime it would
//! delay the ZooKeeper session, so that the other servers would abort this server's turn.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::task::{JoinError, yield_now};
use tokio_util::task::AbortOnDropHandle;

/// A connection moves once it has sent more bytes than this in one query or pipeline.
const LARGE: usize = 64 * 1024;

tokio::task_local! {
    /// The size of the current query or pipeline. A connection that has moved has none.
    static RECEIVED: Cell<usize>;
}

/// Runs a connection on this runtime until [`on_message`] finds a large request, and on `target` from then on. Its
/// sockets stay registered with this runtime.
pub(super) async fn run<T: Send + 'static>(
    connection: impl Future<Output = T> + Send + 'static,
    target: Handle,
) -> Result<T, JoinError> {
    let mut connection = connection.boxed();
    let here = poll_fn(|context| match connection.poll_unpin(context) {
        Poll::Pending if RECEIVED.with(Cell::get) > LARGE => Poll::Ready(None),
        polled => polled.map(Some),
    });
    match RECEIVED.scope(Cell::new(0), here).await {
        Some(output) => Ok(output),
        None => AbortOnDropHandle::new(target.spawn(connection)).await,
    }
}

/// Counts a client's message before it is handled. The caller may resume on another thread.
pub(super) async fn on_message(tag: u8, size: usize) {
    let is_large = RECEIVED.try_with(|received| {
        // The data of a `COPY` is not analysed.
        let total = received.get() + if tag == b'd' { 0 } else { size };
        let is_large = total > LARGE;
        received.set(if is_large || !matches!(tag, b'Q' | b'S') { total } else { 0 });
        is_large
    });
    if is_large == Ok(true) {
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::runtime::Builder;

    use super::*;

    /// For each message, whether it is handled on another thread than the first.
    fn moved(messages: &'static [(u8, usize)]) -> Vec<bool> {
        let target = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let home = thread::current().id();
        let connection = async move {
            let mut moved = Vec::new();
            for &(tag, size) in messages {
                on_message(tag, size).await;
                moved.push(thread::current().id() != home);
            }
            moved
        };
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(run(connection, target.handle().clone())).unwrap()
    }

    #[test]
    fn a_connection_moves_before_its_first_large_query_is_handled() {
        assert_eq!(moved(&[(b'Q', LARGE), (b'Q', LARGE + 1), (b'Q', 1)]), [false, true, true]);
    }

    #[test]
    fn the_messages_of_a_pipeline_add_up() {
        assert_eq!(moved(&[(b'P', LARGE), (b'S', 0), (b'P', LARGE), (b'B', 1)]), [false, false, false, true]);
    }

    #[test]
    fn copy_data_moves_no_connection() {
        assert_eq!(moved(&[(b'd', 2 * LARGE), (b'Q', 1)]), [false, false]);
    }
}
