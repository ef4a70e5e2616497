//! Converts etcd's keys to kvd's.

use quorumkv_etcd::messages;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{LeaseId, Limit, Rejection, Version};
use quorumkv_records::text::shortened;

use super::{EtcdError, note};

/// The bytes of a key that a message shows.
const SHOWN_BYTES: usize = 200;

/// Converts a key that etcd has at `revision`.
pub(crate) fn convert(kv: messages::KeyValue, revision: Version) -> Result<KeyValue, EtcdError> {
    let messages::KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
    let revisions = [1, create_revision, mod_revision, revision.get().cast_signed()];
    if key.is_empty() || version < 1 || !revisions.is_sorted() {
        return Err(EtcdError::Inconsistent(format!(
            "at revision {revision}, the key {} has version {version}, was created at {create_revision} and \
             modified at {mod_revision}",
            name(&key)
        )));
    }
    Ok(KeyValue {
        key,
        value,
        version: Version::new(mod_revision.cast_unsigned()),
        created: Version::new(create_revision.cast_unsigned()),
        count: version.cast_unsigned(),
        lease: (lease != 0).then_some(LeaseId::new(lease.cast_unsigned())),
    })
}

/// Whether kvd can hold a key, and change it while history is on. If not, the operator is told.
pub(super) fn fits(item: &KeyValue) -> bool {
    let checked = check(&item.key, item.value.len());
    checked.inspect_err(|reason| note(format_args!("cannot hold {}: {reason}", name(&item.key)))).is_ok()
}

/// Checks the limits of a key with a value of this length.
pub(crate) fn check(key: &[u8], value_length: usize) -> Result<(), Rejection> {
    Limit::TrackedKeyBytes.check(key.len()).and(Limit::LargeValueBytes.check(value_length))
}

/// A key in a message.
pub(crate) fn name(key: &[u8]) -> String {
    shortened(key, SHOWN_BYTES)
}
