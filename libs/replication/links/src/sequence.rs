//! Orders blocking jobs that run on different threads.

use std::convert::Infallible;

use tokio::sync::oneshot;

/// Jobs that run one at a time, in the order in which they were appended.
#[derive(Debug, Default)]
pub(crate) struct Sequence {
    /// Closes when the last job ends.
    last: Option<oneshot::Receiver<Infallible>>,
}

impl Sequence {
    /// Wraps a job so that it first blocks until its predecessor has ended.
    pub(crate) fn append<J: FnOnce()>(&mut self, job: J) -> impl FnOnce() + use<J> {
        let (running, ended) = oneshot::channel();
        let predecessor = self.last.replace(ended);
        move || {
            if let Some(predecessor) = predecessor {
                let Err(_closed) = predecessor.blocking_recv();
            }
            job();
            drop(running);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn jobs_run_in_order_although_their_threads_start_in_reverse() {
        let (mut sequence, ran) = (Sequence::default(), &Mutex::new(Vec::new()));
        let mut jobs: Vec<_> =
            (0..32).map(|number| sequence.append(move || ran.lock().push(number))).collect();
        thread::scope(|scope| {
            while let Some(job) = jobs.pop() {
                scope.spawn(job);
            }
        });
        assert_eq!(*ran.lock(), Vec::from_iter(0..32));
    }
}
