//! Rows as bytes. The product encodes them into buffers that it reuses.

use quorumkv_protocol::WriteId;
use quorumkv_protocol::mutation::KeyMeta;

use crate::format::{ChangeRow, DataRow, record_header};

pub(crate) fn record_value(id: WriteId, meta: KeyMeta, value: &[u8]) -> Vec<u8> {
    let (header, length) = record_header(id, meta);
    [&header[..length], value].concat()
}

pub(crate) fn stored_row(row: &DataRow) -> Vec<u8> {
    let mut out = b"the row before".to_vec();
    row.encode(&mut out);
    out
}

pub(crate) fn change_value(row: &ChangeRow<impl AsRef<[u8]>>) -> Vec<u8> {
    let mut out = b"the row before".to_vec();
    row.encode(&mut out);
    out
}
