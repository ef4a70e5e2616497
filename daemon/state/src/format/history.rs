//! The keys of `past`, and the rows of `changes`.

use bytes::{Buf, BufMut, Bytes};
use kvd_storage_engine::Interval;
use quorumkv_protocol::{Limit, Version};

use super::{Malformed, NUMBER, take};

/// The longest key that can have a history or a lease.
#[expect(clippy::cast_possible_truncation, reason = "the limit is a small constant")]
pub(crate) const MAX_TRACKED_LENGTH: usize = Limit::TrackedKeyBytes.value() as usize;

/// Follows each zero byte of a key in `past`. So the terminator sorts before any continuation of the key, and the
/// versions of `a` do not mix with those of `a\0`.
const ESCAPE: u8 = 0xff;
const TERMINATOR: [u8; 2] = [0, 0];

/// The approximate bytes that a change takes besides its key and the row that it replaced.
const CHANGE_OVERHEAD: u64 = 32;

/// The place of an effect in the log, and a key of the keyspace `changes`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ChangeId {
    pub(crate) version: Version,
    /// The index of the effect in its entry.
    pub(crate) position: u32,
}

/// A value of the keyspace `changes`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChangeRow<K = Bytes> {
    pub(crate) key: K,
    /// The [length](super::DataRow::record_length) of the row that the change moved to `past`; zero if the key
    /// was absent.
    pub(crate) replaced_length: u32,
}

impl ChangeId {
    /// The first effect of an entry.
    pub(crate) const fn first_of(version: Version) -> Self {
        Self { version, position: 0 }
    }

    /// The next possible one.
    pub(crate) const fn next(self) -> Self {
        Self { position: self.position.saturating_add(1), ..self }
    }

    pub(crate) fn to_bytes(self) -> [u8; NUMBER + 4] {
        let mut bytes = [0; NUMBER + 4];
        bytes[..NUMBER].copy_from_slice(&self.version.get().to_be_bytes());
        bytes[NUMBER..].copy_from_slice(&self.position.to_be_bytes());
        bytes
    }

    pub(crate) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.to_bytes())
    }

    pub(crate) fn decode(mut key: &[u8]) -> Result<Self, Malformed> {
        let id = take(&mut key).zip(key.try_into().ok());
        let (version, position) = id.ok_or(Malformed("the position of a change"))?;
        Ok(Self { version: Version::new(version), position: u32::from_be_bytes(position) })
    }
}

impl ChangeRow {
    pub(crate) fn decode(mut value: &[u8]) -> Result<Self, Malformed> {
        let replaced_length = value.try_get_u32().ok().filter(|_| is_tracked(value));
        let replaced_length = replaced_length.ok_or(Malformed("a change"))?;
        Ok(Self { key: Bytes::copy_from_slice(value), replaced_length })
    }
}

impl<K: AsRef<[u8]>> ChangeRow<K> {
    /// The change of a key whose row had this length.
    pub(crate) fn new(key: K, replaced_length: usize) -> Self {
        Self { key, replaced_length: u32::try_from(replaced_length).expect("the log has no longer values") }
    }

    /// Replaces the content of `out` with the row.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.put_u32(self.replaced_length);
        out.put_slice(self.key.as_ref());
    }

    /// Whether `past` has a row for this change.
    pub(crate) const fn has_replaced(&self) -> bool {
        self.replaced_length > 0
    }

    /// The approximate bytes that this change adds to the history.
    pub(crate) fn size(&self) -> u64 {
        let copies = if self.has_replaced() { 2 } else { 1 };
        CHANGE_OVERHEAD + copies * self.key.as_ref().len() as u64 + u64::from(self.replaced_length)
    }
}

/// Whether this key can have a history or a lease.
pub(crate) const fn is_tracked(key: &[u8]) -> bool {
    !key.is_empty() && key.len() <= MAX_TRACKED_LENGTH
}

/// The key in `past` for the row of a [tracked](is_tracked) key that was replaced at a version.
pub(crate) fn past_key(key: &[u8], replaced: Version) -> Bytes {
    let mut stored = Vec::with_capacity(key.len() + TERMINATOR.len() + NUMBER);
    encode_past_key(key, replaced, &mut stored);
    stored.into()
}

/// Replaces the content of `out` with a [`past_key`].
pub(crate) fn encode_past_key(key: &[u8], replaced: Version, out: &mut Vec<u8>) {
    out.clear();
    escape(key, out);
    out.put_slice(&TERMINATOR);
    out.put_u64(replaced.get());
}

/// The user's key, and the version that replaced its row.
pub(crate) fn decode_past_key(stored: &[u8]) -> Result<(Bytes, Version), Malformed> {
    let decode = || {
        let (rest, replaced) = stored.split_last_chunk::<NUMBER>()?;
        let mut parts = rest.strip_suffix(&TERMINATOR)?.split(|byte| *byte == 0);
        let mut key = parts.next()?.to_vec();
        for part in parts {
            key.push(0);
            key.put_slice(part.strip_prefix(&[ESCAPE])?);
        }
        is_tracked(&key).then(|| (key.into(), Version::new(u64::from_be_bytes(*replaced))))
    };
    decode().ok_or(Malformed("a key of the history"))
}

/// The interval in `past` for an interval of users' keys.
pub(crate) fn past_interval((from, to): &Interval) -> Interval {
    let bound = |key: &Bytes| {
        let mut bound = Vec::with_capacity(key.len());
        escape(key, &mut bound);
        Bytes::from(bound)
    };
    (bound(from), to.as_ref().map(bound))
}

fn escape(key: &[u8], out: &mut Vec<u8>) {
    for part in key.split_inclusive(|byte| *byte == 0) {
        out.put_slice(part);
        if part.ends_with(&[0]) {
            out.push(ESCAPE);
        }
    }
}
