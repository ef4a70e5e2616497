//! A bounded queue of lines and the thread that writes them, so that a stalled reader blocks no other thread.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The most bytes that wait for the reader. Above this, the oldest lines are dropped and counted: the newest
/// ones say why a process ends.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// How long a flush waits for the whole backlog. After that, a slow reader gets only its tail.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(500);

/// The size of that tail.
const TAIL_BYTES: usize = 16 << 10;

/// How long a flush takes at most.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1500);

/// Writes one whole line, and may block for any time.
type Sink = dyn Fn(&[u8]) -> io::Result<()> + Send + Sync;

/// Lines on their way to a sink. Its thread runs as long as the process does.
pub(super) struct LineQueue {
    shared: Arc<Shared>,
    has_thread: bool,
}

struct Shared {
    sink: Box<Sink>,
    /// Formats the line that stands in place of this many dropped ones.
    notice: fn(u64) -> String,
    state: Mutex<State>,
    queued: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// The thread has taken a line and not finished writing it.
    is_writing: bool,
    /// A flush has timed out, and nothing was written since. Further flushes do not wait again.
    is_stalled: bool,
    dropped: u64,
    /// The part of `dropped` that the reader has been told of.
    reported: u64,
}

impl LineQueue {
    /// Starts the thread.
    pub(super) fn start(
        name: &str,
        notice: fn(u64) -> String,
        sink: impl Fn(&[u8]) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let shared = Arc::new(Shared {
            sink: Box::new(sink),
            notice,
            state: Mutex::default(),
            queued: Condvar::new(),
            drained: Condvar::new(),
        });
        let writer = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || writer.write_forever());
        Self { shared, has_thread: thread.is_ok() }
    }

    /// Queues a line, which includes its line end.
    pub(super) fn push(&self, line: &[u8]) {
        if !self.has_thread {
            // A process that cannot start threads is about to exit, and has to say why.
            let _ = (self.shared.sink)(line);
            return;
        }
        let mut state = self.shared.state.lock();
        state.bytes += line.len();
        state.lines.push_back(line.into());
        state.truncate(MAX_QUEUED_BYTES);
        drop(state);
        self.shared.queued.notify_one();
    }

    /// Waits until all lines are written, but no longer than [`FLUSH_TIMEOUT`] after `begun`.
    pub(super) fn flush(&self, begun: Instant) {
        let is_writing = |state: &mut State| state.is_busy() && !state.is_stalled;
        let mut state = self.shared.state.lock();
        self.shared.drained.wait_while_until(&mut state, is_writing, begun + BACKLOG_TIMEOUT);
        state.truncate(TAIL_BYTES);
        self.shared.drained.wait_while_until(&mut state, is_writing, begun + FLUSH_TIMEOUT);
        state.is_stalled = state.is_busy();
    }

    /// The number of lines that the queue had no space for, or that the sink refused.
    pub(super) fn dropped(&self) -> u64 {
        self.shared.state.lock().dropped
    }
}

impl Shared {
    fn write_forever(&self) {
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.pop() else {
                self.drained.notify_all();
                self.queued.wait(&mut state);
                continue;
            };
            state.is_writing = true;
            let unreported = state.dropped - state.reported;
            drop(state);
            let is_reported = unreported > 0 && (self.sink)((self.notice)(unreported).as_bytes()).is_ok();
            let is_written = (self.sink)(&line).is_ok();
            state = self.state.lock();
            state.reported += if is_reported { unreported } else { 0 };
            state.dropped += u64::from(!is_written);
            (state.is_writing, state.is_stalled) = (false, false);
        }
    }
}

impl State {
    fn is_busy(&self) -> bool {
        self.is_writing || !self.lines.is_empty()
    }

    fn pop(&mut self) -> Option<Box<[u8]>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }

    /// Drops the oldest lines until the rest fits. The newest one always stays.
    fn truncate(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes && self.lines.len() > 1 {
            self.pop();
            self.dropped += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, sync_channel};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    fn notice(count: u64) -> String {
        format!("dropped {count}")
    }

    /// A queue whose sink blocks until the test receives the line.
    fn queue() -> (LineQueue, Receiver<String>) {
        let (sender, receiver) = sync_channel(0);
        let sink = move |line: &[u8]| {
            sender.send(String::from_utf8_lossy(line).trim().to_owned()).map_err(io::Error::other)
        };
        (LineQueue::start("test", notice, sink), receiver)
    }

    #[test]
    fn a_stalled_reader_gets_the_newest_lines_and_the_number_of_the_others() {
        let (queue, receiver) = queue();
        for number in 0..3000 {
            queue.push(format!("{number:<1024}").as_bytes());
        }
        let (mut next, mut reported) = (0, 0);
        while next < 3000 {
            let line = receiver.recv_timeout(DEADLINE).unwrap();
            if let Some(count) = line.strip_prefix("dropped ") {
                let count: u64 = count.parse().unwrap();
                (next, reported) = (next + count, reported + count);
            } else {
                assert_eq!(line, next.to_string());
                next += 1;
            }
        }
        assert_eq!(queue.dropped(), reported);
        // The queue holds 1024 lines, and the thread may have taken one before it was full.
        assert!((1975..=1976).contains(&reported), "{reported}");
    }

    #[test]
    fn a_flush_gives_up_on_a_stalled_reader_and_keeps_the_last_line() {
        let (queue, receiver) = queue();
        (0..100).for_each(|_| queue.push(&[b'x'; 1024]));
        queue.push(b"the reason");
        queue.flush(Instant::now());
        assert!(queue.shared.state.lock().is_stalled);
        let lines = std::iter::repeat_with(|| receiver.recv_timeout(DEADLINE).unwrap());
        assert!(lines.take(20).any(|line| line == "the reason"));
    }

    #[test]
    fn a_line_that_the_sink_refuses_is_counted_and_reported_later() {
        let (sender, receiver) = sync_channel(8);
        let queue = LineQueue::start("test", notice, move |line| match line {
            b"refused" => Err(io::ErrorKind::StorageFull.into()),
            _ => sender.send(line.to_vec()).map_err(io::Error::other),
        });
        queue.push(b"refused");
        queue.push(b"accepted");
        assert_eq!(receiver.recv_timeout(DEADLINE).unwrap(), b"dropped 1");
        assert_eq!(receiver.recv_timeout(DEADLINE).unwrap(), b"accepted");
        assert_eq!(queue.dropped(), 1);
    }
}
