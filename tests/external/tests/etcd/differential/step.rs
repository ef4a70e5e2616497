//! The steps of a sequence.
//!
//! Requests are written in the gateway's JSON, with two changes. Bytes are text, one character a byte. A
//! revision is a placeholder, which [`Revisions::resolve`](super::revisions::Revisions::resolve) explains.

use std::fmt;

use serde_json::Value;

#[derive(Clone, Debug)]
pub(super) struct Step {
    /// The node of kvd that gets it.
    pub(super) node: usize,
    pub(super) transport: Transport,
    pub(super) action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Transport {
    Grpc,
    Json,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    /// A request with one answer. The method is its path in the gateway, below `/v3/`.
    Call(&'static str, Value),
    /// Creates a watch. Those over gRPC share one stream, on the node of the first.
    Watch(Value),
    /// Cancels the watch with this id on that stream, if there is one.
    Cancel(i64),
    /// Requests progress on that stream.
    Progress,
}

impl Step {
    /// The step with one field or one element of a list less.
    pub(super) fn smaller(&self) -> Vec<Self> {
        let actions: Vec<Action> = match &self.action {
            Action::Call(method, request) => {
                smaller(request).into_iter().map(|request| Action::Call(method, request)).collect()
            }
            Action::Watch(request) => smaller(request).into_iter().map(Action::Watch).collect(),
            Action::Cancel(_) | Action::Progress => Vec::new(),
        };
        actions.into_iter().map(|action| Self { action, ..*self }).collect()
    }
}

fn smaller(value: &Value) -> Vec<Value> {
    let mut found = Vec::new();
    match value {
        Value::Array(items) => {
            found.extend((0..items.len()).map(|at| [&items[..at], &items[at + 1..]].concat().into()));
            for (at, item) in items.iter().enumerate() {
                let with = |item| [&items[..at], &[item], &items[at + 1..]].concat().into();
                found.extend(smaller(item).into_iter().map(with));
            }
        }
        // A lease without its TTL would expire during the sequence.
        Value::Object(fields) => {
            for (name, field) in fields.iter().filter(|(name, _)| *name != "TTL") {
                for replacement in [None].into_iter().chain(smaller(field).into_iter().map(Some)) {
                    let mut fields = fields.clone();
                    match replacement {
                        Some(field) => fields.insert(name.clone(), field),
                        None => fields.remove(name),
                    };
                    found.push(fields.into());
                }
            }
        }
        _ => {}
    }
    found
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} {:?} ", self.node, self.transport)?;
        match &self.action {
            Action::Call(method, request) => write!(f, "{method} {request}"),
            Action::Watch(request) => write!(f, "watch {request}"),
            Action::Cancel(id) => write!(f, "cancel watch {id}"),
            Action::Progress => write!(f, "request progress"),
        }
    }
}

/// A 64-bit field of an answer. JSON has it as text, and leaves out zero.
pub(super) fn number(field: &Value) -> i64 {
    field.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Calls `change` for every field of every object, children first.
pub(super) fn for_each_field(value: &mut Value, change: &mut impl FnMut(&str, &mut Value)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_field(item, change)),
        Value::Object(fields) => {
            for (name, field) in fields {
                for_each_field(field, change);
                change(name, field);
            }
        }
        _ => {}
    }
}
