//! The messages of the extended protocol that sequeld sends to a database.

use bytes::{BufMut, BytesMut};

use super::{frame, put_text};

/// PostgreSQL permits 65535 parameters.
fn put_count(out: &mut BytesMut, count: usize) {
    out.put_u16(u16::try_from(count).unwrap_or(u16::MAX));
}

pub(crate) fn parse(out: &mut BytesMut, name: &str, sql: &str, types: &[u32]) {
    frame(out, b'P', |out| {
        put_text(out, name);
        put_text(out, sql);
        put_count(out, types.len());
        types.iter().for_each(|&kind| out.put_u32(kind));
    });
}

pub(crate) fn bind<'a>(
    out: &mut BytesMut,
    portal: &str,
    statement: &str,
    formats: &[i16],
    values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
    results: &[i16],
) {
    frame(out, b'B', |out| {
        put_text(out, portal);
        put_text(out, statement);
        put_count(out, formats.len());
        formats.iter().for_each(|&format| out.put_i16(format));
        put_count(out, values.len());
        for value in values {
            match value {
                Some(value) => {
                    // A request is far below 2 GiB.
                    out.put_i32(i32::try_from(value.len()).unwrap_or(i32::MAX));
                    out.put_slice(value);
                }
                None => out.put_i32(-1),
            }
        }
        put_count(out, results.len());
        results.iter().for_each(|&format| out.put_i16(format));
    });
}

/// `Describe`, of a statement (`S`) or a portal (`P`).
pub(crate) fn describe(out: &mut BytesMut, kind: u8, name: &str) {
    named(out, b'D', kind, name);
}

/// `Close`, likewise. It is no error if there is none with this name.
pub(crate) fn close(out: &mut BytesMut, kind: u8, name: &str) {
    named(out, b'C', kind, name);
}

fn named(out: &mut BytesMut, tag: u8, kind: u8, name: &str) {
    frame(out, tag, |out| {
        out.put_u8(kind);
        put_text(out, name);
    });
}

/// `Execute`, without a limit on rows.
pub(crate) fn execute(out: &mut BytesMut, portal: &str) {
    frame(out, b'E', |out| {
        put_text(out, portal);
        out.put_i32(0);
    });
}
