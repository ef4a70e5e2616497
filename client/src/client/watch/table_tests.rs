use bytes::Bytes;
use quorumkv_protocol::mutation::Effect;
use quorumkv_protocol::range::Span;

use super::*;

const fn v(version: u64) -> Version {
    Version::new(version)
}

fn put(version: u64, bytes: usize) -> Event {
    Effect::put(Bytes::from_static(b"k"), vec![0; bytes].into()).event(v(version))
}

fn events(watch: WatchId, versions: &[u64], upto: u64) -> WatchResponse {
    let events = versions.iter().map(|&version| put(version, 1)).collect();
    WatchResponse::Events { watches: vec![watch], events, upto: v(upto) }
}

fn add(table: &mut Table, after: u64) -> Handle {
    table.add(WatchFilter { spans: vec![Span::ALL], previous: false }, Some(v(after)), false)
}

/// Expects a request to create a watch after this version, and confirms it.
fn confirm(table: &mut Table, expected: u64) -> WatchId {
    let Some(WatchRequest::Create { watch, after, .. }) = table.next_request() else { panic!("no create") };
    assert_eq!(after, Some(v(expected)));
    table.on_response(WatchResponse::Created { watch, after: v(expected) });
    watch
}

fn poll(table: &mut Table, handle: Handle) -> Poll<Result<Changes, RequestError>> {
    table.poll_next(handle, &Context::from_waker(Waker::noop()))
}

/// The versions of the next events, and their `upto`.
fn next(table: &mut Table, handle: Handle) -> Option<(Vec<u64>, u64)> {
    let Poll::Ready(changes) = poll(table, handle) else { return None };
    let changes = changes.expect("the watch has not ended");
    Some((changes.events().iter().map(|event| event.item.version.get()).collect(), changes.upto().get()))
}

#[test]
fn a_fragment_is_held_back_until_its_version_is_complete() {
    let mut table = Table::default();
    let handle = add(&mut table, 1);
    let watch = confirm(&mut table, 1);
    table.on_response(events(watch, &[2, 3], 2));
    table.on_response(events(watch, &[3], 2));
    assert_eq!(next(&mut table, handle), Some((vec![2], 2)));
    assert_eq!(next(&mut table, handle), None);
    table.on_response(events(watch, &[], 3));
    assert_eq!(next(&mut table, handle), Some((vec![3, 3], 3)));
}

#[test]
fn a_watch_resumes_from_its_cursor_without_its_fragment() {
    let mut table = Table::default();
    let handle = add(&mut table, 1);
    let watch = confirm(&mut table, 1);
    table.on_response(events(watch, &[2, 5], 4));
    table.on_disconnected(None);
    let watch = confirm(&mut table, 4);
    table.on_response(events(watch, &[5, 5], 5));
    assert_eq!(next(&mut table, handle), Some((vec![2], 4)));
    assert_eq!(next(&mut table, handle), Some((vec![5, 5], 5)));
}

#[test]
fn progress_skips_unconfirmed_and_excepted_watches_and_waits_for_unread_events() {
    let mut table = Table::default();
    let [idle, unread, behind, unconfirmed] = [1; 4].map(|after| add(&mut table, after));
    let [_, unread_id, behind_id] = [1; 3].map(|after| confirm(&mut table, after));
    assert!(table.next_request().is_some());
    table.on_response(events(unread_id, &[2], 2));
    table.on_response(WatchResponse::Progress { upto: v(9), except: vec![behind_id] });
    assert_eq!([idle, unread, behind, unconfirmed].map(|handle| table.upto(handle).get()), [9, 1, 1, 0]);
    assert_eq!(next(&mut table, idle), None);
    assert_eq!(next(&mut table, unread), Some((vec![2], 9)));
}

#[test]
fn requested_progress_is_reported_once() {
    let mut table = Table::default();
    let handle = add(&mut table, 7);
    confirm(&mut table, 7);
    table.request_progress(handle);
    assert_eq!(table.next_request(), Some(WatchRequest::Progress));
    for expected in [Some((vec![], 7)), None] {
        table.on_response(WatchResponse::Progress { upto: v(3), except: Vec::new() });
        assert_eq!(next(&mut table, handle), expected);
    }
}

#[test]
fn an_unread_watch_pauses_and_resumes_from_its_cursor() {
    let mut table = Table::default();
    let handle = add(&mut table, 0);
    let watch = confirm(&mut table, 0);
    for version in 1..100 {
        let events = vec![put(version, BUFFER_BYTES / 4)];
        table.on_response(WatchResponse::Events { watches: vec![watch], events, upto: v(version) });
    }
    table.on_response(WatchResponse::Progress { upto: v(100), except: Vec::new() });
    assert_eq!(table.next_request(), Some(WatchRequest::Cancel { watch }));
    for version in 1..=3 {
        assert_eq!(table.next_request(), None);
        assert_eq!(next(&mut table, handle), Some((vec![version], version)));
    }
    confirm(&mut table, 4);
}

#[test]
fn a_stranded_watch_ends_only_if_no_other_node_has_its_events() {
    let mut table = Table::default();
    let [lost, _saved] = [3, 4].map(|after| add(&mut table, after));
    for watch in [3, 4].map(|after| confirm(&mut table, after)) {
        table.on_response(WatchResponse::Ended { watch, reason: Rejection::Compacted { oldest: v(9) } });
    }
    assert!(poll(&mut table, lost).is_pending());
    assert!(table.end_stranded(Some(v(5))));
    let Poll::Ready(Err(error)) = poll(&mut table, lost) else { panic!("it has not ended") };
    assert_eq!(error.rejection(), Some(Rejection::Compacted { oldest: v(5) }));
    table.on_disconnected(None);
    confirm(&mut table, 4);
    assert_eq!(table.next_request(), None);
}

#[test]
fn a_removed_watch_is_cancelled_and_its_late_events_are_ignored() {
    let mut table = Table::default();
    let handle = add(&mut table, 0);
    let watch = confirm(&mut table, 0);
    table.remove(handle);
    table.on_response(events(watch, &[1], 1));
    assert_eq!(table.next_request(), Some(WatchRequest::Cancel { watch }));
    assert!(!table.is_in_use() && !table.has_requests());
}
