//! Frames of PostgreSQL's protocol, version 3.
//!
//! Most are relayed unchanged, so a [`Frame`] keeps its bytes. Only the messages that sequeld inspects have
//! decoders, and only those that it generates have encoders.

pub(crate) mod frontend;

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

/// The largest frame that a client may send. A request has to be smaller still.
pub const MAX_FRAME: usize = 64 << 20;

/// The largest frame that PostgreSQL sends, such as a row.
pub const MAX_DATABASE_FRAME: usize = (1 << 30) + 4;

/// Type, length.
const HEADER: usize = 5;

/// A message with its type and its length.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame(Bytes);

/// Why a message is malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum WireError {
    /// The length is out of range.
    #[error("invalid message length {0}: the maximum is {MAX_FRAME} bytes")]
    Length(i64),
    /// The message is truncated, or a string is unterminated.
    #[error("insufficient data left in message")]
    Short,
    /// A text is not UTF-8.
    #[error("invalid byte sequence for encoding \"UTF8\"")]
    Text,
}

impl Frame {
    /// Takes the next complete frame from a buffer.
    ///
    /// # Errors
    ///
    /// Its length is invalid.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>, WireError> {
        Self::take_within(buffer, MAX_FRAME)
    }

    /// Takes the next complete frame, of up to `limit` bytes, from a buffer.
    ///
    /// # Errors
    ///
    /// Its length is invalid.
    pub fn take_within(buffer: &mut BytesMut, limit: usize) -> Result<Option<Self>, WireError> {
        let Some(header) = buffer.first_chunk::<HEADER>() else { return Ok(None) };
        let length = i32::from_be_bytes([header[1], header[2], header[3], header[4]]);
        let whole = usize::try_from(length).ok().filter(|length| (4..=limit).contains(length));
        let whole = whole.ok_or(WireError::Length(length.into()))? + 1;
        if buffer.len() < whole {
            buffer.reserve(whole - buffer.len());
            return Ok(None);
        }
        Ok(Some(Self(buffer.split_to(whole).freeze())))
    }

    /// The type.
    #[must_use]
    pub fn tag(&self) -> u8 {
        self.0[0]
    }

    /// The contents.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.0[HEADER..]
    }

    /// The whole frame.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }
}

/// Reads the contents of a message.
#[derive(Clone, Copy, Debug)]
pub struct Body<'a>(pub &'a [u8]);

impl<'a> Body<'a> {
    /// Reads `length` bytes.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(WireError::Short)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads one byte.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn byte(&mut self) -> Result<u8, WireError> {
        Ok(self.take(1)?[0])
    }

    /// Reads a 16-bit integer.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn i16(&mut self) -> Result<i16, WireError> {
        self.take(2).map(|bytes| i16::from_be_bytes([bytes[0], bytes[1]]))
    }

    /// Reads a 32-bit integer.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn i32(&mut self) -> Result<i32, WireError> {
        self.take(4).map(|bytes| i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    /// Reads a null-terminated string.
    ///
    /// # Errors
    ///
    /// It is unterminated, or not UTF-8.
    pub fn text(&mut self) -> Result<&'a str, WireError> {
        let end = self.0.iter().position(|&byte| byte == 0).ok_or(WireError::Short)?;
        let text = std::str::from_utf8(&self.0[..end]).map_err(|_| WireError::Text)?;
        self.0 = &self.0[end + 1..];
        Ok(text)
    }

    /// Reads a list with a 16-bit count.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let length = self.i16()?.cast_unsigned();
        (0..length).map(|_| item(self)).collect()
    }

    /// Reads a length-prefixed value; `None` for null.
    ///
    /// # Errors
    ///
    /// The message is truncated.
    pub fn value(&mut self) -> Result<Option<&'a [u8]>, WireError> {
        usize::try_from(self.i32()?).ok().map(|length| self.take(length)).transpose()
    }
}

/// The fields of a `Parse`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Parse<'a> {
    /// The name of the statement; empty for the unnamed one.
    pub statement: &'a str,
    /// The statement.
    pub sql: &'a str,
    /// Types of parameters; 0 for one that the server chooses.
    pub types: Vec<u32>,
}

/// The fields of a `Bind`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bind<'a> {
    /// The name of the new portal.
    pub portal: &'a str,
    /// The name of the prepared statement.
    pub statement: &'a str,
    /// Formats of values: one for each, one for all, or none if all are text.
    pub formats: Vec<i16>,
    /// The values.
    pub values: Vec<Option<&'a [u8]>>,
    /// The formats of the result columns, as for values.
    pub results: Vec<i16>,
}

impl<'a> Parse<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    ///
    /// It is malformed.
    pub fn read(body: &'a [u8]) -> Result<Self, WireError> {
        let mut body = Body(body);
        let (statement, sql) = (body.text()?, body.text()?);
        Ok(Self { statement, sql, types: body.list(|body| body.i32().map(i32::cast_unsigned))? })
    }
}

impl<'a> Bind<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    ///
    /// It is malformed.
    pub fn read(body: &'a [u8]) -> Result<Self, WireError> {
        let mut body = Body(body);
        Ok(Self {
            portal: body.text()?,
            statement: body.text()?,
            formats: body.list(Body::i16)?,
            values: body.list(Body::value)?,
            results: body.list(Body::i16)?,
        })
    }
}

/// Writes a frame, and fills in its length afterwards.
pub fn frame(out: &mut BytesMut, tag: u8, body: impl FnOnce(&mut BytesMut)) {
    out.put_u8(tag);
    let start = out.len();
    out.put_i32(0);
    body(out);
    // The messages of sequeld are far below 2 GiB.
    let length = i32::try_from(out.len() - start).unwrap_or(i32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Writes a null-terminated string. Embedded null bytes are dropped.
pub fn put_text(out: &mut BytesMut, text: &str) {
    out.extend(text.bytes().filter(|&byte| byte != 0));
    out.put_u8(0);
}

/// An error or a notice, with the fields that clients show.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Message {
    /// `ERROR`, `FATAL`, `WARNING` or `NOTICE`.
    pub severity: &'static str,
    /// The SQLSTATE.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// The optional detail.
    pub detail: Option<String>,
    /// Advice for the client.
    pub hint: Option<String>,
}

impl Message {
    /// An error that ends a statement.
    #[must_use]
    pub fn error(code: &str, message: impl Into<String>) -> Self {
        Self { severity: "ERROR", code: code.to_owned(), message: message.into(), detail: None, hint: None }
    }

    /// Adds a hint to the message.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Writes it as `ErrorResponse` or `NoticeResponse`.
    pub fn put(&self, out: &mut BytesMut) {
        let tag = if matches!(self.severity, "ERROR" | "FATAL") { b'E' } else { b'N' };
        frame(out, tag, |out| {
            let fields = [
                (b'S', Some(self.severity)),
                (b'V', Some(self.severity)),
                (b'C', Some(self.code.as_str())),
                (b'M', Some(self.message.as_str())),
                (b'D', self.detail.as_deref()),
                (b'H', self.hint.as_deref()),
            ];
            for (field, text) in fields {
                if let Some(text) = text {
                    out.put_u8(field);
                    put_text(out, text);
                }
            }
            out.put_u8(0);
        });
    }

    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.put(&mut out);
        out.freeze()
    }
}

/// A field of an `ErrorResponse`: `C` is the SQLSTATE, `M` the message, `R` the routine that raised it.
#[must_use]
pub fn error_field(body: &[u8], field: u8) -> Option<&str> {
    let mut body = Body(body);
    loop {
        match body.byte().ok()? {
            0 => return None,
            tag => {
                let text = body.text().ok()?;
                if tag == field {
                    return Some(text);
                }
            }
        }
    }
}

/// A column of a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The OID of its type.
    pub kind: u32,
    /// The size of its type; -1 if it varies.
    pub size: i16,
    /// 0 for text, 1 for binary.
    pub format: i16,
}

/// `RowDescription`.
pub fn row_description(out: &mut BytesMut, columns: &[Column]) {
    frame(out, b'T', |out| {
        out.put_u16(u16::try_from(columns.len()).unwrap_or(u16::MAX));
        for column in columns {
            put_text(out, &column.name);
            // No table, and no column of it.
            out.put_i32(0);
            out.put_i16(0);
            out.put_u32(column.kind);
            out.put_i16(column.size);
            out.put_i32(-1);
            out.put_i16(column.format);
        }
    });
}

/// `CommandComplete`.
pub fn command_complete(out: &mut BytesMut, tag: &str) {
    frame(out, b'C', |out| put_text(out, tag));
}

/// `ReadyForQuery` with `I`, `T` or `E`.
pub fn ready(out: &mut BytesMut, transaction: u8) {
    frame(out, b'Z', |out| out.put_u8(transaction));
}

/// `ParameterStatus`.
pub fn parameter_status(out: &mut BytesMut, name: &str, value: &str) {
    frame(out, b'S', |out| {
        put_text(out, name);
        put_text(out, value);
    });
}

/// `ParameterDescription`.
pub fn parameter_description(out: &mut BytesMut, types: &[u32]) {
    frame(out, b't', |out| {
        out.put_u16(u16::try_from(types.len()).unwrap_or(u16::MAX));
        types.iter().for_each(|kind| out.put_u32(*kind));
    });
}

/// `BackendKeyData`, with which a client can cancel this session's queries.
pub fn backend_key(out: &mut BytesMut, process: i32, secret: i32) {
    frame(out, b'K', |out| {
        out.put_i32(process);
        out.put_i32(secret);
    });
}

/// A message without contents, such as `ParseComplete`.
pub fn empty(out: &mut BytesMut, tag: u8) {
    frame(out, tag, |_| {});
}

#[cfg(test)]
mod tests;
