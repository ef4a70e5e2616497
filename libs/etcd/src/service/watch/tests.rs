//! The translation, on a feed whose cursors the tests set.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorumkv_protocol::range::{KeyValue, Span};
use quorumkv_protocol::watch::{self as native, WatchFilter, WatchId};
use quorumkv_protocol::{Limit, Rejection, Version};

use super::answers::{self, Events, SEPARATE_REVISIONS};
use super::catch_up::MAX_REVISIONS;
use super::watches::{MAX_REVISION_BYTES, Watches};
use crate::messages::watch_request::RequestUnion;
use crate::messages::{WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchResponse};
use crate::status::Status;
use crate::store::{Feed, Pending, Skip};

const PRESENT: Version = Version::new(10);
const KIB: usize = 1 << 10;

#[derive(Default)]
struct State {
    watches: BTreeMap<u64, (Span, Option<Version>)>,
    rejection: Option<Rejection>,
    cursor: Option<Version>,
    awaited: Option<Version>,
}

impl Feed for Arc<Mutex<State>> {
    fn create(
        &mut self,
        id: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
    ) -> Result<Version, Rejection> {
        let mut state = self.lock().unwrap();
        state.rejection.take().map_or(Ok(()), Err)?;
        assert_eq!(state.watches.insert(id.0, (filter.spans[0].clone(), after)), None);
        Ok(after.unwrap_or(PRESENT.previous()))
    }

    fn cancel(&mut self, id: WatchId) {
        self.lock().unwrap().watches.remove(&id.0);
    }

    fn ready(&mut self, awaited: Option<Version>) -> BoxFuture<'_, ()> {
        self.lock().unwrap().awaited = awaited;
        Box::pin(async {})
    }

    fn read(&mut self) -> Pending<'_, Vec<native::WatchResponse>> {
        unreachable!("the tests pass the events")
    }

    fn cursor(&mut self, _: Option<WatchId>) -> Option<Version> {
        self.lock().unwrap().cursor
    }
}

struct Stream {
    watches: Watches,
    state: Arc<Mutex<State>>,
}

/// The revision of the header, those of the events, and whether it is a fragment.
type Outline = (i64, Vec<i64>, bool);

impl Stream {
    fn new() -> Self {
        let state = Arc::<Mutex<State>>::default();
        Self { watches: Watches::new(Box::new(Arc::clone(&state)), 1024 * KIB), state }
    }

    fn feed(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn create(&mut self, change: impl FnOnce(&mut WatchCreateRequest)) -> Vec<WatchResponse> {
        let mut request = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
        change(&mut request);
        self.watches.handle(RequestUnion::CreateRequest(request), PRESENT).unwrap()
    }

    fn id(&mut self, watch_id: i64) -> i64 {
        self.create(|request| request.watch_id = watch_id)[0].watch_id
    }

    fn cancel(&mut self, watch_id: i64) -> Vec<WatchResponse> {
        self.watches.handle(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }), PRESENT).unwrap()
    }

    fn request_progress(&mut self) {
        assert_eq!(
            self.watches.handle(RequestUnion::ProgressRequest(WatchProgressRequest {}), PRESENT),
            Ok(vec![])
        );
    }

    fn progress_at(&mut self, cursor: Option<u64>) -> Option<WatchResponse> {
        self.feed().cursor = cursor.map(Version::new);
        self.watches.requested_progress()
    }

    fn deliver(&mut self, id: u64, events: &[native::Event], upto: u64) -> Vec<Outline> {
        let events = Events::new(events.to_vec(), Version::new(upto));
        self.watches.count(&events);
        self.watches.catch_up.admit(events.complete.iter().map(answers::event_bytes).sum(), |_| true);
        let mut answers = self.watches.events(WatchId(id), &events, Version::new(5_000));
        answers.extend(self.watches.gathered(id.cast_signed()));
        answers.into_iter().map(outline).collect()
    }

    /// Continues the watch that a compaction has passed. Returns after which revision it asked, and its last answer.
    fn resume(&mut self, after: Option<u64>) -> (u64, Option<WatchResponse>) {
        let passed = self.watches.next_passed().unwrap();
        let skip = after.map(|after| Skip { puts: Vec::new(), after: Version::new(after) });
        (passed.after.get(), self.watches.resume(&passed, skip).pop())
    }
}

fn outline(answer: WatchResponse) -> Outline {
    let revisions = answer.events.into_iter().map(|event| event.kv.unwrap().mod_revision);
    (answer.header.unwrap().revision, revisions.collect(), answer.fragment)
}

fn put(version: u64, bytes: usize) -> native::Event {
    let (version, value) = (Version::new(version), Bytes::from(vec![0; bytes]));
    native::Event::put(KeyValue { key: "k".into(), value, version, created: version, count: 1, lease: None })
}

fn delete(version: u64) -> native::Event {
    native::Event::delete("k".into(), Version::new(version))
}

#[test]
fn automatic_ids_skip_chosen_ones_and_are_not_used_again() {
    let mut stream = Stream::new();
    assert_eq!([1, 0, 0, 1, -7].map(|id| stream.id(id)), [1, 0, 2, -1, -7]);
    assert_eq!(stream.cancel(2), [answers::canceled(2, PRESENT, "")]);
    assert_eq!(stream.cancel(2), []);
    assert_eq!([0, 2].map(|id| stream.id(id)), [3, 2]);
}

#[test]
fn keys_and_starts_are_translated() {
    let mut stream = Stream::new();
    assert_eq!(stream.create(|request| request.key.clear()), [answers::created(0, PRESENT.previous())]);
    let from_key = stream.create(|request| (request.range_end, request.start_revision) = ("\0".into(), 5));
    assert_eq!(from_key, [answers::created(1, PRESENT)]);
    stream.create(|request| (request.range_end, request.start_revision) = ("l".into(), 1));
    let expected = [
        (Span::key("\0"), None),
        (Span::Range { from: "k".into(), to: None }, Some(Version::new(4))),
        (Span::range("k", "l"), Some(Version::ZERO)),
    ];
    assert_eq!(Vec::from_iter(stream.feed().watches.values().cloned()), expected);
}

#[test]
fn a_refused_create_has_no_id() {
    let mut stream = Stream::new();
    let refused = |reason| [answers::refused(PRESENT, reason)];
    assert_eq!(
        stream.create(|request| request.range_end = "k".into()),
        refused("mvcc: watcher range is empty")
    );
    assert_eq!(
        stream.create(|request| request.start_revision = -1),
        refused("etcdserver: mvcc: required revision has been compacted")
    );
    assert_eq!(stream.id(0), 0);
    stream.feed().rejection = Some(Rejection::LimitExceeded(Limit::Watches));
    assert_eq!(stream.create(|_| {}), refused("etcdserver: too many requests"));
    stream.feed().rejection = Some(Rejection::HistoryOff);
    let create = RequestUnion::CreateRequest(WatchCreateRequest::default());
    assert_eq!(stream.watches.handle(create, PRESENT), Err(Status::UNHEALTHY));
}

#[test]
fn a_compacted_watch_keeps_its_id_until_it_is_cancelled() {
    let (mut stream, oldest) = (Stream::new(), Version::new(7));
    stream.feed().rejection = Some(Rejection::Compacted { oldest });
    let answers = stream.create(|request| (request.watch_id, request.start_revision) = (4, 6));
    assert_eq!(answers, [answers::created(4, PRESENT)]);
    assert_eq!(stream.resume(None), (5, Some(answers::compacted(4, oldest))));
    assert_eq!(stream.id(4), -1);
    assert_eq!(stream.cancel(4), [answers::canceled(4, PRESENT, "")]);
    assert_eq!(stream.id(4), 4);
}

#[test]
fn a_filter_that_leaves_nothing_gives_no_answer() {
    let mut stream = Stream::new();
    stream.create(|request| request.filters = vec![0, 9]);
    stream.create(|request| request.filters = vec![1]);
    assert_eq!(stream.deliver(0, &[put(11, 1)], 11), []);
    assert_eq!(stream.deliver(0, &[put(12, 1), delete(13)], 14), [(13, vec![13], false)]);
    assert_eq!(stream.deliver(1, &[put(12, 1), delete(13)], 14), [(12, vec![12], false)]);
}

#[test]
fn a_revision_is_held_back_until_it_is_whole() {
    let mut stream = Stream::new();
    stream.create(|_| {});
    assert_eq!(stream.deliver(0, &[put(11, 1), put(12, 600 * KIB)], 11), [(11, vec![11], false)]);
    assert_eq!(stream.deliver(0, &[put(12, 600 * KIB)], 11), []);
    assert!(stream.watches.held_bytes() > 1200 * KIB);
    assert_eq!(stream.deliver(0, &[], 12), [(12, vec![12, 12], false)]);
    assert_eq!(stream.watches.held_bytes(), 0);
}

#[test]
fn new_revisions_get_an_answer_each_unless_there_are_many() {
    let mut stream = Stream::new();
    stream.create(|_| {});
    stream.create(|request| request.fragment = true);
    let events = [11, 12, 12, 12, 14].map(|version| put(version, 400 * KIB));
    assert_eq!(
        stream.deliver(0, &events, 20),
        [(11, vec![11], false), (12, vec![12; 3], false), (14, vec![14], false)]
    );
    assert_eq!(
        stream.deliver(1, &events[..4], 20),
        [(11, vec![11], false), (12, vec![12; 2], true), (12, vec![12], false)]
    );
    let many = Vec::from_iter((21..).take(SEPARATE_REVISIONS + 1).map(|version| put(version, 50 * KIB)));
    assert_eq!(
        stream.deliver(0, &many, 99),
        [(40, (21..=40).collect(), false), (53, (41..=53).collect(), false)]
    );
}

#[test]
fn a_catch_up_comes_in_answers_of_a_thousand_revisions_with_the_present_in_their_headers() {
    let mut stream = Stream::new();
    stream.create(|request| request.start_revision = 1);
    let events = Vec::from_iter((1..).take(MAX_REVISIONS + 2).map(|version| put(version, 2 * KIB)));
    assert_eq!(stream.deliver(0, &events[..600], 600), []);
    assert_eq!(stream.deliver(0, &events[600..], 1_002), [(5_000, (1..=1_000).collect(), false)]);
    stream.feed().cursor = Some(Version::new(4_000));
    assert_eq!(stream.deliver(0, &[], 4_000), [(4_000, vec![1_001, 1_002], false)]);
    assert!(!stream.watches.catch_up.settle());
    assert_eq!(stream.deliver(0, &[put(4_001, 1)], 4_001), [(4_001, vec![4_001], false)]);
}

#[test]
fn an_answer_that_only_kvd_cuts_short_has_no_header_that_runs_ahead() {
    let mut stream = Stream::new();
    stream.create(|request| request.start_revision = 1);
    assert_eq!(stream.deliver(0, &[put(1, 10_000 * KIB)], 1), []);
    assert_eq!(stream.deliver(0, &[put(2, 10_000 * KIB)], 3), [(2, vec![1, 2], false)]);
}

#[test]
fn a_watch_that_a_compaction_passes_sends_what_it_has_and_continues_if_it_loses_nothing() {
    let mut stream = Stream::new();
    stream.create(|request| request.start_revision = 1);
    assert_eq!(stream.deliver(0, &[put(2, 1)], 3), []);
    stream.feed().watches.clear();
    assert_eq!(
        Vec::from_iter(stream.watches.pass(WatchId(0), Version::new(6)).into_iter().map(outline)),
        [(2, vec![2], false)]
    );
    stream.feed().rejection = Some(Rejection::Compacted { oldest: Version::new(8) });
    assert_eq!([5, 7].map(|after| stream.resume(Some(after))), [(3, None), (5, None)]);
    assert_eq!(stream.feed().watches[&0].1, Some(Version::new(7)));
    assert!(stream.watches.next_passed().is_none());
}

#[test]
fn a_revision_that_is_too_large_cancels_only_its_watches() {
    let (mut stream, part) = (Stream::new(), [put(12, MAX_REVISION_BYTES / 256)]);
    assert_eq!([0, 0].map(|id| stream.id(id)), [0, 1]);
    for _ in 0..256 {
        assert_eq!(stream.watches.cancel_oversized(), []);
        stream.deliver(1, &part, 11);
    }
    let reason = "kvd: the events of one revision exceed 256 MiB";
    assert_eq!(stream.watches.cancel_oversized(), [answers::canceled(1, Version::new(11), reason)]);
    assert_eq!(Vec::from_iter(stream.feed().watches.keys().copied()), [0]);
    assert_eq!(stream.watches.held_bytes(), 0);
}

#[test]
fn requested_progress_waits_for_the_present_and_for_every_start() {
    let mut stream = Stream::new();
    let answer = |revision| Some(answers::progress(-1, Version::new(revision)));
    stream.create(|_| {});
    stream.request_progress();
    stream.request_progress();
    assert_eq!([None, Some(9)].map(|cursor| stream.progress_at(cursor)), [None, None]);
    assert_eq!([Some(10); 3].map(|cursor| stream.progress_at(cursor)), [answer(10), answer(10), None]);

    stream.request_progress();
    stream.create(|request| request.start_revision = 21);
    stream.create(|request| request.start_revision = 100);
    assert_eq!(stream.progress_at(Some(19)), None);
    stream.cancel(2);
    drop(stream.watches.ready());
    assert_eq!(stream.feed().awaited, Some(Version::new(20)));
    assert_eq!([19, 20].map(|cursor| stream.progress_at(Some(cursor))), [None, answer(20)]);
}

#[test]
fn periodic_progress_skips_watches_that_are_active_behind_or_in_the_future() {
    let mut stream = Stream::new();
    stream.create(|_| {});
    assert!(!stream.watches.is_notifying());
    stream.create(|request| request.progress_notify = true);
    stream.create(|request| (request.progress_notify, request.start_revision) = (true, 13));
    assert_eq!(stream.watches.notifying(), [1, 2]);
    assert_eq!(stream.watches.notify(1), None);
    stream.feed().cursor = Some(Version::new(11));
    stream.deliver(1, &[put(11, 1)], 11);
    let expected = [None, Some(answers::progress(1, Version::new(11))), None];
    assert_eq!([1, 1, 2].map(|id| stream.watches.notify(id)), expected);
}
