//! Relates versions to real time.

use super::anomaly::{Anomaly, Evidence, Guarantee};
use super::order::{Occurrence, Position};
use super::record::{Call, History, ReadPoint};

/// The moment at which a client learned that a version was committed.
#[derive(Clone, Copy)]
pub(super) struct Tick<'a> {
    pub(super) time: u64,
    version: u64,
    pub(super) source: Evidence<'a>,
}

/// The highest version that any client has seen, over time. Both times and versions ascend.
pub(super) struct CommitClock<'a>(Vec<Tick<'a>>);

impl<'a> CommitClock<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let responses = history.requests.iter().filter_map(|request| {
            Some(Tick {
                time: request.returned?,
                version: request.version()?,
                source: Evidence::Request(request),
            })
        });
        // A bookmark is no proof: a watch may begin after a version that does not exist yet.
        let events = history.batches().filter_map(|(watch, batch)| {
            let version = batch.events.last()?.version;
            Some(Tick { time: batch.received, version, source: Evidence::Batch(watch, batch) })
        });
        let mut ticks: Vec<Tick<'a>> = responses.chain(events).collect();
        ticks.sort_by_key(|tick| tick.time);
        ticks.dedup_by(|later, earlier| later.version <= earlier.version);
        Self(ticks)
    }

    /// The first proof that a version was committed.
    pub(super) fn reached(&self, version: u64) -> Option<Tick<'a>> {
        self.0.get(self.0.partition_point(|tick| tick.version < version)).copied()
    }

    /// Checks that each request and each watch sees everything that was committed before it was called.
    pub(super) fn check(&self, history: &'a History, order: &[Position<'a>]) -> Result<(), Box<Anomaly>> {
        for Position { version, occurrence } in order {
            match *occurrence {
                Occurrence::Write { request, .. } => {
                    let what = || format!("A request was committed at version {version}");
                    self.not_reached(*version, request.called, Evidence::Request(request), what)?;
                }
                Occurrence::Read { request, .. } => {
                    let read = Evidence::Request(request);
                    let what = || format!("A read returned version {version}");
                    let is_as_asked = match request.call {
                        Call::Read { at: ReadPoint::Since(since), .. } => *version >= since,
                        Call::Read { at: ReadPoint::At(at), .. } => *version == at,
                        _ => self
                            .not_reached(version.saturating_add(1), request.called, read, what)
                            .map(|()| true)?,
                    };
                    if !is_as_asked {
                        return Guarantee::Reads
                            .violated(format!("{}, which it had not asked for.", what()), [read]);
                    }
                }
                Occurrence::Expiry { .. } => {}
            }
        }
        history.watches.iter().filter(|watch| watch.resumes.is_none()).try_for_each(|watch| {
            let what = || format!("A watch of the present began after version {}", watch.after);
            self.not_reached(watch.after.saturating_add(1), watch.called, Evidence::Watch(watch), what)
        })
    }

    fn not_reached(
        &self,
        version: u64,
        called: u64,
        operation: Evidence<'a>,
        what: impl Fn() -> String,
    ) -> Result<(), Box<Anomaly>> {
        let Some(tick) = self.reached(version).filter(|tick| tick.time < called) else { return Ok(()) };
        let reason = format!("{}, but version {} had been seen before it was called.", what(), tick.version);
        Guarantee::RealTime.violated(reason, [tick.source, operation])
    }
}
