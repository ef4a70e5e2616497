//! The exact responses in particular situations, the limits, and the costs.

use bytes::{Buf, Bytes};
use quorumkv_protocol::mutation::Effect;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Limit, Rejection, Version};

use super::node::{Node, progress};
use crate::{BATCH_BYTES, DuplicateWatch, Output};

const LARGE: usize = 1 << 30;

fn put(key: &'static str, bytes: usize) -> Effect {
    Effect::put(key.into(), vec![7; bytes].into())
}

fn prefix(prefix: &'static str) -> WatchFilter {
    WatchFilter { spans: vec![Span::prefix(prefix)], previous: false }
}

fn ended(id: u64, reason: Rejection) -> WatchResponse {
    WatchResponse::Ended { watch: WatchId(id), reason }
}

fn compacted(id: u64, oldest: u64) -> WatchResponse {
    ended(id, Rejection::Compacted { oldest: Version::new(oldest) })
}

fn reached(upto: u64, except: &[u64]) -> Option<WatchResponse> {
    Some(WatchResponse::Progress {
        upto: Version::new(upto),
        except: except.iter().copied().map(WatchId).collect(),
    })
}

/// The watches, the versions of the events, and `upto` of each response.
fn outline(responses: &[WatchResponse]) -> Vec<(Vec<u64>, Vec<u64>, u64)> {
    let outline = |response: &WatchResponse| {
        let WatchResponse::Events { watches, events, upto } = response else { panic!("{response:?}") };
        let versions = events.iter().map(|event| event.item.version.get());
        (watches.iter().map(|id| id.0).collect(), versions.collect(), upto.get())
    };
    responses.iter().map(outline).collect()
}

#[test]
fn an_entry_wakes_only_the_streams_that_watch_its_keys_and_only_once() {
    let mut node = Node::new(LARGE);
    let mut streams = ["a", "b"].map(|key| {
        let mut stream = node.open(BATCH_BYTES);
        node.create(&mut stream, 1, &prefix(key), None);
        stream
    });
    for expected in [vec![streams[0].id()], vec![]] {
        node.write([put("a1", 1), put("c", 1)]);
        node.feed();
        assert_eq!(node.route(), expected);
    }
    assert_eq!(outline(&node.drain(&mut streams[0])), [(vec![1], vec![1, 2], 2)]);
}

#[test]
fn an_idle_watch_outlives_the_ring_and_reaches_an_entry_without_events() {
    let mut node = Node::new(0);
    let mut stream = node.open(BATCH_BYTES);
    node.create(&mut stream, 1, &prefix("a"), None);
    for effect in [Some(put("b", 1)), Some(put("b", 1)), None] {
        node.write(effect);
        node.feed();
        node.route();
    }
    assert_eq!(node.drain(&mut stream), []);
    assert_eq!(progress(&stream), reached(3, &[]));
}

#[test]
fn watches_with_the_same_events_share_a_message() {
    let mut node = Node::new(LARGE);
    let mut stream = node.open(BATCH_BYTES);
    for (id, key) in (1..).zip(["a", "a", "ab", ""]) {
        node.create(&mut stream, id, &prefix(key), None);
    }
    node.write([put("ab", 1)]);
    node.write([put("b", 1)]);
    let mut messages = outline(&node.drain(&mut stream));
    messages[0].0.sort_unstable();
    assert_eq!(messages, [(vec![1, 2, 3], vec![1], 2), (vec![4], vec![1, 2], 2)]);
}

#[test]
fn streams_share_the_bytes_of_their_events() {
    for bytes in [4 << 10, 8 << 20] {
        let mut node = Node::new(LARGE);
        node.write([put("a", bytes)]);
        node.feed();
        let [one, other] = [(); 2].map(|()| {
            let (mut stream, mut out) = (node.open(BATCH_BYTES), Output::default());
            node.create(&mut stream, 1, &prefix("a"), Some(0));
            let Ok(_) = stream.step(&node.ring, &mut node.router, &node.state, &mut out);
            while out.chunk().len() < bytes {
                out.advance(out.chunk().len().max(1));
            }
            out
        });
        assert_eq!(one.chunk().as_ptr(), other.chunk().as_ptr());
    }
}

#[test]
fn a_large_version_is_split_and_completed_for_every_watch() {
    let mut node = Node::new(LARGE);
    let mut stream = node.open(100);
    node.create(&mut stream, 1, &prefix("a"), None);
    node.create(&mut stream, 2, &prefix("b"), None);
    node.write([put("a", 300), put("b1", 300), put("b2", 300)]);
    node.feed();
    node.route();
    assert_eq!(outline(&node.step(&mut stream)), [(vec![1], vec![1], 0)]);
    assert_eq!(progress(&stream), None);
    let rest = [(vec![2], vec![1], 0), (vec![1], vec![], 1), (vec![2], vec![1], 1)];
    assert_eq!(outline(&node.drain(&mut stream)), rest);
}

#[test]
fn live_watches_are_served_while_another_catches_up() {
    let mut node = Node::new(LARGE);
    (0..3).for_each(|_| node.write([put("a", 1)]));
    node.feed();
    let mut stream = node.open(1);
    node.create(&mut stream, 1, &prefix("a"), Some(0));
    node.create(&mut stream, 2, &prefix("b"), None);
    assert_eq!(outline(&node.step(&mut stream)), [(vec![1], vec![1], 1)]);
    node.write([put("b", 1)]);
    node.feed();
    node.route();
    assert_eq!(outline(&node.step(&mut stream)), [(vec![2], vec![4], 4)]);
    assert_eq!(progress(&stream), reached(4, &[1]));
    assert_eq!(outline(&node.drain(&mut stream)), [(vec![1], vec![2], 2), (vec![1], vec![3], 3)]);
    assert_eq!(progress(&stream), reached(4, &[]));
}

#[test]
fn after_a_snapshot_a_watch_continues_from_the_history_or_ends() {
    for has_history in [true, false] {
        let mut node = Node::new(LARGE);
        node.switch_history(has_history);
        node.feed();
        let mut stream = node.open(BATCH_BYTES);
        node.create(&mut stream, 1, &prefix("a"), None);
        node.write([put("a", 1)]);
        node.install();
        node.write([put("a", 1)]);
        let responses = node.drain(&mut stream);
        match has_history {
            true => assert_eq!(outline(&responses), [(vec![1], vec![2, 3], 3)]),
            false => assert_eq!(responses, [compacted(1, 3)]),
        }
    }
}

#[test]
fn a_watch_may_begin_with_the_compacted_version_and_before_history_was_turned_on() {
    let mut node = Node::new(LARGE);
    let mut stream = node.open(BATCH_BYTES);
    let previous = WatchFilter { previous: true, ..prefix("a") };
    assert_eq!(node.create(&mut stream, 1, &previous, None), ended(1, Rejection::HistoryOff));
    node.write([put("a", 1)]);
    node.switch_history(true);
    node.feed();
    assert!(matches!(node.create(&mut stream, 2, &prefix("b"), Some(0)), WatchResponse::Created { .. }));
    assert_eq!(node.create(&mut stream, 3, &previous, Some(0)), compacted(3, 2));
    node.write([Effect::Delete { key: "a".into() }]);
    node.compact(Version::new(3));
    node.feed();
    assert_eq!(node.create(&mut stream, 4, &prefix("a"), Some(1)), compacted(4, 3));
    node.create(&mut stream, 5, &previous, Some(2));
    let [WatchResponse::Events { events, .. }] = &node.drain(&mut stream)[..] else { panic!("no events") };
    assert_eq!(events[..], node.state.events[1..]);
    assert!(events[0].previous.is_some());
}

#[test]
fn a_duplicate_id_leaves_the_first_watch_intact_and_an_unknown_one_is_ignored() {
    let mut node = Node::new(LARGE);
    let (mut stream, mut out) = (node.open(BATCH_BYTES), Output::default());
    node.create(&mut stream, 1, &prefix("a"), None);
    let again = stream.create(WatchId(1), &prefix("b"), None, node.ring.bounds(), &mut node.router, &mut out);
    assert_eq!(again, Err(DuplicateWatch(WatchId(1))));
    stream.cancel(WatchId(2), &mut node.router);
    node.write([put("a", 1), put("b", 1)]);
    assert_eq!(outline(&node.drain(&mut stream)), [(vec![1], vec![1], 1)]);
}

#[test]
fn a_watch_beyond_a_limit_is_rejected_with_its_name() {
    let mut node = Node::new(LARGE);
    let mut stream = node.open(BATCH_BYTES);
    let filter = |span, count| WatchFilter { spans: vec![span; count], previous: false };
    let exceeds = |limit| ended(0, Rejection::LimitExceeded(limit));
    for (filter, limit) in [
        (filter(Span::ALL, 0), Limit::WatchSpans),
        (filter(Span::ALL, 1025), Limit::WatchSpans),
        (filter(Span::key(""), 1), Limit::KeyBytes),
    ] {
        assert_eq!(node.create(&mut stream, 0, &filter, None), exceeds(limit));
    }
    let long = filter(Span::key(Bytes::from(vec![1; 60_000])), 1024);
    (1..=4).for_each(|id| _ = node.create(&mut stream, id, &long, None));
    assert_eq!(node.create(&mut stream, 0, &long, None), exceeds(Limit::WatchBytes));
    let all = prefix("");
    (5..=Limit::Watches.value()).for_each(|id| _ = node.create(&mut stream, id, &all, None));
    assert_eq!(node.create(&mut stream, 0, &all, None), exceeds(Limit::Watches));
    stream.cancel(WatchId(1), &mut node.router);
    assert!(matches!(node.create(&mut stream, 0, &long, None), WatchResponse::Created { .. }));
}

#[global_allocator]
static ALLOCATOR: quorumkv_fuzzing::Counting = quorumkv_fuzzing::Counting;

#[test]
fn an_idle_watch_takes_about_200_bytes_besides_its_key() {
    // A power of two, so that no spare capacity is counted, which is never touched.
    const WATCHES: usize = 1 << 16;
    let mut node = Node::new(LARGE);
    let mut stream = node.open(BATCH_BYTES);
    let ((), bytes) = quorumkv_fuzzing::peak_of(|| {
        for id in 0..WATCHES as u64 {
            let filter = WatchFilter { spans: vec![Span::key(id.to_be_bytes().to_vec())], previous: false };
            node.create(&mut stream, id, &filter, None);
        }
    });
    assert!(bytes / WATCHES <= 208 + size_of::<u64>(), "{} bytes", bytes / WATCHES);
}

#[test]
fn trimming_evicts_only_old_events_that_the_history_has() {
    let start_after_trim = |node: &mut Node, upto| {
        node.ring.trim(Version::new(upto), 0);
        node.ring.bounds().start.get()
    };
    let write = |node: &mut Node| {
        for _ in 0..3 {
            node.write([put("a", 1)]);
            node.feed();
        }
    };
    let mut node = Node::new(LARGE);
    write(&mut node);
    assert_eq!(start_after_trim(&mut node, 3), 0);
    node.switch_history(true);
    write(&mut node);
    assert_eq!(start_after_trim(&mut node, 7), 0);
    node.compact(Version::new(5));
    node.feed();
    assert_eq!(start_after_trim(&mut node, 5), 5);

    let mut node = Node::new(LARGE);
    node.switch_history(true);
    write(&mut node);
    assert_eq!(start_after_trim(&mut node, 2), 2);
}

#[test]
fn there_is_no_cursor_for_a_watch_that_is_behind_or_within_a_version() {
    let mut node = Node::new(LARGE);
    node.write([put("a", 1)]);
    node.feed();
    let mut stream = node.open(16);
    node.create(&mut stream, 1, &prefix("a"), None);
    node.create(&mut stream, 2, &prefix("a"), Some(0));
    let cursors = |stream: &crate::Stream| {
        [Some(1), Some(2), None].map(|id| stream.cursor(id.map(WatchId)).map(Version::get))
    };
    assert_eq!(cursors(&stream), [Some(1), None, None]);
    node.drain(&mut stream);
    assert_eq!(cursors(&stream), [Some(1); 3]);
    node.write([put("a1", 100), put("a2", 100)]);
    node.feed();
    node.route();
    node.step(&mut stream);
    assert_eq!(cursors(&stream), [None; 3]);
    node.drain(&mut stream);
    assert_eq!(cursors(&stream), [Some(2); 3]);
}
