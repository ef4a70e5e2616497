//! The rows of keys, which `data` and `past` hold.
//!
//! A row begins with a byte of flags. Its numbers are LEB128, because merges copy each row several times.
//!
//! | flag | fields |
//! |---|---|
//! | | the counter and the node of its epoch, and its version |
//! | 0x02 | its version minus that of the key's creation, and the number of updates |
//! | 0x04 | its lease |
//! | 0x01 | the ordinal and the length of its value in the value log, and the value's CRC32C (u32, big-endian) |
//! | not 0x01 | the value |
//!
//! The highest ordinal stands for a [lost value](crate::LostValue).

use bytes::{BufMut, Bytes};
use kvd_storage_engine::Address;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::{Epoch, LeaseId, NodeId, Version, WriteId};

use super::Malformed;
use super::record::{has_updates, record_length};
use crate::Record;

const IN_VALUE_LOG: u8 = 0x01;
const HAS_UPDATES: u8 = 0x02;
const HAS_LEASE: u8 = 0x04;

/// One version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DataRow<V = Bytes> {
    /// The entry that wrote it.
    pub(crate) id: WriteId,
    pub(crate) meta: KeyMeta,
    pub(crate) value: StoredValue<V>,
}

/// The value of a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoredValue<V = Bytes> {
    Inline(V),
    /// With the checksum, a voter answers a read sample without the value.
    Logged {
        address: Address,
        checksum: u32,
    },
}

impl DataRow {
    /// Decodes a row, and copies an inline value.
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, Malformed> {
        Self::take(stored).ok_or(Malformed("a row"))
    }

    fn take(stored: &[u8]) -> Option<Self> {
        let (&flags, mut rest) = stored.split_first().filter(|(flags, _)| **flags < 2 * HAS_LEASE)?;
        let mut number = || take_varint(&mut rest);
        let id = WriteId::new(Epoch::new(number()?, NodeId::new(number()?)), Version::new(number()?));
        let mut meta = KeyMeta::default();
        if flags & HAS_UPDATES != 0 {
            (meta.created, meta.updates) =
                (Version::new(id.version.get().wrapping_sub(number()?)), number()?);
        }
        if flags & HAS_LEASE != 0 {
            meta.lease = Some(LeaseId::new(number()?));
        }
        let value = if flags & IN_VALUE_LOG == 0 {
            StoredValue::Inline(Bytes::copy_from_slice(rest))
        } else {
            let address = Address { ordinal: number()?, length: number()?.try_into().ok()? };
            StoredValue::Logged { address, checksum: u32::from_be_bytes(rest.try_into().ok()?) }
        };
        Some(Self { id, meta, value })
    }
}

impl<V: AsRef<[u8]>> DataRow<V> {
    /// Replaces the content of `out` with the row.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let Self { id, meta, value } = self;
        out.clear();
        out.push(0);
        put_varints(out, [id.epoch.counter(), id.epoch.node().get(), id.version.get()]);
        if has_updates(*meta) {
            out[0] |= HAS_UPDATES;
            put_varints(out, [id.version.get().wrapping_sub(meta.created.get()), meta.updates]);
        }
        if let Some(lease) = meta.lease {
            out[0] |= HAS_LEASE;
            put_varints(out, [lease.get()]);
        }
        match value {
            StoredValue::Inline(value) => out.put_slice(value.as_ref()),
            StoredValue::Logged { address, checksum } => {
                out[0] |= IN_VALUE_LOG;
                put_varints(out, [address.ordinal, address.length.into()]);
                out.put_u32(*checksum);
            }
        }
    }

    /// The value in the value log that it owns.
    pub(crate) const fn address(&self) -> Option<Address> {
        match self.value {
            StoredValue::Logged { address, .. } if !address.is_lost() => Some(address),
            StoredValue::Inline(_) | StoredValue::Logged { .. } => None,
        }
    }

    /// Its length as a [record](super::record), which is the same on all nodes.
    pub(crate) fn record_length(&self) -> usize {
        let value = match &self.value {
            StoredValue::Inline(value) => value.as_ref().len(),
            StoredValue::Logged { address, .. } => address.length as usize,
        };
        record_length(self.meta, value)
    }
}

impl From<Record> for DataRow {
    fn from(Record { id, meta, value, .. }: Record) -> Self {
        Self { id, meta, value: StoredValue::Inline(value) }
    }
}

fn put_varints<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    for mut number in numbers {
        while number >= 0x80 {
            out.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        out.push(number.to_le_bytes()[0]);
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}
