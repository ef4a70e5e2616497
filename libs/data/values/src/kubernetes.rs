//! Recognizes the objects that Kubernetes' API server stores.
//!
//! A built-in object is `k8s\0` and a `runtime.Unknown` in protobuf, with the type in field 1 and the object in field
//! 2. Field 1 of every object is its `ObjectMeta`. Custom resources are JSON.

use serde::Deserialize;

use crate::protobuf::{self, field, repeated};
use crate::text::escaped;

/// Longer names are cut. Those of Kubernetes are shorter.
const MAX_NAME_BYTES: usize = 320;

/// Further labels and owners are left out.
const MAX_LISTED: usize = 64;

/// An object in protobuf. All its texts are escaped.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a> {
    type_meta: &'a [u8],
    body: &'a [u8],
}

/// The kind and name of an object, such as `Pod default/web (v1)`, or the provider that has encrypted it.
pub fn summary(value: &[u8]) -> Option<String> {
    if let Some(rest) = value.strip_prefix(b"k8s:enc:") {
        let provider = rest.split(|&byte| byte == b':').next()?;
        return Some(format!("Kubernetes object, encrypted with {}", text(provider)));
    }
    if let Some(Object { type_meta, body }) = Object::decode(value) {
        let meta = field(body, 1);
        return Some(title([field(type_meta, 2), field(meta, 3), field(meta, 1), field(type_meta, 1)]));
    }
    let Resource { api_version, kind, metadata } =
        value.starts_with(b"{").then(|| serde_json::from_slice(value).ok())??;
    Some(title([&kind, &metadata.namespace, &metadata.name, &api_version].map(String::as_bytes)))
}

impl<'a> Object<'a> {
    /// `None` for any other value.
    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let envelope = value.strip_prefix(b"k8s\0").filter(|envelope| protobuf::is_message(envelope))?;
        let (type_meta, body) = (field(envelope, 1), field(envelope, 2));
        (!field(type_meta, 2).is_empty()).then_some(Self { type_meta, body })
    }

    /// Its type and metadata, each with a caption.
    pub fn facts(self) -> Vec<(&'static str, String)> {
        let meta = field(self.body, 1);
        let single = [
            ("Kind", self.type_meta, 2),
            ("API version", self.type_meta, 1),
            ("Namespace", meta, 3),
            ("Name", meta, 1),
            ("UID", meta, 5),
        ];
        let mut facts =
            single.map(|(caption, message, number)| (caption, text(field(message, number)))).to_vec();
        for (caption, number, separator, second) in [("Label", 11, "=", 2), ("Owner", 13, " ", 3)] {
            let pair = |pair| (caption, [text(field(pair, 1)), text(field(pair, second))].join(separator));
            facts.extend(repeated(meta, number).take(MAX_LISTED).map(pair));
        }
        facts.retain(|(_, fact)| !fact.is_empty());
        facts
    }

    /// A line for each field. Fields have numbers, since their names are not stored.
    pub fn outline(self) -> String {
        let mut lines = format!("{} ({})\n", text(field(self.type_meta, 2)), text(field(self.type_meta, 1)));
        protobuf::outline(self.body, "", &mut lines);
        lines
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    api_version: String,
    kind: String,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
}

fn title(parts: [&[u8]; 4]) -> String {
    let [kind, namespace, name, api_version] = parts.map(text);
    match (namespace.is_empty(), name.is_empty()) {
        (_, true) => format!("{kind} ({api_version})"),
        (true, false) => format!("{kind} {name} ({api_version})"),
        (false, false) => format!("{kind} {namespace}/{name} ({api_version})"),
    }
}

fn text(bytes: &[u8]) -> String {
    escaped(&bytes[..bytes.len().min(MAX_NAME_BYTES)], false)
}
