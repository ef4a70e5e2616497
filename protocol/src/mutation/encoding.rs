//! The encoding of a [`Mutation`]. A plain write has a short form, without metadata, controls and version, which every
//! stored log may contain.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Completion, Control, Effect, Effects, KeyMeta, MAX_EFFECTS, Mutation, Outcome};
use crate::budget::{bounded, bounded_effects};
use crate::ids::{ClientId, RequestId, Version};
use crate::slices;

/// Fills the place of the request in a mutation that has none.
const NO_REQUEST: RequestId = RequestId { client: ClientId::new(0), sequence: 0 };

/// The last field of a mutation.
#[derive(Serialize, Deserialize)]
enum Trailer<'a> {
    Applied,
    NotFound,
    Mismatch {
        actual: Version,
    },
    Extended {
        outcome: Option<Outcome>,
        #[serde(deserialize_with = "controls")]
        controls: Cow<'a, [Control]>,
    },
    Counted {
        version: Version,
        outcome: Option<Outcome>,
        #[serde(deserialize_with = "controls")]
        controls: Cow<'a, [Control]>,
    },
}

fn controls<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'a, [Control]>, D::Error> {
    bounded::<_, Vec<Control>, MAX_EFFECTS>(deserializer).map(Cow::Owned)
}

#[derive(Deserialize)]
struct DecodedMutation<'a> {
    request: RequestId,
    floor: u64,
    #[serde(deserialize_with = "bounded_effects::<_, _, MAX_EFFECTS>")]
    effects: Effects,
    trailer: Trailer<'a>,
}

impl Serialize for Mutation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (request, floor) = self.completion.map_or((NO_REQUEST, 0), |done| (done.request, done.floor));
        let outcome = self.completion.map(|done| done.outcome);
        let trailer = match (self.version, outcome, self.controls.as_slice()) {
            (None, Some(Outcome::Applied), []) => Trailer::Applied,
            (None, Some(Outcome::NotFound), []) => Trailer::NotFound,
            (None, Some(Outcome::Mismatch { actual }), []) => Trailer::Mismatch { actual },
            (None, outcome, controls) => Trailer::Extended { outcome, controls: controls.into() },
            (Some(version), outcome, controls) => {
                Trailer::Counted { version, outcome, controls: controls.into() }
            }
        };
        (request, floor, &self.effects, trailer).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Mutation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let DecodedMutation { request, floor, effects, trailer } =
            DecodedMutation::deserialize(deserializer)?;
        let (version, outcome, controls) = match trailer {
            Trailer::Applied => (None, Some(Outcome::Applied), Vec::new()),
            Trailer::NotFound => (None, Some(Outcome::NotFound), Vec::new()),
            Trailer::Mismatch { actual } => (None, Some(Outcome::Mismatch { actual }), Vec::new()),
            Trailer::Extended { outcome, controls } => (None, outcome, controls.into_owned()),
            Trailer::Counted { version, outcome, controls } => {
                (Some(version), outcome, controls.into_owned())
            }
        };
        if outcome.is_none() && (request, floor) != (NO_REQUEST, 0) {
            return Err(serde::de::Error::custom("a request without an outcome"));
        }
        let completion = outcome.map(|outcome| Completion { request, floor, outcome });
        Ok(Self { completion, effects, controls, version })
    }
}

#[derive(Serialize)]
enum EncodedEffect<'a> {
    Put(&'a Bytes, &'a Bytes),
    Delete(&'a Bytes),
    PutWithMeta(&'a Bytes, &'a Bytes, KeyMeta),
}

#[derive(Deserialize)]
enum DecodedEffect {
    Put(Part, Part),
    Delete(Part),
    PutWithMeta(Part, Part, KeyMeta),
}

/// A byte string that shares the memory of its frame.
#[derive(Deserialize)]
struct Part(#[serde(deserialize_with = "slices::part")] Bytes);

impl Serialize for Effect {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Put { key, value, meta } if *meta == KeyMeta::default() => EncodedEffect::Put(key, value),
            Self::Put { key, value, meta } => EncodedEffect::PutWithMeta(key, value, *meta),
            Self::Delete { key } => EncodedEffect::Delete(key),
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Effect {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match DecodedEffect::deserialize(deserializer)? {
            DecodedEffect::Put(Part(key), Part(value)) => Self::put(key, value),
            DecodedEffect::Delete(Part(key)) => Self::Delete { key },
            DecodedEffect::PutWithMeta(Part(key), Part(value), meta) => Self::Put { key, value, meta },
        })
    }
}
