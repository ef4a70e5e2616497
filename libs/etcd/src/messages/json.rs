//! Protobuf's JSON mapping, with the options of etcd's gateway.

use std::io::Write;
use std::marker::PhantomData;

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde_json::Value;
use thiserror::Error;

/// A message, or the value of a field, in JSON.
pub trait Json: Sized {
    /// Appends the value, on one line.
    fn write_json(&self, out: &mut Vec<u8>);

    /// Converts a parsed value. Unknown fields are ignored, and `null` is a field's default.
    ///
    /// # Errors
    /// A value does not fit its field.
    fn from_value(value: Value) -> Result<Self, JsonError>;

    /// The value as text.
    fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_json(&mut out);
        out
    }

    /// Parses a text. An empty one is an empty message.
    ///
    /// # Errors
    /// It is not JSON, or a value does not fit its field.
    fn from_json(text: &[u8]) -> Result<Self, JsonError> {
        let text = text.trim_ascii();
        Self::from_value(if text.is_empty() { Value::Null } else { serde_json::from_slice(text)? })
    }

    /// As [`from_json`](Self::from_json), for a text whose depth the caller has bounded.
    ///
    /// # Errors
    /// It is not JSON, or a value does not fit its field.
    fn from_nested_json(text: &[u8]) -> Result<Self, JsonError> {
        let mut parser = serde_json::Deserializer::from_slice(text);
        parser.disable_recursion_limit();
        let mut values = parser.into_iter();
        let value = values.next().transpose()?.unwrap_or(Value::Null);
        // Any text after the value is an error, which the usual way words.
        if values.next().is_some() { Self::from_json(text) } else { Self::from_value(value) }
    }
}

/// Why a text is not a message.
#[derive(Debug, Error)]
pub enum JsonError {
    /// It is not JSON, or nested too deeply.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    /// A value is not of this type.
    #[error("expected {0}")]
    Type(&'static str),
    /// The value of a field is wrong.
    #[error("{0}: {1}")]
    Field(&'static str, Box<JsonError>),
}

pub(super) type Object = serde_json::Map<String, Value>;

/// The members of an object that is being written.
pub(super) struct Members<'a> {
    out: &'a mut Vec<u8>,
    empty: bool,
}

/// How a field of type `T` appears in its message's object.
pub(super) trait Form<T> {
    fn write(object: &mut Members<'_>, name: &'static str, value: &T);
    fn read(object: &mut Object, name: &'static str) -> Result<T, JsonError>;
}

/// Under its name, unless it has the default value.
pub(super) struct Plain;

/// As [`Plain`], with the names of the enum `E` for numbers.
pub(super) struct Named<E>(i32, PhantomData<E>);

/// A oneof: its member appears as a field of the message, even with the default value.
pub(super) struct Flat;

pub(super) trait Enumeration {
    const NAMES: &[(i32, &str)];
}

pub(super) trait Oneof: Sized {
    fn write(&self, object: &mut Members<'_>);
    fn read(object: &mut Object) -> Result<Option<Self>, JsonError>;
}

pub(super) fn write_object(out: &mut Vec<u8>, members: impl FnOnce(&mut Members<'_>)) {
    out.push(b'{');
    members(&mut Members { out, empty: true });
    out.push(b'}');
}

pub(super) fn object(value: Value) -> Result<Object, JsonError> {
    match value {
        Value::Object(object) => Ok(object),
        Value::Null => Ok(Object::new()),
        _ => Err(JsonError::Type("an object")),
    }
}

/// Removes a field that has its name from the `.proto` file, or that name in lowerCamelCase.
pub(super) fn take<T: Json>(object: &mut Object, name: &'static str) -> Result<Option<T>, JsonError> {
    let value = object.remove(name).or_else(|| {
        let alias = object.keys().find(|key| key.bytes().eq(camel_case(name)))?.clone();
        object.remove(&alias)
    });
    let value = value.filter(|value| !value.is_null());
    value.map(T::from_value).transpose().map_err(|error| JsonError::Field(name, Box::new(error)))
}

pub(super) fn at_most_one<T>(members: impl IntoIterator<Item = Option<T>>) -> Result<Option<T>, JsonError> {
    let mut present = members.into_iter().flatten();
    match (present.next(), present.next()) {
        (member, None) => Ok(member),
        _ => Err(JsonError::Type("only one member of a oneof")),
    }
}

fn camel_case(name: &str) -> impl Iterator<Item = u8> {
    name.split('_').enumerate().flat_map(|(index, word)| {
        word.bytes()
            .enumerate()
            .map(move |(at, c)| if index > 0 && at == 0 { c.to_ascii_uppercase() } else { c })
    })
}

impl Members<'_> {
    pub(super) fn write(&mut self, name: &str, value: &impl Json) {
        if !std::mem::take(&mut self.empty) {
            self.out.push(b',');
        }
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        value.write_json(self.out);
    }
}

impl<T: Json + Default + PartialEq> Form<T> for Plain {
    fn write(object: &mut Members<'_>, name: &'static str, value: &T) {
        if *value != T::default() {
            object.write(name, value);
        }
    }

    fn read(object: &mut Object, name: &'static str) -> Result<T, JsonError> {
        Ok(take(object, name)?.unwrap_or_default())
    }
}

impl<E: Enumeration> Form<i32> for Named<E> {
    fn write(object: &mut Members<'_>, name: &'static str, value: &i32) {
        if *value != 0 {
            object.write(name, &Self(*value, PhantomData));
        }
    }

    fn read(object: &mut Object, name: &'static str) -> Result<i32, JsonError> {
        Ok(take::<Self>(object, name)?.map_or(0, |named| named.0))
    }
}

impl<E: Enumeration> Form<Vec<i32>> for Named<E> {
    fn write(object: &mut Members<'_>, name: &'static str, values: &Vec<i32>) {
        if !values.is_empty() {
            object.write(name, &values.iter().map(|&value| Self(value, PhantomData)).collect::<Vec<_>>());
        }
    }

    fn read(object: &mut Object, name: &'static str) -> Result<Vec<i32>, JsonError> {
        Ok(take::<Vec<Self>>(object, name)?.into_iter().flatten().map(|named| named.0).collect())
    }
}

impl<T: Oneof> Form<Option<T>> for Flat {
    fn write(object: &mut Members<'_>, _: &'static str, value: &Option<T>) {
        if let Some(member) = value {
            member.write(object);
        }
    }

    fn read(object: &mut Object, _: &'static str) -> Result<Option<T>, JsonError> {
        T::read(object)
    }
}

impl<E: Enumeration> Json for Named<E> {
    fn write_json(&self, out: &mut Vec<u8>) {
        let _ = match E::NAMES.iter().find(|(number, _)| *number == self.0) {
            Some((_, name)) => write!(out, "\"{name}\""),
            None => write!(out, "{}", self.0),
        };
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        let named = E::NAMES.iter().find(|(_, name)| value == *name).map(|(number, _)| *number);
        let number = named.or_else(|| integer(&value)).ok_or(JsonError::Type("a value of the enum"))?;
        Ok(Self(number, PhantomData))
    }
}

/// A number or a string with one. `1.0` and `1e3` are integers too.
fn integer<T: TryFrom<i128>>(value: &Value) -> Option<T> {
    /// Above this, a float does not tell which integer was meant.
    const EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let number = match value {
        Value::Number(number) => number.clone(),
        Value::String(text) => text.parse().ok()?,
        _ => return None,
    };
    #[expect(clippy::cast_possible_truncation, reason = "it is whole and small")]
    let whole = |float: f64| (float.fract() == 0.0 && float.abs() < EXACT).then_some(float as i128);
    number.as_i128().or_else(|| whole(number.as_f64()?))?.try_into().ok()
}

macro_rules! integers {
    ($($ty:ty: $format:literal $expected:literal;)*) => {$(
        impl Json for $ty {
            fn write_json(&self, out: &mut Vec<u8>) {
                let _ = write!(out, $format, self);
            }

            fn from_value(value: Value) -> Result<Self, JsonError> {
                integer(&value).ok_or(JsonError::Type($expected))
            }
        }
    )*};
}

integers! {
    i64: "\"{}\"" "an int64";
    u64: "\"{}\"" "a uint64";
    u32: "{}" "a uint32";
}

impl Json for bool {
    fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        value.as_bool().ok_or(JsonError::Type("true or false"))
    }
}

impl Json for String {
    fn write_json(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(out, self).expect("a vector takes any string");
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        match value {
            Value::String(text) => Ok(text),
            _ => Err(JsonError::Type("a string")),
        }
    }
}

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

impl Json for Bytes {
    fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'"');
        let start = out.len();
        out.resize(start + self.len().div_ceil(3) * 4, 0);
        STANDARD.encode_slice(self, &mut out[start..]).expect("there is room");
        out.push(b'"');
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        let mut text = String::from_value(value)?.into_bytes();
        // Go skips line breaks, and the `base64` command writes them.
        text.retain(|byte| !matches!(byte, b'\r' | b'\n'));
        let bytes = STANDARD.decode(&text).or_else(|_| URL_SAFE.decode(&text));
        bytes.map(Bytes::from).map_err(|_| JsonError::Type("base64"))
    }
}

impl<T: Json> Json for Vec<T> {
    fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'[');
        for (index, item) in self.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            item.write_json(out);
        }
        out.push(b']');
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        match value {
            Value::Array(items) => items.into_iter().map(T::from_value).collect(),
            _ => Err(JsonError::Type("an array")),
        }
    }
}

impl<T: Json> Json for Option<T> {
    fn write_json(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.write_json(out),
            None => out.extend_from_slice(b"null"),
        }
    }

    fn from_value(value: Value) -> Result<Self, JsonError> {
        T::from_value(value).map(Some)
    }
}
