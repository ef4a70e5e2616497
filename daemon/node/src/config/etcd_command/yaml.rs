//! A YAML document as etcd's parser builds it. `yaml_serde::Value` would refuse a repeated key, of which etcd takes
//! the last, and does not bound the size that aliases expand to.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

/// Bounds the size of a document, and what its aliases expand to.
const MAX_BYTES: usize = 1 << 20;
const MAX_DEPTH: usize = 16;

#[derive(Debug)]
pub(super) enum Node {
    /// A null is the empty text.
    Text(String),
    List(Vec<Node>),
    /// etcd reads the keys in this order, and only then ignores their case.
    Mapping(BTreeMap<String, Node>),
}

/// The first document of a text, or what is wrong with it.
pub(super) fn parse(text: &str) -> Result<Node, String> {
    if text.len() > MAX_BYTES {
        return Err("it is larger than 1 MiB".to_owned());
    }
    let Some(document) = yaml_serde::Deserializer::from_str(text).next() else {
        return Ok(Node::Text(String::new()));
    };
    Builder { depth: 0, size: &Cell::new(0) }.deserialize(document).map_err(|error| error.to_string())
}

#[derive(Clone, Copy)]
struct Builder<'a> {
    depth: usize,
    size: &'a Cell<usize>,
}

impl Builder<'_> {
    fn charge<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.size.set(self.size.get() + bytes);
        if self.size.get() > MAX_BYTES { Err(E::custom("it expands to more than 1 MiB")) } else { Ok(()) }
    }
}

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        if self.depth > MAX_DEPTH {
            return Err(D::Error::custom(format!("it is nested deeper than {MAX_DEPTH} levels")));
        }
        self.charge(size_of::<Node>())?;
        deserializer.deserialize_any(Self { depth: self.depth + 1, ..self })
    }
}

macro_rules! as_text {
    ($($visit:ident: $scalar:ty),*) => {$(
        fn $visit<E: Error>(self, value: $scalar) -> Result<Node, E> {
            let text = value.to_string();
            self.charge(text.len()).map(|()| Node::Text(text))
        }
    )*};
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Node;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    as_text!(visit_str: &str, visit_bool: bool, visit_f64: f64);
    as_text!(visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128);

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        self.visit_str("")
    }

    fn visit_none<E: Error>(self) -> Result<Node, E> {
        self.visit_str("")
    }

    /// etcd ignores a tag that it does not know.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Node, A::Error> {
        tagged.variant::<String>()?.1.newtype_variant_seed(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose())
            .collect::<Result<_, _>>()
            .map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut mapping = BTreeMap::new();
        while let Some(entry) = entries.next_entry_seed(self, self)? {
            match entry {
                // As in etcd, merged keys replace those above them, and the first of several mappings wins.
                (Node::Text(key), merged) if key == "<<" => {
                    let sources = if let Node::List(list) = merged { list } else { vec![merged] };
                    for source in sources.into_iter().rev() {
                        let Node::Mapping(source) = source else {
                            return Err(A::Error::custom("only mappings can be merged"));
                        };
                        mapping.extend(source);
                    }
                }
                (Node::Text(key), value) => drop(mapping.insert(key, value)),
                _ => return Err(A::Error::custom("a key must be text")),
            }
        }
        Ok(Node::Mapping(mapping))
    }
}
