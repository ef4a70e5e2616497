//! The rows of settings and leases in `meta`, and the keys of `attached`.

use bytes::{Buf, BufMut, Bytes};
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::{LeaseId, Version};

use super::{Malformed, NUMBER, take};

/// Key of the settings.
pub(crate) const SETTINGS: &[u8] = b"s";

/// First byte of the keys of leases.
pub(super) const LEASE: u8 = b'l';

pub(crate) fn settings_value(settings: ClusterSettings) -> Bytes {
    let mut value = Vec::new();
    value.put_u16(settings.protocol);
    value.put_u64(settings.compacted.get());
    if let Some(Retention { keep_ms, max_bytes }) = settings.history {
        value.put_u64(keep_ms);
        value.put_u64(max_bytes);
    }
    value.into()
}

pub(crate) fn decode_settings(mut value: &[u8]) -> Result<ClusterSettings, Malformed> {
    let mut decode = || {
        let (protocol, compacted) = (value.try_get_u16().ok()?, Version::new(take(&mut value)?));
        let history = match value {
            [] => None,
            _ => Some(Retention { keep_ms: take(&mut value)?, max_bytes: take(&mut value)? }),
        };
        value.is_empty().then_some(ClusterSettings { protocol, history, compacted })
    };
    decode().ok_or(Malformed("the row of the settings"))
}

pub(crate) fn lease_key(id: LeaseId) -> Bytes {
    [&[LEASE][..], &id.get().to_be_bytes()].concat().into()
}

pub(crate) fn lease_value(lease: Lease) -> Bytes {
    let mut value = Vec::new();
    value.put_u64(lease.ttl_ms);
    match lease.phase {
        LeasePhase::Fresh => value.put_u8(0),
        LeasePhase::Checkpointed { remaining_ms } => {
            value.put_u8(1);
            value.put_u64(remaining_ms);
        }
        LeasePhase::Ending => value.put_u8(2),
    }
    value.into()
}

pub(crate) fn decode_lease(key: &[u8], mut value: &[u8]) -> Result<Lease, Malformed> {
    let mut decode = || {
        let id = LeaseId::new(u64::from_be_bytes(key.strip_prefix(&[LEASE])?.try_into().ok()?));
        let ttl_ms = take(&mut value)?;
        let phase = match value.try_get_u8().ok()? {
            0 => LeasePhase::Fresh,
            1 => LeasePhase::Checkpointed { remaining_ms: take(&mut value)? },
            2 => LeasePhase::Ending,
            _ => return None,
        };
        value.is_empty().then_some(Lease { id, ttl_ms, phase })
    };
    decode().ok_or(Malformed("a lease"))
}

/// The key in `attached` for a key that has this lease.
pub(crate) fn attached_key(lease: LeaseId, key: &[u8]) -> Bytes {
    [&lease.get().to_be_bytes()[..], key].concat().into()
}

/// The user's key in a key of `attached`.
pub(crate) fn decode_attached_key(stored: &[u8]) -> Result<Bytes, Malformed> {
    stored.get(NUMBER..).map(Bytes::copy_from_slice).ok_or(Malformed("a key of a lease"))
}
