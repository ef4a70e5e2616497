//! The methods of a span agree with each other, over all short keys of the bytes at which orders have edges.

use std::ops::RangeBounds;

use bytes::Bytes;
use quorumkv_protocol::entry::MAX_KEY_LENGTH;
use quorumkv_protocol::range::{Order, Span};
use quorumkv_protocol::{Limit, Rejection};

/// All strings of at most `length` of these bytes, including the empty one.
fn strings(length: usize) -> Vec<Bytes> {
    let Some(shorter) = length.checked_sub(1) else { return vec![Bytes::new()] };
    let longer = |rest: Bytes| [0, 1, 0xfe, 0xff].map(|first| Bytes::from([&[first], &*rest].concat()));
    [Bytes::new()].into_iter().chain(strings(shorter).into_iter().flat_map(longer)).collect()
}

fn spans() -> Vec<Span> {
    let starting_at = |from: Bytes| {
        let ends = strings(2).into_iter().map(Some).chain([None]);
        let key = Span::Key(from.clone());
        ends.map(move |to| Span::Range { from: from.clone(), to }).chain([key])
    };
    strings(2).into_iter().flat_map(starting_at).collect()
}

#[test]
fn a_prefix_contains_exactly_the_keys_that_begin_with_it() {
    let keys = strings(4);
    for prefix in strings(3) {
        let span = Span::prefix(prefix.clone());
        for key in &keys {
            assert_eq!(span.contains(key), key.starts_with(&prefix), "{key:?} in {span:?}");
        }
    }
}

#[test]
fn bounds_and_emptiness_agree_with_contains() {
    let keys = strings(3);
    for span in spans() {
        assert_eq!(span.is_empty(), !keys.iter().any(|key| span.contains(key)), "{span:?}");
        for key in &keys {
            assert_eq!(
                RangeBounds::<[u8]>::contains(&span.bounds(), &**key),
                span.contains(key),
                "{key:?} in {span:?}"
            );
        }
    }
}

#[test]
fn the_rest_after_a_page_has_exactly_the_later_keys() {
    let keys = strings(3);
    for span in spans() {
        for last in strings(2).iter().filter(|last| span.contains(last)) {
            let (above, below) = (span.after(last, Order::Ascending), span.after(last, Order::Descending));
            for key in &keys {
                assert_eq!(above.contains(key), span.contains(key) && key > last, "{key:?} in {above:?}");
                assert_eq!(below.contains(key), span.contains(key) && key < last, "{key:?} in {below:?}");
            }
        }
    }
}

#[test]
fn the_rest_after_the_longest_key_is_valid_and_a_longer_key_is_not() {
    let longest = vec![b'k'; MAX_KEY_LENGTH];
    assert_eq!(Span::ALL.after(&longest, Order::Ascending).validate(), Ok(()));
    assert_eq!(Span::key(longest).validate(), Ok(()));
    for invalid in
        [Span::key(""), Span::key(vec![0; MAX_KEY_LENGTH + 1]), Span::range("", vec![0; MAX_KEY_LENGTH + 2])]
    {
        assert_eq!(invalid.validate(), Err(Rejection::LimitExceeded(Limit::KeyBytes)));
    }
}
