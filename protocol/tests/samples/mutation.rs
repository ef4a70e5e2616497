//! Samples of the log entries that version 4 adds.

use quorumkv_protocol::mutation::{Control, Effect, KeyMeta, Mutation, Outcome};
use quorumkv_protocol::transaction::Path;
use quorumkv_protocol::{Rejection, Version};

use super::version4::{LEASE, SETTINGS, leases};
use super::{key, request_id, value};

const EXECUTED: Outcome = Outcome::Executed { path: Path(0b101), deleted: 1 };
const REJECTED: Outcome = Outcome::Rejected(Rejection::LeaseNotFound(LEASE));

fn tracked_put() -> Effect {
    let meta = KeyMeta { created: Version::new(40), updates: 2, lease: Some(LEASE) };
    Effect::Put { key: key(), value: value(), meta }
}

pub(crate) fn effects() -> Vec<Effect> {
    vec![Effect::put(key(), value()), Effect::Delete { key: key() }, tracked_put()]
}

pub(crate) fn outcomes() -> Vec<Outcome> {
    vec![
        Outcome::Applied,
        Outcome::NotFound,
        Outcome::Mismatch { actual: Version::new(41) },
        EXECUTED,
        REJECTED,
    ]
}

pub(crate) fn controls() -> Vec<Control> {
    vec![Control::Settings(SETTINGS), Control::PutLease(leases()[0]), Control::RemoveLease(LEASE)]
}

pub(crate) fn access_controls() -> Vec<Control> {
    super::access::row_changes().into_iter().map(Box::new).map(Control::Access).collect()
}

/// One mutation for each feature beyond a plain write.
pub(crate) fn extended() -> Vec<(&'static str, Mutation)> {
    let of = |effects: Vec<Effect>, outcome| Mutation::of_request(request_id(), 127, effects.into(), outcome);
    let (deletes, removal) = (vec![Effect::Delete { key: key() }], vec![Control::RemoveLease(LEASE)]);
    vec![
        ("put with metadata", of(vec![tracked_put()], Outcome::Applied)),
        ("transaction", of(deletes.clone(), EXECUTED)),
        ("rejection", of(Vec::new(), REJECTED)),
        ("controls", Mutation { controls: controls(), ..of(Vec::new(), Outcome::Applied) }),
        ("expiry", Mutation { effects: deletes.into(), controls: removal, ..Mutation::default() }),
        ("users and roles", Mutation { controls: access_controls(), ..of(Vec::new(), EXECUTED) }),
        ("version", Mutation { version: Some(Version::new(41)), ..of(vec![tracked_put()], EXECUTED) }),
    ]
}
