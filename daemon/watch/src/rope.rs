//! Events in their wire encoding. Each is encoded once, however many watches receive it.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use quorumkv_protocol::frame::encode_body;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{Event, EventKind};

use crate::output::Output;

/// From this length on, a value is shared with its entry instead of copied.
pub(crate) const MIN_SHARED_VALUE: usize = 16 << 10;

/// Consecutive encodings. Large values are kept apart, and spliced in when a range is written. Ranges refer to
/// the other bytes, and never begin or end at a large value.
#[derive(Debug, Default)]
pub(crate) struct Rope<B = Bytes> {
    bytes: B,
    /// The large values, each with the offset at which it belongs.
    values: Vec<(usize, Bytes)>,
}

impl<B> Rope<B> {
    /// The length of a range with its large values.
    pub(crate) fn length(&self, range: &Range<usize>) -> usize {
        range.len() + self.values_in(range).iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    fn values_in(&self, range: &Range<usize>) -> &[(usize, Bytes)] {
        let before = |limit| self.values.partition_point(|(offset, _)| *offset < limit);
        &self.values[before(range.start)..before(range.end)]
    }
}

impl Rope<BytesMut> {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: BytesMut::with_capacity(bytes), values: Vec::new() }
    }

    /// Appends an event without a previous value, and returns its range. Its last byte says that it has none.
    pub(crate) fn push_event(&mut self, event: &Event) -> Range<usize> {
        self.push_parts(event.kind, (&event.item.key, &event.item.value), &event.item).0
    }

    /// As [`push_event`](Self::push_event), with a borrowed key and value in place of those of `meta`. Also
    /// returns the range of the key.
    pub(crate) fn push_parts(
        &mut self,
        kind: EventKind,
        key_and_value: (&Bytes, &Bytes),
        meta: &KeyValue,
    ) -> (Range<usize>, Range<usize>) {
        let start = self.bytes.len();
        encode_body(&kind, &mut self.bytes);
        let key = self.push_item(key_and_value, meta);
        self.bytes.put_u8(u8::from(false));
        (start..self.bytes.len(), key)
    }

    /// Appends what replaces the last byte of an event that has a previous value, and returns its range.
    pub(crate) fn push_previous(&mut self, item: &KeyValue) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.put_u8(u8::from(true));
        self.push_item((&item.key, &item.value), item);
        start..self.bytes.len()
    }

    /// The bytes that this keeps allocated.
    pub(crate) fn memory(&self) -> usize {
        self.bytes.capacity() + self.values.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    pub(crate) fn freeze(self) -> Rope {
        Rope { bytes: self.bytes.freeze(), values: self.values }
    }

    /// Appends the fields of a [`KeyValue`], and returns the range of its key.
    fn push_item(&mut self, (key, value): (&Bytes, &Bytes), meta: &KeyValue) -> Range<usize> {
        encode_body(key, &mut self.bytes);
        let key = self.bytes.len() - key.len()..self.bytes.len();
        if value.len() < MIN_SHARED_VALUE {
            encode_body(value, &mut self.bytes);
        } else {
            encode_body(&value.len(), &mut self.bytes);
            self.values.push((self.bytes.len(), value.clone()));
        }
        let KeyValue { key: _, value: _, version, created, count, lease } = meta;
        encode_body(&(version, created, count, lease), &mut self.bytes);
        key
    }
}

impl Rope {
    /// A range without large values.
    pub(crate) fn get(&self, range: Range<usize>) -> &[u8] {
        &self.bytes[range]
    }

    pub(crate) fn write(&self, range: Range<usize>, out: &mut Output) {
        let mut start = range.start;
        for (offset, value) in self.values_in(&range) {
            out.append(&self.bytes, start..*offset);
            out.append(value, 0..value.len());
            start = *offset;
        }
        out.append(&self.bytes, start..range.end);
    }
}
