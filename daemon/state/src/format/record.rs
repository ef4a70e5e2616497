//! Records: the rows of keys as snapshots and digests have them, the same on all nodes and in all releases.
//!
//! A record has the counter and node of its epoch and its version, then its metadata, then the user's value. The
//! highest bits of the counter are flags:
//!
//! | bit | meaning |
//! |---|---|
//! | 0x40 | the version of the key's creation and its number of updates follow |
//! | 0x20 | then its lease follows |
//! | 0x80 | only in the databases that `kvd-old-formats` reads |

use bytes::{Buf, BufMut, Bytes};
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::{LeaseId, Version, WriteId};

use super::{ID_LENGTH, Malformed, NUMBER, id_bytes, split_numbers, take};
use crate::Record;

const MAX_HEADER_LENGTH: usize = ID_LENGTH + 3 * NUMBER;

// No epoch's counter comes near these.
const RESERVED: u8 = 0x80;
const HAS_UPDATES: u8 = 0x40;
const HAS_LEASE: u8 = 0x20;
const FLAGS: u8 = RESERVED | HAS_UPDATES | HAS_LEASE;

/// Decodes a record, which shares the memory of the bytes.
pub(crate) fn decode_record(mut bytes: Bytes) -> Result<Record, Malformed> {
    let (id, meta) = decode_header(&bytes).ok_or(Malformed("a record"))?;
    bytes.advance(record_length(meta, 0));
    Ok(Record::new(id, bytes).with_meta(meta))
}

pub(super) fn record_length(meta: KeyMeta, value_length: usize) -> usize {
    ID_LENGTH
        + NUMBER * (2 * usize::from(has_updates(meta)) + usize::from(meta.lease.is_some()))
        + value_length
}

/// The bytes before the value, and their number.
pub(crate) fn record_header(id: WriteId, meta: KeyMeta) -> ([u8; MAX_HEADER_LENGTH], usize) {
    let mut flags = 0;
    let mut header = [0; MAX_HEADER_LENGTH];
    let mut rest = &mut header[..];
    rest.put_slice(&id_bytes(id.epoch, id.version.get()));
    if has_updates(meta) {
        flags |= HAS_UPDATES;
        rest.put_u64(meta.created.get());
        rest.put_u64(meta.updates);
    }
    if let Some(lease) = meta.lease {
        flags |= HAS_LEASE;
        rest.put_u64(lease.get());
    }
    let length = MAX_HEADER_LENGTH - rest.len();
    header[0] |= flags;
    (header, length)
}

fn decode_header(stored: &[u8]) -> Option<(WriteId, KeyMeta)> {
    let (id, mut rest) = stored.split_first_chunk::<ID_LENGTH>()?;
    let (mut id, flags) = (*id, id[0] & FLAGS);
    id[0] &= !FLAGS;
    let mut meta = KeyMeta::default();
    if flags & HAS_UPDATES != 0 {
        (meta.created, meta.updates) = (Version::new(take(&mut rest)?), take(&mut rest)?);
    }
    if flags & HAS_LEASE != 0 {
        meta.lease = Some(LeaseId::new(take(&mut rest)?));
    }
    // Replicas compare bytes, so a row has only one encoding.
    let is_canonical = flags & RESERVED == 0 && has_updates(meta) == (flags & HAS_UPDATES != 0);
    let (epoch, version, _) = split_numbers(&id)?;
    is_canonical.then_some((WriteId::new(epoch, Version::new(version)), meta))
}

pub(super) fn has_updates(meta: KeyMeta) -> bool {
    meta.created != Version::ZERO || meta.updates != 0
}
