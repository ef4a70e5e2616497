//! The answers of a watch stream. Their headers have only a revision.

use std::sync::Arc;

use quorumkv_protocol::Version;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{self as native, EventKind};

use crate::messages::event::EventType;
use crate::messages::{Event, ResponseHeader, WatchResponse};
use crate::status::Status;

/// The id of an answer that concerns no watch, or all.
pub(super) const NO_WATCH: i64 = -1;

/// The size of an answer. Most clients take 4 MiB.
const ANSWER_BYTES: usize = 1 << 20;

/// The bytes that a key is counted as besides itself and its value. It covers its encoding and its memory.
const ITEM_BYTES: usize = 128;

/// The events that some watches have next. All of them share these.
pub(super) struct Events {
    /// The events of whole revisions, and the revision up to which they are complete.
    pub(super) complete: Vec<native::Event>,
    pub(super) upto: Version,
    /// A part of the next revision.
    pub(super) partial: Arc<[native::Event]>,
}

impl Events {
    pub(super) fn new(mut events: Vec<native::Event>, upto: Version) -> Self {
        let partial = events.drain(events.partition_point(|event| event.item.version <= upto)..).collect();
        Self { complete: events, upto, partial }
    }
}

/// An answer without events or flags: a report of progress.
pub(super) fn progress(watch_id: i64, revision: Version) -> WatchResponse {
    let header = ResponseHeader { revision: revision.get().cast_signed(), ..ResponseHeader::default() };
    WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() }
}

pub(super) fn created(watch_id: i64, revision: Version) -> WatchResponse {
    WatchResponse { created: true, ..progress(watch_id, revision) }
}

pub(super) fn canceled(watch_id: i64, revision: Version, reason: &str) -> WatchResponse {
    WatchResponse { canceled: true, cancel_reason: reason.to_owned(), ..progress(watch_id, revision) }
}

pub(super) fn refused(revision: Version, reason: &str) -> WatchResponse {
    WatchResponse { created: true, ..canceled(NO_WATCH, revision, reason) }
}

/// The reason for a watch that is refused. etcd prints the whole error, and its clients compare the text.
pub(super) fn reason(refusal: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", refusal.code, refusal.message)
}

pub(super) fn compacted(watch_id: i64, oldest: Version) -> WatchResponse {
    WatchResponse { compact_revision: oldest.get().cast_signed(), ..canceled(watch_id, Version::ZERO, "") }
}

/// The answers with the events of whole revisions. A header has the revision of the answer's last event, or of the
/// last one among the fragments that a client joins.
pub(super) fn with_events<'a>(
    watch_id: i64,
    events: impl Iterator<Item = &'a native::Event>,
    may_fragment: bool,
) -> Vec<WatchResponse> {
    let (mut answers, mut bytes, mut last) = (Vec::<WatchResponse>::new(), 0, Version::ZERO);
    // The index of the first answer that the client joins with the last one.
    let mut joined = 0;
    for event in events {
        let (size, is_same_revision) = (event_bytes(event), event.item.version == last);
        if answers.is_empty() || (bytes + size > ANSWER_BYTES && (may_fragment || !is_same_revision)) {
            if let Some(full) = answers.last_mut() {
                full.fragment = is_same_revision;
            }
            if !is_same_revision {
                set_revision(&mut answers[joined..], last);
                joined = answers.len();
            }
            answers.push(progress(watch_id, Version::ZERO));
            bytes = 0;
        }
        answers.last_mut().expect("one was added").events.push(translate(event));
        (bytes, last) = (bytes + size, event.item.version);
    }
    set_revision(&mut answers[joined..], last);
    answers
}

fn set_revision(answers: &mut [WatchResponse], revision: Version) {
    for answer in answers {
        answer.header = progress(answer.watch_id, revision).header;
    }
}

pub(super) fn event_bytes(event: &native::Event) -> usize {
    let bytes = |item: &KeyValue| ITEM_BYTES + item.key.len() + item.value.len();
    bytes(&event.item) + event.previous.as_deref().map_or(0, bytes)
}

pub(super) fn batch_bytes(response: &native::WatchResponse) -> usize {
    match response {
        native::WatchResponse::Events { events, .. } => events.iter().map(event_bytes).sum(),
        _ => 0,
    }
}

fn translate(event: &native::Event) -> Event {
    let kind = match event.kind {
        EventKind::Put => EventType::Put,
        EventKind::Delete => EventType::Delete,
    };
    Event {
        r#type: kind as i32,
        kv: Some(event.item.clone().into()),
        prev_kv: event.previous.as_deref().map(|item| item.clone().into()),
    }
}
