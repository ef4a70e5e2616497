//! Releases before protocol version 4 read every plain mutation, and misread no other.

use bytes::BytesMut;
use proptest::prelude::*;
use quorumkv_protocol::entry::{self, EvaluatedWrite};
use quorumkv_protocol::frame;
use quorumkv_protocol::mutation::{Effect, KeyMeta, Mutation};
use serde::Serialize;

use crate::{samples, strategies};

fn encoded(message: &impl Serialize) -> BytesMut {
    let mut body = BytesMut::new();
    frame::encode_body(message, &mut body);
    body
}

fn is_plain(mutation: &Mutation) -> bool {
    let has_meta =
        |effect: &Effect| matches!(effect, Effect::Put { meta, .. } if *meta != KeyMeta::default());
    mutation.completion.is_some_and(|completion| completion.outcome.plain().is_some())
        && mutation.controls.is_empty()
        && !mutation.effects.iter().any(has_meta)
}

#[test]
fn older_releases_refuse_each_new_kind_of_mutation() {
    for (name, mutation) in samples::mutation::extended() {
        assert!(frame::decode::<EvaluatedWrite>(&encoded(&mutation)).is_err(), "{name} was accepted");
    }
}

proptest! {
    #[test]
    fn a_plain_mutation_has_the_bytes_of_an_evaluated_write(write in strategies::evaluated_write()) {
        let effects = write.effects.iter().cloned().map(|effect| match effect {
            entry::Effect::Put { key, value } => Effect::put(key, value),
            entry::Effect::Delete { key } => Effect::Delete { key },
        });
        let mutation = Mutation::of_request(write.request, write.floor, effects.collect(), write.outcome.into());
        prop_assert_eq!(encoded(&mutation), encoded(&write));
        prop_assert_eq!(frame::decode::<Mutation>(&encoded(&write)), Ok(mutation));
    }

    #[test]
    fn older_releases_accept_a_mutation_only_if_it_is_plain(mutation in strategies::version4::mutation()) {
        prop_assert_eq!(frame::decode::<EvaluatedWrite>(&encoded(&mutation)).is_ok(), is_plain(&mutation));
    }
}
