//! The history that all clients of a workload write to.

use std::time::Instant;

use parking_lot::Mutex;
use quorumkv_checker::transactional::{Batch, Call, Event, History, Period, Reply, Request, Watch};

pub(crate) struct Recorder {
    begun: Instant,
    history: Mutex<History>,
}

impl Recorder {
    pub(crate) fn new(has_history: bool) -> Self {
        Self { begun: Instant::now(), history: Mutex::new(History { has_history, ..History::default() }) }
    }

    /// Nanoseconds since the history began.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("a run is shorter than a few hundred years")
    }

    /// Records a request, which `response` sends when it is first polled. The request counts as unknown while it
    /// is in flight, so that nothing is lost if the client is aborted.
    pub(crate) async fn request(
        &self,
        client: u32,
        call: Call,
        response: impl Future<Output = Reply>,
    ) -> Reply {
        let index = {
            let requests = &mut self.history.lock().requests;
            requests.push(Request {
                client,
                called: self.now(),
                returned: None,
                call,
                reply: Reply::Unknown,
            });
            requests.len() - 1
        };
        let reply = response.await;
        let request = &mut self.history.lock().requests[index];
        (request.returned, request.reply) = ((reply != Reply::Unknown).then(|| self.now()), reply.clone());
        reply
    }

    /// Records a watch, and returns its index.
    pub(crate) fn watch(&self, watch: Watch) -> usize {
        let watches = &mut self.history.lock().watches;
        watches.push(watch);
        watches.len() - 1
    }

    pub(crate) fn deliver(&self, watch: usize, events: Vec<Event>, upto: u64) {
        self.history.lock().watches[watch].batches.push(Batch { received: self.now(), events, upto });
    }

    /// Whether the newest watch of a client has reached a version.
    pub(crate) fn has_watched(&self, client: u32, version: u64) -> bool {
        self.history
            .lock()
            .watches
            .iter()
            .rfind(|watch| watch.client == client)
            .is_some_and(|watch| watch.cursor() >= version)
    }

    /// Records a healthy period, which may continue the last one.
    pub(crate) fn healthy(&self, period: Period) {
        let periods = &mut self.history.lock().healthy;
        match periods.last_mut() {
            Some(last) if last.to == period.from => last.to = period.to,
            _ => periods.push(period),
        }
    }

    /// The history, without what watches have delivered after the version of the final read. A transaction with
    /// an unknown outcome may still take effect then, and no read would tell.
    pub(crate) fn take(&self, horizon: u64) -> History {
        let mut history = std::mem::take(&mut *self.history.lock());
        history.watches.retain(|watch| watch.after <= horizon);
        for batch in history.watches.iter_mut().flat_map(|watch| &mut watch.batches) {
            batch.events.retain(|event| event.version <= horizon);
            batch.upto = batch.upto.min(horizon);
        }
        history
    }
}
