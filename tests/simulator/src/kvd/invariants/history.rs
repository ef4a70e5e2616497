//! The answers to clients are linearizable, and agree with the committed log
//! (docs/design/README.md#guarantees).
//!
//! Versions follow the log, so the order is known and only needs checking: a request invoked after a
//! version was observed must not observe an earlier one. This takes linear time; a search would be
//! exponential.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_protocol::client::{Versioned, Write};
use quorumkv_protocol::mutation::{Body, Mutation, Outcome};
use quorumkv_protocol::{RequestId, Version};
use quorumkv_replica::Token;

use super::commits::Commits;

/// All client invocations and responses, in order.
#[derive(Default)]
pub(crate) struct History {
    events: Vec<Event>,
    requests: BTreeMap<RequestId, WriteRecord>,
}

enum Event {
    /// A request was sent.
    Invoked(Token),
    /// It was answered.
    Completed(Token, Response),
    /// A write was sent for the first time.
    FirstSent(RequestId),
}

/// A response to a client.
#[derive(Debug)]
pub(crate) enum Response {
    Written { request: RequestId, outcome: Outcome, version: Version },
    Read { key: Bytes, value: Option<Versioned> },
    Scanned { at: Version },
}

struct WriteRecord {
    /// `None` for a command of an application, whose effects `serial` checks.
    write: Option<Write>,
    sends: u32,
    /// Number of attempts answered with a definite failure.
    not_applied: u32,
}

/// For each key, the committed versions that modified it and the resulting values.
type Timeline<'a> = BTreeMap<&'a Bytes, Vec<(Version, Option<&'a Bytes>)>>;

impl History {
    pub(crate) fn asks(&mut self, request: RequestId, write: Option<Write>) {
        self.events.push(Event::FirstSent(request));
        self.requests.insert(request, WriteRecord { write, sends: 0, not_applied: 0 });
    }

    pub(crate) fn sends(&mut self, request: RequestId) {
        self.asked(request).sends += 1;
    }

    pub(crate) fn not_applied(&mut self, request: RequestId) {
        self.asked(request).not_applied += 1;
    }

    pub(crate) fn begins(&mut self, token: Token) {
        self.events.push(Event::Invoked(token));
    }

    pub(crate) fn ends(&mut self, token: Token, seen: Response) {
        self.events.push(Event::Completed(token, seen));
    }

    fn asked(&mut self, request: RequestId) -> &mut WriteRecord {
        self.requests.get_mut(&request).expect("it was asked")
    }

    /// Checks the history against the committed log.
    pub(super) fn check(&self, log: &Commits) {
        let timeline = self.check_log(log);
        // A read that begins now must see at least the log up to here.
        let mut bound = Version::ZERO;
        let mut begun: BTreeMap<Token, Version> = BTreeMap::new();
        let mut asked: BTreeMap<RequestId, Version> = BTreeMap::new();
        for event in &self.events {
            match event {
                Event::FirstSent(request) => {
                    asked.insert(*request, bound);
                }
                Event::Invoked(token) => {
                    begun.insert(*token, bound);
                }
                Event::Completed(token, seen) => {
                    let at = match seen {
                        Response::Written { request, outcome, version } => {
                            let seen = check_written(*request, *outcome, *version, log);
                            assert!(seen >= asked[request], "{request} came before what was seen before it");
                            *version
                        }
                        Response::Read { key, value: Some(value) } => {
                            check_value(&timeline, key, value, begun[token]);
                            value.version
                        }
                        Response::Read { key, value: None } => {
                            let exists = |version: Version| match &*log
                                .entry(log.versions.entry_of(version).expect("a key was deleted"))
                                .body
                            {
                                Body::Write(write) => {
                                    write.completion.is_none_or(|done| asked.contains_key(&done.request))
                                }
                                Body::Open | Body::Configure(_) => true,
                            };
                            absence(&timeline, key, begun[token])
                                .filter(|&at| at == begun[token] || exists(at))
                                .unwrap_or_else(|| {
                                    panic!("{token:?} found {key:?} absent, after {} was seen", begun[token])
                                })
                        }
                        Response::Scanned { at } => {
                            assert!(
                                *at >= begun[token],
                                "a scan at {at} came after {} was seen",
                                begun[token]
                            );
                            *at
                        }
                    };
                    bound = bound.max(at);
                }
            }
        }
    }

    /// Checks that every entry has the outcome that its request must have in the preceding state, and that
    /// none was reported as not applied.
    fn check_log<'a>(&self, log: &'a Commits) -> Timeline<'a> {
        let mut timeline: Timeline<'a> = BTreeMap::new();
        for entry in log.entries() {
            let Body::Write(Mutation { completion: Some(write), effects, .. }) = &*entry.body else {
                continue;
            };
            let asked = &self.requests[&write.request];
            assert!(
                asked.not_applied < asked.sends,
                "request {} is committed as {}, and all its answers said that it was not",
                write.request,
                entry.id
            );
            let Some(asked) = &asked.write else { continue };
            let past = timeline.get(asked.key()).and_then(|past| past.last());
            let actual = past.filter(|(_, value)| value.is_some()).map_or(Version::ZERO, |past| past.0);
            let outcome = match asked {
                Write::Put { .. } => Outcome::Applied,
                Write::Delete { .. } if actual == Version::ZERO => Outcome::NotFound,
                Write::Delete { .. } => Outcome::Applied,
                Write::CompareAndSet { expected, .. } if *expected != actual => Outcome::Mismatch { actual },
                Write::CompareAndSet { .. } => Outcome::Applied,
            };
            assert_eq!(write.outcome, outcome, "request {} has an unexpected result", write.request);
            assert_eq!(effects.len(), usize::from(outcome == Outcome::Applied), "{}", write.request);
            for effect in effects {
                assert_eq!((effect.key(), effect.value()), (asked.key(), asked.value()));
                timeline.entry(effect.key()).or_default().push((entry.write_id().version, effect.value()));
            }
        }
        timeline
    }

    /// Whether the request with this token completed successfully.
    pub(crate) fn has_ended(&self, token: Token) -> bool {
        self.events.iter().rev().any(|event| matches!(event, Event::Completed(ended, _) if *ended == token))
    }
}

/// An acknowledged write is in the log. Returns the version before it.
fn check_written(request: RequestId, outcome: Outcome, version: Version, log: &Commits) -> Version {
    let entry = log.entry_of(request);
    let logged = (entry.completion().map(|done| done.outcome), log.versions.after(entry.id.index));
    assert_eq!(logged, (Some(outcome), version), "what was acknowledged for {request}");
    log.versions.after(entry.id.index.previous())
}

/// Asserts that a read invoked after `bound` was observed may return this value.
fn check_value(timeline: &Timeline<'_>, key: &Bytes, value: &Versioned, bound: Version) {
    let past = timeline.get(key).map_or(&[][..], Vec::as_slice);
    let committed =
        past.binary_search_by_key(&value.version, |(version, _)| *version).ok().map(|at| past[at]);
    assert_eq!(
        committed,
        Some((value.version, Some(&value.value))),
        "a value of {key:?} was read that is not committed"
    );
    let before = past.partition_point(|(version, _)| *version <= bound);
    let newest = before.checked_sub(1).map(|at| past[at].0);
    assert!(
        newest.is_none_or(|newest| newest <= value.version),
        "{key:?} was read at {}, after {newest:?} was seen",
        value.version
    );
}

/// The first version at or after `bound` at which the key was absent.
fn absence(timeline: &Timeline<'_>, key: &Bytes, bound: Version) -> Option<Version> {
    let past = timeline.get(key).map_or(&[][..], Vec::as_slice);
    let before = past.partition_point(|(version, _)| *version <= bound);
    if before.checked_sub(1).is_none_or(|last| past[last].1.is_none()) {
        return Some(bound);
    }
    past[before..].iter().find(|(_, value)| value.is_none()).map(|(version, _)| *version)
}
