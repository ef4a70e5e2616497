//! The operations of a benchmark's clients. They are the same for every system.

use bytes::Bytes;
use fastrand::Rng;

use super::values;
use crate::commands::bench::arguments::{BenchArguments, Op};

/// One operation of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    /// Replace a value.
    Put,
    /// Read the committed value.
    Get,
    /// Read the contacted node's value.
    GetLocal,
}

/// The maximum number of cached keys. Others are generated on demand.
const MAX_CACHED_KEYS: usize = 100_000;

/// The cached keys live until the process ends. A copy of static data costs nothing, not even an
/// atomic counter for which all threads would compete.
pub(super) struct Work {
    pub(super) op: Op,
    count: usize,
    /// The first keys.
    cached: Vec<Bytes>,
    pub(super) value_size: usize,
}

impl Work {
    pub(super) fn new(arguments: &BenchArguments) -> Self {
        let forever = |bytes: Vec<u8>| Bytes::from_static(Vec::leak(bytes));
        let cached = (0..arguments.keys.min(MAX_CACHED_KEYS)).map(|number| forever(name(number))).collect();
        let (value_size, count) = (arguments.value_size, arguments.keys);
        Self { op: arguments.op, count, cached, value_size }
    }

    /// A new value.
    pub(super) fn value(&self) -> Bytes {
        values::fresh(self.value_size)
    }

    /// All keys.
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = Bytes> {
        (0..self.count).map(|number| self.key(number))
    }

    /// The first key.
    pub(super) fn first_key(&self) -> Bytes {
        self.key(0)
    }

    fn key(&self, number: usize) -> Bytes {
        self.cached.get(number).cloned().unwrap_or_else(|| name(number).into())
    }

    /// One operation on a random key.
    pub(super) fn next(&self, random: &mut Rng) -> (Call, Bytes) {
        let key = self.key(random.usize(..self.count));
        let call = match self.op {
            Op::Put => Call::Put,
            Op::Get => Call::Get,
            Op::GetLocal => Call::GetLocal,
            Op::Mixed if random.u8(..10) == 0 => Call::Put,
            Op::Mixed => Call::Get,
        };
        (call, key)
    }

    /// The operations that the clients use.
    pub(super) const fn calls(&self) -> &'static [Call] {
        match self.op {
            Op::Put => &[Call::Put],
            Op::Get => &[Call::Get],
            Op::GetLocal => &[Call::GetLocal],
            Op::Mixed => &[Call::Put, Call::Get],
        }
    }
}

fn name(number: usize) -> Vec<u8> {
    format!("bench/{number:08}").into_bytes()
}
