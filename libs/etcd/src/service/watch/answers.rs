//! The answers of a watch stream. Their headers have only a revision.

use std::sync::Arc;

use prost::encoding::message::encoded_len;
use quorumkv_protocol::Version;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{self as native, EventKind};

use crate::messages::event::EventType;
use crate::messages::{Event, ResponseHeader, WatchResponse};
use crate::status::Status;

/// The id of an answer that concerns no watch, or all.
pub(super) const NO_WATCH: i64 = -1;

/// So many revisions of a batch get an answer each, as etcd sends them to a watch that keeps up. More share answers.
pub(super) const SEPARATE_REVISIONS: usize = 32;

/// The size of an answer that revisions share in that case. Most clients take 4 MiB.
const ANSWER_BYTES: usize = 1 << 20;

/// The encoding of an answer besides its events, at most.
const ENVELOPE_BYTES: usize = 64;

/// The number of the field `events`.
const EVENTS_TAG: u32 = 11;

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

/// How the events of one watch become answers.
#[derive(Clone, Copy)]
pub(super) struct Form {
    pub(super) watch_id: i64,
    /// The size from which an answer is split into fragments, if the client joins those.
    pub(super) fragment_bytes: Option<usize>,
    /// The revision whose events have no previous values, because a client has had those compacted.
    pub(super) compacted: Option<Version>,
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

impl Form {
    /// The answers with new events, of whole revisions. Each header has the revision of its answer's last event.
    pub(super) fn live(self, events: &[&native::Event]) -> Vec<WatchResponse> {
        let revisions = || events.chunk_by(|a, b| a.item.version == b.item.version);
        let limit = if revisions().count() <= SEPARATE_REVISIONS { 0 } else { ANSWER_BYTES };
        let (mut answers, mut start, mut end, mut bytes) = (Vec::new(), 0, 0, 0);
        for revision in revisions() {
            let size = revision.iter().copied().map(event_bytes).sum::<usize>();
            if bytes + size > limit {
                answers.extend(self.answer(events[start..end].iter().copied(), Version::ZERO));
                (start, bytes) = (end, 0);
            }
            (end, bytes) = (end + revision.len(), bytes + size);
        }
        answers.extend(self.answer(events[start..].iter().copied(), Version::ZERO));
        answers
    }

    /// One answer or its fragments, if there are events. The header has a revision, or that of the last event if that is
    /// later.
    pub(super) fn answer<'a>(
        self,
        events: impl IntoIterator<Item = &'a native::Event>,
        mut revision: Version,
    ) -> Vec<WatchResponse> {
        let (mut fragments, mut bytes) = (Vec::<Vec<Event>>::new(), 0);
        for event in events {
            revision = revision.max(event.item.version);
            let event = self.translate(event);
            let size = self.fragment_bytes.map_or(0, |_| encoded_len(EVENTS_TAG, &event));
            match fragments
                .last_mut()
                .filter(|_| self.fragment_bytes.is_none_or(|limit| bytes + size < limit))
            {
                Some(fragment) => fragment.push(event),
                None => {
                    fragments.push(vec![event]);
                    bytes = ENVELOPE_BYTES;
                }
            }
            bytes += size;
        }
        let count = fragments.len();
        let answer = |(index, events)| WatchResponse {
            events,
            fragment: index + 1 < count,
            ..progress(self.watch_id, revision)
        };
        fragments.into_iter().enumerate().map(answer).collect()
    }

    fn translate(self, event: &native::Event) -> Event {
        let kind = match event.kind {
            EventKind::Put => EventType::Put,
            EventKind::Delete => EventType::Delete,
        };
        let previous = event.previous.as_deref().filter(|_| self.compacted != Some(event.item.version));
        Event {
            r#type: kind as i32,
            kv: Some(event.item.clone().into()),
            prev_kv: previous.map(|item| item.clone().into()),
        }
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
