//! The primitive types of Kafka's protocol.
//!
//! The versions of a message differ only in the fields that they include. From some version on a message is
//! *flexible*: lengths are varints, and each struct may end with tagged fields.

use std::ops::RangeBounds;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The decoding budget: a fixed amount, plus an amount per byte of the frame. A one-letter topic name takes 4
/// bytes on the wire, and 40 decoded.
const BUDGET: usize = 64 << 10;
const BUDGET_PER_BYTE: usize = 16;

/// The cap on the decoding budget. Only records make real messages large, and they stay in the frame.
const MAX_BUDGET: usize = 64 << 20;

/// Maximum number of elements in all arrays of a request. An element of a few bytes can cost hundreds in the
/// response.
const MAX_REQUEST_ELEMENTS: usize = 250_000;

/// Byte strings of at least this length are sent without copying.
const MIN_ZERO_COPY_BYTES: usize = 4 << 10;

/// The budget charged per byte for replacing invalid UTF-8.
const REPAIR_PER_BYTE: usize = 8;

/// Maximum string length, which is the limit of non-flexible versions.
const MAX_TEXT: usize = i16::MAX as usize;

/// Why a message cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CodecError {
    /// The message is truncated.
    #[error("the message ends within a value")]
    Short,
    /// Bytes follow the message.
    #[error("{0} bytes follow the message")]
    Long(usize),
    /// A negative length, or a null in a non-nullable field.
    #[error("invalid length")]
    Length,
    /// Decoding would exceed the memory budget.
    #[error("the message has more elements than its length allows")]
    Budget,
    /// A request has too many elements.
    #[error("the request has more than {MAX_REQUEST_ELEMENTS} elements")]
    Elements,
}

/// A topic id. Zero means none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Uuid(pub u128);

/// A floating-point number, as its bits, so that messages can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Float(u64);

impl Float {
    /// Wraps a number.
    #[must_use]
    pub const fn new(value: f64) -> Self {
        Self(value.to_bits())
    }

    /// The number.
    #[must_use]
    pub const fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// Reads one message.
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
    version: i16,
    is_flexible: bool,
    budget: usize,
    elements_left: usize,
}

impl Reader {
    /// A reader of a message in this version.
    #[must_use]
    pub fn new(bytes: Bytes, version: i16, is_flexible: bool) -> Self {
        let budget = bytes.len().saturating_mul(BUDGET_PER_BYTE).saturating_add(BUDGET).min(MAX_BUDGET);
        Self { bytes, version, is_flexible, budget, elements_left: usize::MAX }
    }

    /// A reader of a request, with the limit on elements.
    pub(super) fn of_request(bytes: Bytes, version: i16, is_flexible: bool) -> Self {
        Self { elements_left: MAX_REQUEST_ELEMENTS, ..Self::new(bytes, version, is_flexible) }
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// [`CodecError::Long`].
    pub const fn end(&self) -> Result<(), CodecError> {
        if self.bytes.is_empty() { Ok(()) } else { Err(CodecError::Long(self.bytes.len())) }
    }

    /// The bytes that are not read yet.
    #[must_use]
    pub fn rest(self) -> Bytes {
        self.bytes
    }

    fn take(&mut self, length: usize) -> Result<Bytes, CodecError> {
        if self.bytes.len() < length { Err(CodecError::Short) } else { Ok(self.bytes.split_to(length)) }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), CodecError> {
        self.budget = self.budget.checked_sub(bytes).ok_or(CodecError::Budget)?;
        Ok(())
    }

    fn varint(&mut self) -> Result<u32, CodecError> {
        let mut value = 0_u32;
        for shift in (0..35).step_by(7) {
            let byte = u8::read(self)?;
            value |= u32::from(byte & 0x7f).checked_shl(shift).ok_or(CodecError::Length)?;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(CodecError::Length)
    }

    /// Reads a length. In non-flexible versions it has two bytes for a string, and four otherwise.
    fn length(&mut self, is_text: bool) -> Result<Option<usize>, CodecError> {
        let length = if self.is_flexible {
            i64::from(self.varint()?) - 1
        } else if is_text {
            i64::from(i16::read(self)?)
        } else {
            i64::from(i32::read(self)?)
        };
        if length == -1 {
            Ok(None)
        } else {
            usize::try_from(length).map(Some).map_err(|_| CodecError::Length)
        }
    }

    fn elements<T: Value>(&mut self) -> Result<Option<Vec<T>>, CodecError> {
        let Some(count) = self.length(false)? else { return Ok(None) };
        self.charge(count.saturating_mul(size_of::<T>().max(1)))?;
        self.elements_left = self.elements_left.checked_sub(count).ok_or(CodecError::Elements)?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(self)?);
        }
        Ok(Some(elements))
    }

    /// Reads the tagged fields at the end of a struct. Unknown tags are skipped.
    pub(super) fn tags(
        &mut self,
        mut each: impl FnMut(u32, &mut Self) -> Result<(), CodecError>,
    ) -> Result<(), CodecError> {
        if !self.is_flexible {
            return Ok(());
        }
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let length = self.varint()? as usize;
            let bytes = self.take(length)?;
            let mut inner = Self { bytes, budget: self.budget, ..*self };
            each(tag, &mut inner)?;
            (self.budget, self.elements_left) = (inner.budget, inner.elements_left);
        }
        Ok(())
    }

    pub(super) fn has_version(&self, versions: &impl RangeBounds<i16>) -> bool {
        versions.contains(&self.version)
    }
}

/// Writes one message.
#[derive(Debug)]
pub struct Writer {
    /// The completed parts. Large byte strings are separate parts, to avoid copying them.
    parts: Vec<Bytes>,
    last: BytesMut,
    version: i16,
    is_flexible: bool,
}

impl Writer {
    /// A writer of a message in this version.
    #[must_use]
    pub fn new(version: i16, is_flexible: bool) -> Self {
        Self { parts: Vec::new(), last: BytesMut::with_capacity(256), version, is_flexible }
    }

    /// The message, in parts.
    #[must_use]
    pub fn finish(mut self) -> Vec<Bytes> {
        if !self.last.is_empty() {
            self.parts.push(self.last.freeze());
        }
        self.parts
    }

    fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.last.put_u8(u8::try_from(value & 0x7f).expect("7 bits") | 0x80);
            value >>= 7;
        }
        self.last.put_u8(u8::try_from(value).expect("7 bits"));
    }

    fn length(&mut self, length: Option<usize>, is_text: bool) {
        let fits = "what is sent is shorter than 2 GiB, and a text than 32 KiB";
        if self.is_flexible {
            self.varint(length.map_or(0, |length| u32::try_from(length + 1).expect(fits)));
        } else if is_text {
            self.last.put_i16(length.map_or(-1, |length| i16::try_from(length).expect(fits)));
        } else {
            self.last.put_i32(length.map_or(-1, |length| i32::try_from(length).expect(fits)));
        }
    }

    /// An error message that quotes client input may exceed the string limit, and is truncated.
    fn text(&mut self, text: Option<&str>) {
        let text = text.map(|text| &text[..text.floor_char_boundary(MAX_TEXT)]);
        self.length(text.map(str::len), true);
        self.last.put_slice(text.unwrap_or_default().as_bytes());
    }

    fn elements<T: Value>(&mut self, elements: Option<&[T]>) {
        self.length(elements.map(<[T]>::len), false);
        for element in elements.into_iter().flatten() {
            element.write(self);
        }
    }

    fn bytes(&mut self, bytes: Option<&Bytes>) {
        self.length(bytes.map(Bytes::len), false);
        let Some(bytes) = bytes else { return };
        if bytes.len() < MIN_ZERO_COPY_BYTES {
            self.last.put_slice(bytes);
        } else {
            self.parts.push(self.last.split().freeze());
            self.parts.push(bytes.clone());
        }
    }

    /// Writes the tagged fields at the end of a struct.
    pub(super) fn tags(&mut self, tags: &[(u32, &dyn Tagged)]) {
        if !self.is_flexible {
            return;
        }
        self.varint(u32::try_from(tags.len()).expect("they are few"));
        for (tag, value) in tags {
            let mut inner = Self::new(self.version, true);
            value.write_tagged(&mut inner);
            let parts = inner.finish();
            self.varint(*tag);
            self.varint(u32::try_from(parts.iter().map(Bytes::len).sum::<usize>()).expect("it is short"));
            parts.iter().for_each(|part| self.last.put_slice(part));
        }
    }

    pub(super) fn has_version(&self, versions: &impl RangeBounds<i16>) -> bool {
        versions.contains(&self.version)
    }
}

/// A type that can be a field of a message.
pub trait Value: Sized {
    /// Decodes a value.
    ///
    /// # Errors
    /// [`CodecError`].
    fn read(input: &mut Reader) -> Result<Self, CodecError>;

    /// Encodes the value.
    fn write(&self, out: &mut Writer);
}

/// The value of a tagged field.
pub(super) trait Tagged {
    fn write_tagged(&self, out: &mut Writer);
}

impl<T: Value> Tagged for T {
    fn write_tagged(&self, out: &mut Writer) {
        self.write(out);
    }
}

macro_rules! numbers {
    ($($number:ty, $read:ident, $write:ident;)*) => {$(
        impl Value for $number {
            fn read(input: &mut Reader) -> Result<Self, CodecError> {
                Ok(input.take(size_of::<Self>())?.$read())
            }

            fn write(&self, out: &mut Writer) {
                out.last.$write(*self);
            }
        }
    )*};
}

numbers! {
    u8, get_u8, put_u8;
    i8, get_i8, put_i8;
    i16, get_i16, put_i16;
    i32, get_i32, put_i32;
    u16, get_u16, put_u16;
    u64, get_u64, put_u64;
    i64, get_i64, put_i64;
    u128, get_u128, put_u128;
}

impl Value for bool {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        Ok(u8::read(input)? != 0)
    }

    fn write(&self, out: &mut Writer) {
        out.last.put_u8(u8::from(*self));
    }
}

impl Value for Float {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        u64::read(input).map(Self)
    }

    fn write(&self, out: &mut Writer) {
        self.0.write(out);
    }
}

impl Value for Uuid {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        u128::read(input).map(Self)
    }

    fn write(&self, out: &mut Writer) {
        self.0.write(out);
    }
}

impl Value for Option<String> {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        let Some(length) = input.length(true)? else { return Ok(None) };
        if length > MAX_TEXT {
            return Err(CodecError::Length);
        }
        let bytes = input.take(length)?;
        input.charge(length)?;
        if let Ok(text) = std::str::from_utf8(&bytes) {
            return Ok(Some(text.to_owned()));
        }
        // Kafka also replaces invalid UTF-8.
        input.charge(length * REPAIR_PER_BYTE)?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if text.len() > MAX_TEXT { Err(CodecError::Length) } else { Ok(Some(text)) }
    }

    fn write(&self, out: &mut Writer) {
        out.text(self.as_deref());
    }
}

impl Value for Option<Bytes> {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        let length = input.length(false)?;
        length.map(|length| input.take(length)).transpose()
    }

    fn write(&self, out: &mut Writer) {
        out.bytes(self.as_ref());
    }
}

impl<T: Value> Value for Option<Vec<T>> {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        input.elements()
    }

    fn write(&self, out: &mut Writer) {
        out.elements(self.as_deref());
    }
}

impl Value for String {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        Option::read(input)?.ok_or(CodecError::Length)
    }

    fn write(&self, out: &mut Writer) {
        out.text(Some(self));
    }
}

impl Value for Bytes {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        Option::read(input)?.ok_or(CodecError::Length)
    }

    fn write(&self, out: &mut Writer) {
        out.bytes(Some(self));
    }
}

impl<T: Value> Value for Vec<T> {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        input.elements()?.ok_or(CodecError::Length)
    }

    fn write(&self, out: &mut Writer) {
        out.elements(Some(self));
    }
}
