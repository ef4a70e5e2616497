//! Encodes an enum by a table of its variants' tags.
//!
//! postcard numbers variants by their position, but some messages have a tag of two bytes: 127, and then their own
//! number. The fields follow the tag, as they follow the number of any other variant.

use serde::Deserialize;
use serde::de::{Error, SeqAccess};

/// The first byte of a tag that has two.
pub(crate) const LONG: u32 = 127;

/// The next byte of a tag, or the next field.
pub(crate) fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    parts.next_element()?.ok_or_else(|| Error::custom("a field is missing"))
}

/// Implements `Serialize` and `Deserialize`. Each row has a tag, and a variant with its fields in their order on the wire.
macro_rules! tags {
    ($type:ident {
        $($($tag:literal),+ => $variant:ident $(($value:ident $(as $decoder:path)?))? $({ $($field:ident),+ })?;)+
    }) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match self {
                    $(Self::$variant $(($value))? $({ $($field),+ })? => {
                        let tag: [u32; _] = [$($tag),+];
                        serde::Serialize::serialize(&(tag, $($value,)? $($($field,)+)?), serializer)
                    })+
                }
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Visitor;

                impl<'de> serde::de::Visitor<'de> for Visitor {
                    type Value = $type;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str(concat!("a ", stringify!($type)))
                    }

                    fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut parts: A) -> Result<$type, A::Error> {
                        use $crate::tags::{LONG, next};
                        let first = next(&mut parts)?;
                        let tag: &[u32] = if first == LONG { &[LONG, next(&mut parts)?] } else { &[first] };
                        match tag {
                            $([$($tag),+] => {
                                $(
                                    #[allow(unused_parens, reason = "most values need no decoder")]
                                    let $($decoder)?($value) = next(&mut parts)?;
                                )?
                                $($(let $field = next(&mut parts)?;)+)?
                                Ok($type::$variant $(($value))? $({ $($field),+ })?)
                            })+
                            _ => Err(serde::de::Error::custom("an unknown variant")),
                        }
                    }
                }

                // The tag decides the number of parts, and postcard stores no length for a tuple.
                deserializer.deserialize_tuple(usize::MAX, Visitor)
            }
        }
    };
}

pub(crate) use tags;
