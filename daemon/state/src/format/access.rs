//! The rows of users, roles and their settings in `meta`.

use bytes::{Bytes, BytesMut};
use quorumkv_protocol::access::{Row, RowKey};
use quorumkv_protocol::frame;

use super::Malformed;

/// First byte of the keys of these rows.
pub(crate) const ACCESS: u8 = b'u';

pub(crate) fn access_key(key: &RowKey) -> Bytes {
    [&[ACCESS][..], &key.to_bytes()[..]].concat().into()
}

pub(crate) fn access_value(row: &Row) -> Bytes {
    let mut value = BytesMut::new();
    frame::encode_body(row, &mut value);
    value.freeze()
}

pub(crate) fn decode_access(key: &[u8], value: &[u8]) -> Result<Row, Malformed> {
    let row = frame::decode::<Row>(value).ok().filter(|row| *access_key(&row.record.key()) == *key);
    row.ok_or(Malformed("a user or a role"))
}
