//! The watches of one stream: translates between etcd's messages and a feed, without IO.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{self as native, EventKind, WatchFilter, WatchId};
use quorumkv_protocol::{Rejection, Version};

use super::answers::{self, Events, Form, NO_WATCH};
use super::catch_up::CatchUp;
use crate::messages::watch_create_request::FilterType;
use crate::messages::watch_request::RequestUnion;
use crate::messages::{WatchCreateRequest, WatchResponse};
use crate::service::kv::convert::span;
use crate::status::Status;
use crate::store::{Feed, Pending, Skip};

/// The bytes of one revision's events, with their previous values, that a stream assembles.
pub(super) const MAX_REVISION_BYTES: usize = 256 << 20;

/// The number of compacted watches whose ids stay in use.
const MAX_COMPACTED: usize = 1024;

/// The number of progress requests that wait for an answer of their own. Further ones share the last.
const MAX_PROGRESS_REQUESTS: usize = 64;

pub(super) struct Watches {
    feed: Box<dyn Feed>,
    watches: BTreeMap<i64, Watch>,
    next_id: i64,
    /// As in etcd, the id of a compacted watch is in use until the client cancels it.
    compacted: VecDeque<i64>,
    /// The watches by the revisions after which they begin.
    starts: BTreeSet<(Version, i64)>,
    /// The watches with `progress_notify`.
    notifying: BTreeSet<i64>,
    /// For each progress request, the revision that the node had when it came.
    progress_requests: VecDeque<Version>,
    /// The first parts of a revision that is half read, and their bytes.
    held: BTreeMap<i64, Vec<Arc<[native::Event]>>>,
    held_bytes: usize,
    pub(super) catch_up: CatchUp,
    /// The watches that a compaction has passed, with the oldest revision. They are not in the feed.
    passed: Vec<(i64, Version)>,
    /// The size from which answers are split for watches with `fragment`.
    fragment_bytes: usize,
}

/// A watch whose next events may be compacted.
pub(super) struct Passed {
    id: i64,
    oldest: Version,
    pub(super) span: Span,
    /// The revision up to which its events have been read.
    pub(super) after: Version,
}

struct Watch {
    filter: WatchFilter,
    after: Version,
    /// The revision up to which its events have been read, at least.
    read: Version,
    wants_puts: bool,
    wants_deletes: bool,
    form: Form,
    /// Whether the watch has had events since the last turn of `progress_notify`.
    is_active: bool,
}

impl Watches {
    pub(super) fn new(feed: Box<dyn Feed>, fragment_bytes: usize) -> Self {
        Self {
            feed,
            watches: BTreeMap::new(),
            next_id: 0,
            compacted: VecDeque::new(),
            starts: BTreeSet::new(),
            notifying: BTreeSet::new(),
            progress_requests: VecDeque::new(),
            held: BTreeMap::new(),
            held_bytes: 0,
            catch_up: CatchUp::default(),
            passed: Vec::new(),
            fragment_bytes,
        }
    }

    /// Handles a request at a node that has applied the revision `present`.
    pub(super) fn handle(
        &mut self,
        request: RequestUnion,
        present: Version,
    ) -> Result<Vec<WatchResponse>, Status> {
        match request {
            RequestUnion::CreateRequest(request) => self.create(&request, present),
            RequestUnion::CancelRequest(request) => {
                let (id, compacted) = (request.watch_id, self.compacted.len());
                self.compacted.retain(|&other| other != id);
                let is_known = self.remove(id) || self.compacted.len() < compacted;
                Ok(Vec::from_iter(is_known.then(|| answers::canceled(id, present, ""))))
            }
            RequestUnion::ProgressRequest(_) => {
                self.progress_requests.truncate(MAX_PROGRESS_REQUESTS - 1);
                self.progress_requests.push_back(present);
                Ok(Vec::new())
            }
        }
    }

    /// Waits until there may be something to read, or a progress request to answer. Cancel safe.
    pub(super) fn ready(&mut self) -> BoxFuture<'_, ()> {
        self.feed.ready(self.awaited())
    }

    pub(super) fn read(&mut self) -> Pending<'_, Vec<native::WatchResponse>> {
        self.feed.read()
    }

    /// The answers of one of the watches that have these events next. The part of a revision is held back, also
    /// with `fragment`: clientv3 drops an answer that comes between the fragments of another watch.
    pub(super) fn events(&mut self, watch: WatchId, events: &Events, present: Version) -> Vec<WatchResponse> {
        let id = watch.0.cast_signed();
        let Some(watch) = self.watches.get_mut(&id) else { return Vec::new() };
        let is_completed = self.held.get(&id).is_some_and(|parts| parts[0][0].item.version <= events.upto);
        let held = if is_completed { self.held.remove(&id).unwrap_or_default() } else { Vec::new() };
        if !events.partial.is_empty() {
            self.held.entry(id).or_default().push(Arc::clone(&events.partial));
        }
        let wanted =
            held.iter().flat_map(|part| &**part).chain(&events.complete).filter(|event| match event.kind {
                EventKind::Put => watch.wants_puts,
                EventKind::Delete => watch.wants_deletes,
            });
        watch.read = watch.read.max(events.upto);
        let wanted = Vec::from_iter(wanted);
        watch.is_active |= !wanted.is_empty();
        if !self.catch_up.contains(id) {
            return watch.form.live(&wanted);
        }
        let full = self.catch_up.add(id, wanted.into_iter());
        let mut answers = Vec::from_iter(full.iter().flat_map(|events| watch.form.answer(events, present)));
        if self.catch_up.is_short() {
            answers.extend(self.release(id));
        }
        answers
    }

    /// The answers with the gathered events of a watch, if it has caught up or memory is short. Some clients resume after
    /// the revision of a header, so only an answer that etcd would also cut short has one that runs ahead.
    pub(super) fn gathered(&mut self, id: i64) -> Vec<WatchResponse> {
        match (self.feed.cursor(Some(native_id(id))), self.watches.get(&id)) {
            (Some(cursor), Some(watch)) => {
                watch.form.answer(&self.catch_up.end(id), self.feed.revision_at(cursor))
            }
            _ if self.catch_up.is_short() => self.release(id),
            _ => Vec::new(),
        }
    }

    fn release(&mut self, id: i64) -> Vec<WatchResponse> {
        let events = self.catch_up.take(id);
        self.watches.get(&id).map(|watch| watch.form.answer(&events, Version::ZERO)).unwrap_or_default()
    }

    /// Counts the events that are held back, once for all of their watches.
    pub(super) fn count(&mut self, events: &Events) {
        self.held_bytes = self.held_bytes() + events.partial.iter().map(answers::event_bytes).sum::<usize>();
    }

    /// The bytes of the revision that is half read.
    pub(super) fn held_bytes(&self) -> usize {
        if self.held.is_empty() { 0 } else { self.held_bytes }
    }

    /// Cancels the watches of a revision that is too large to assemble. Resuming them would not help.
    pub(super) fn cancel_oversized(&mut self) -> Vec<WatchResponse> {
        if self.held_bytes() <= MAX_REVISION_BYTES {
            return Vec::new();
        }
        let reason = format!("kvd: the events of one revision exceed {} MiB", MAX_REVISION_BYTES >> 20);
        let held = mem::take(&mut self.held);
        let cancel = |(id, parts): (i64, Vec<Arc<[native::Event]>>)| {
            self.remove(id);
            answers::canceled(id, parts[0][0].item.version.previous(), &reason)
        };
        held.into_iter().map(cancel).collect()
    }

    /// Cancels the watches whose keys the client may no longer read.
    pub(super) fn cancel_forbidden(
        &mut self,
        may_read: impl Fn(&Span) -> bool,
        present: Version,
    ) -> Vec<WatchResponse> {
        let forbidden = self.watches.iter().filter(|(_, watch)| !watch.filter.spans.iter().all(&may_read));
        let forbidden: Vec<i64> = forbidden.map(|(&id, _)| id).collect();
        let cancel = |id| {
            self.remove(id);
            answers::canceled(id, present, &answers::reason(&Status::PERMISSION_DENIED))
        };
        forbidden.into_iter().map(cancel).collect()
    }

    /// The feed has ended a watch, because the history begins with a later revision. Returns its last answers.
    pub(super) fn pass(&mut self, watch: WatchId, oldest: Version) -> Vec<WatchResponse> {
        let id = watch.0.cast_signed();
        self.held.remove(&id);
        self.passed.push((id, oldest));
        self.release(id)
    }

    /// A watch that has to be [resumed](Self::resume) before anything else is done.
    pub(super) fn next_passed(&mut self) -> Option<Passed> {
        std::iter::from_fn(|| self.passed.pop()).find_map(|(id, oldest)| {
            let watch = self.watches.get(&id)?;
            Some(Passed { id, oldest, span: watch.filter.spans[0].clone(), after: watch.read })
        })
    }

    /// Continues a watch after the compacted history, and returns its events there. Without a `skip`, it returns the
    /// answer that ends the watch.
    pub(super) fn resume(&mut self, passed: &Passed, skip: Option<Skip>) -> Vec<WatchResponse> {
        let id = passed.id;
        let Some(watch) = self.watches.get_mut(&id) else { return Vec::new() };
        if let Some(Skip { puts, after }) = skip.filter(|skip| skip.after > watch.read) {
            watch.read = after;
            let event = |item| native::Event { kind: EventKind::Put, item, previous: None };
            let events = Vec::from_iter(puts.into_iter().filter(|_| watch.wants_puts).map(event));
            match self.feed.create(native_id(id), &watch.filter, Some(after)) {
                Ok(_) => return watch.form.answer(&events, Version::ZERO),
                Err(Rejection::Compacted { oldest }) => {
                    self.passed.push((id, oldest));
                    return watch.form.answer(&events, Version::ZERO);
                }
                Err(_) => {}
            }
        }
        self.remove(id);
        if self.compacted.len() == MAX_COMPACTED {
            self.compacted.pop_front();
        }
        self.compacted.push_back(id);
        vec![answers::compacted(id, passed.oldest)]
    }

    /// The answer to the first progress request, once all watches stand at one revision that is late enough.
    pub(super) fn requested_progress(&mut self) -> Option<WatchResponse> {
        let awaited = self.awaited()?;
        let cursor = self.feed.cursor(None).filter(|&cursor| cursor >= awaited)?;
        self.progress_requests.pop_front();
        Some(answers::progress(NO_WATCH, self.feed.revision_at(cursor).max(awaited)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(super) fn is_notifying(&self) -> bool {
        !self.notifying.is_empty()
    }

    /// The watches with `progress_notify`.
    pub(super) fn notifying(&self) -> Vec<i64> {
        self.notifying.iter().copied().collect()
    }

    /// The periodic report of a watch, unless it has got events since the last turn, is catching up, or has not begun.
    pub(super) fn notify(&mut self, id: i64) -> Option<WatchResponse> {
        let watch = self.watches.get_mut(&id)?;
        if mem::take(&mut watch.is_active) {
            return None;
        }
        let cursor = self.feed.cursor(Some(native_id(id))).filter(|&cursor| cursor >= watch.after)?;
        Some(answers::progress(id, self.feed.revision_at(cursor).max(watch.after)))
    }

    /// The lowest revision that answers the first progress request. clientv3 resumes all watches of the stream after
    /// it, so one before a watch's start would bring that watch events that it has not asked for, or has already.
    fn awaited(&self) -> Option<Version> {
        let last_start = self.starts.last().map_or(Version::ZERO, |&(after, _)| after);
        self.progress_requests.front().map(|&requested| requested.max(last_start))
    }

    fn create(
        &mut self,
        request: &WatchCreateRequest,
        present: Version,
    ) -> Result<Vec<WatchResponse>, Status> {
        let refuse = |reason: &str| Ok(vec![answers::refused(present, reason)]);
        let Ok(start) = u64::try_from(request.start_revision) else {
            return refuse(&Status::COMPACTED.message);
        };
        let span = span_of(request);
        if span.is_empty() {
            return refuse("mvcc: watcher range is empty");
        }
        let id = match request.watch_id {
            0 => self.free_id(),
            id if self.is_in_use(id) => {
                return refuse("mvcc: duplicate watch ID provided on the WatchStream");
            }
            id => id,
        };
        let filter = WatchFilter { spans: vec![span], previous: request.prev_kv };
        let after = match self.feed.create(native_id(id), &filter, start.checked_sub(1).map(Version::new)) {
            Ok(after) if start == 0 => self.feed.revision_at(after),
            Ok(after) => after,
            Err(Rejection::Compacted { oldest }) => {
                self.passed.push((id, oldest));
                start.checked_sub(1).map_or(present, Version::new)
            }
            Err(Rejection::HistoryOff) => return Err(Status::UNHEALTHY),
            Err(reason) => return refuse(&Status::from(reason).message),
        };
        let lacks = |filter: FilterType| !request.filters.contains(&(filter as i32));
        let (wants_puts, wants_deletes) = (lacks(FilterType::Noput), lacks(FilterType::Nodelete));
        let form = Form {
            watch_id: id,
            fragment_bytes: request.fragment.then_some(self.fragment_bytes),
            compacted: request
                .prev_kv
                .then(|| self.feed.requested_mark())
                .flatten()
                .filter(|&mark| mark <= present),
        };
        if start > 0 && after < present {
            self.catch_up.begin(id);
        }
        let watch = Watch { filter, after, read: after, wants_puts, wants_deletes, form, is_active: false };
        self.watches.insert(id, watch);
        self.starts.insert((after, id));
        self.notifying.extend(request.progress_notify.then_some(id));
        // A watch without a start resumes from this header, so that must not be later than its beginning.
        Ok(vec![answers::created(id, if start == 0 { after } else { present })])
    }

    fn free_id(&mut self) -> i64 {
        while self.is_in_use(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn is_in_use(&self, id: i64) -> bool {
        self.watches.contains_key(&id) || self.compacted.contains(&id)
    }

    /// Returns whether the watch existed.
    fn remove(&mut self, id: i64) -> bool {
        let Some(watch) = self.watches.remove(&id) else { return false };
        self.feed.cancel(native_id(id));
        self.starts.remove(&(watch.after, id));
        self.notifying.remove(&id);
        self.held.remove(&id);
        self.catch_up.end(id);
        true
    }
}

/// The keys that a request watches.
pub(super) fn span_of(request: &WatchCreateRequest) -> Span {
    let key = if request.key.is_empty() { &Bytes::from_static(b"\0") } else { &request.key };
    span(key, &request.range_end)
}

const fn native_id(id: i64) -> WatchId {
    WatchId(id.cast_unsigned())
}
