use bytes::Bytes;
use fastrand::Rng;
use quorumkv_protocol::range::Span;

/// One of few keys, which are prefixes and neighbours of each other.
pub(crate) fn random_key(random: &mut Rng) -> Bytes {
    (0..random.usize(1..=3)).map(|_| [0, b'a', u8::MAX][random.usize(..3)]).collect()
}

pub(crate) fn random_span(random: &mut Rng) -> Span {
    match random.u8(..10) {
        0 => Span::ALL,
        1..4 => Span::key(random_key(random)),
        4..7 => Span::prefix(random_key(random)),
        _ => Span::range(random_key(random), random_key(random)),
    }
}
