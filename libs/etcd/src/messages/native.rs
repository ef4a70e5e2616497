//! Messages from the types of the native protocol.

use quorumkv_protocol::range;

use super::KeyValue;

impl From<range::KeyValue> for KeyValue {
    fn from(item: range::KeyValue) -> Self {
        Self {
            key: item.key,
            create_revision: item.created.get().cast_signed(),
            mod_revision: item.version.get().cast_signed(),
            version: item.count.cast_signed(),
            value: item.value,
            lease: item.lease.map_or(0, |lease| lease.get().cast_signed()),
        }
    }
}
