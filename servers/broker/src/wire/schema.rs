//! The macro that turns a schema into structs that can be read and written.

macro_rules! default {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}
pub(super) use default;

/// Defines messages and their structs: each field with the versions that have it, and its default. A `+`
/// marks a tagged field. Names, order, versions and defaults are those of Kafka's schemas.
macro_rules! messages {
    ($($name:ident {
        $($field:ident: $kind:ty [$versions:expr] $(= $default:expr)?;)*
        $(+ $tagged:ident: $tagged_kind:ty [$tag:literal, $tagged_versions:expr] $(= $tagged_default:expr)?;)*
    })*) => {$(
        #[allow(missing_docs, reason = "fields and structs have Kafka's names")]
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct $name {
            $(pub $field: $kind,)*
            $(pub $tagged: $tagged_kind,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: $crate::wire::schema::default!($($default)?),)*
                    $($tagged: $crate::wire::schema::default!($($tagged_default)?),)*
                }
            }
        }

        impl $crate::wire::codec::Value for $name {
            fn read(
                input: &mut $crate::wire::codec::Reader,
            ) -> Result<Self, $crate::wire::codec::CodecError> {
                #[allow(unused_mut, reason = "some have no fields")]
                let mut read = Self::default();
                $(if input.has_version(&($versions)) {
                    read.$field = $crate::wire::codec::Value::read(input)?;
                })*
                #[allow(unused_variables, reason = "some have no such fields")]
                input.tags(|tag, input| {
                    $(if tag == $tag && input.has_version(&($tagged_versions)) {
                        read.$tagged = $crate::wire::codec::Value::read(input)?;
                    })*
                    Ok(())
                })?;
                Ok(read)
            }

            fn write(&self, out: &mut $crate::wire::codec::Writer) {
                $(if out.has_version(&($versions)) {
                    $crate::wire::codec::Value::write(&self.$field, out);
                })*
                #[allow(unused_mut, reason = "some have no such fields")]
                let mut tags: Vec<(u32, &dyn $crate::wire::codec::Tagged)> = Vec::new();
                $(if self.$tagged != Self::default().$tagged && out.has_version(&($tagged_versions)) {
                    tags.push(($tag, &self.$tagged));
                })*
                out.tags(&tags);
            }
        }

        #[cfg(test)]
        impl $crate::wire::random::Random for $name {
            fn random(rng: &mut fastrand::Rng, version: i16) -> Self {
                #[allow(unused_mut, reason = "some have no fields")]
                let mut random = Self::default();
                $(if std::ops::RangeBounds::contains(&($versions), &version) {
                    random.$field = $crate::wire::random::Random::random(rng, version);
                })*
                $(if std::ops::RangeBounds::contains(&($tagged_versions), &version) {
                    random.$tagged = $crate::wire::random::Random::random(rng, version);
                })*
                random
            }
        }
    )*};
}
pub(super) use messages;
