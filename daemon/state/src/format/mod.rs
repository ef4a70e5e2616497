//! The format of the rows in the database, in version 7; `CURRENT` names the version.
//!
//! All numbers are big-endian, so that the order of the bytes is that of the numbers. They have 64 bits unless
//! the table says otherwise.
//!
//! | keyspace | key | value |
//! |---|---|---|
//! | data | user's key | a [row] |
//! | past | user's key with 0xff after each zero, two zeros, the version that replaced or deleted the row | a row |
//! | changes | version, index of the effect u32 | length of the replaced [record] u32 (or zero), user's key |
//! | attached | lease, user's key | nothing |
//! | meta | `c` | the configuration, as it is in an entry (postcard); absent in a state that was never given one |
//! | meta | `d` | the [summary of deletes](super::deletions): the requested mark, the version after which it is complete; for each interval two keys with lengths u8, and three versions |
//! | meta | `h` | the horizon of the request table |
//! | meta | `l`, lease | TTL, phase u8 (0 fresh, 1 checkpointed, 2 ending), for phase 1 the remaining time |
//! | meta | `r`, client, sequence | floor, index; 0xff and the version, unless that is the index; outcome u8, actual version (or zero) |
//! | meta | `s` | protocol u16, compaction mark, with history also its age and size; absent for the default settings |
//! | meta | `u`, then `a`, or `o` and a role's name, or `u` and a user's | the row, as it is in an entry (postcard) |
//! | meta | `v` | the version, once the cluster counts them |
//!
//! The database's note has the last applied entry (counter, node, index), and then the
//! [size of the history](super::ledger): first version, last version and bytes of each bucket.
//!
//! Outcomes: 0 applied, 1 not found, 2 mismatch. Later outcomes are encoded as in an entry (postcard), in the
//! place of the last two fields.

mod access;
mod control;
mod history;
mod keyspaces;
mod record;
mod row;

#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes, BytesMut};
use quorumkv_protocol::access::Row as AccessRow;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::{ClientId, EntryId, Epoch, LogIndex, NodeId, RequestId, Version, frame};
use quorumkv_replica::requests::Row;

use crate::deletions::Deletions;

pub(crate) use access::{ACCESS, access_key, access_value, decode_access};
pub(crate) use control::{
    SETTINGS, attached_key, decode_attached_key, decode_lease, decode_settings, lease_key, lease_value,
    settings_value,
};
pub(crate) use history::{
    ChangeId, ChangeRow, MAX_TRACKED_LENGTH, decode_past_key, encode_past_key, is_tracked, past_interval,
    past_key,
};
pub(crate) use keyspaces::{ATTACHED, SCHEMAS, note, split_note};
pub use keyspaces::{CHANGES, DATA, META, PAST};
pub(crate) use record::{decode_record, record_header};
pub(crate) use row::{DataRow, StoredValue};

/// The version of the format.
pub(crate) const VERSION: u32 = 7;

/// The oldest version whose databases need no conversion. Later ones only allow more in the same rows: version 7 has
/// users and roles with any name, counted versions, and the summary of deletes.
pub(crate) const OLDEST_NATIVE_VERSION: u32 = 6;

/// The oldest version that can be [converted](crate::conversion).
pub(crate) const OLDEST_VERSION: u32 = 2;

/// Key of the configuration.
pub(crate) const CONFIGURATION: &[u8] = b"c";

/// Key of the summary of deletes.
pub(crate) const DELETIONS: &[u8] = b"d";

/// Key of the request table's horizon.
pub(crate) const HORIZON: &[u8] = b"h";

/// Key of the state's version.
pub(crate) const COUNTER: &[u8] = b"v";

/// The value of a row of `past` or `changes` that is unknown because of damage. It decodes as neither.
pub(crate) const LOST: &[u8] = b"";

/// Precedes the version in a request's result. No outcome begins with it.
const HAS_VERSION: u8 = 0xff;

/// First byte of the keys of request results.
const REQUEST: u8 = b'r';

const NUMBER: usize = size_of::<u64>();
const ID_LENGTH: usize = 3 * NUMBER;
const ROW_LENGTH: usize = 3 * NUMBER + 1;

/// Malformed bytes. The text names the part.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0} is malformed")]
pub struct Malformed(pub &'static str);

/// A row of the keyspace `meta`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MetaRow {
    Access(Box<AccessRow>),
    Configuration(Configuration),
    Deletions(Deletions),
    Horizon(Version),
    Lease(Lease),
    Result(Row),
    Settings(ClusterSettings),
    Version(Version),
}

impl MetaRow {
    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<Self, Malformed> {
        if key == CONFIGURATION {
            let configuration = frame::decode::<Configuration>(value).ok();
            return configuration
                .filter(Configuration::is_sound)
                .map(Self::Configuration)
                .ok_or(Malformed("a configuration"));
        }
        if key == DELETIONS {
            return Deletions::decode(value).map(Self::Deletions);
        }
        if key == HORIZON {
            return decode_version(value).map(Self::Horizon);
        }
        if key == COUNTER {
            return decode_version(value).map(Self::Version);
        }
        if key == SETTINGS {
            return decode_settings(value).map(Self::Settings);
        }
        if key.first() == Some(&control::LEASE) {
            return decode_lease(key, value).map(Self::Lease);
        }
        if key.first() == Some(&ACCESS) {
            return decode_access(key, value).map(|row| Self::Access(Box::new(row)));
        }
        decode_row(key, value).map(Self::Result).ok_or(Malformed("a request's result"))
    }
}

pub(crate) fn decode_version(value: &[u8]) -> Result<Version, Malformed> {
    value.try_into().map(u64::from_be_bytes).map(Version::new).map_err(|_| Malformed("a version"))
}

fn decode_row(key: &[u8], value: &[u8]) -> Option<Row> {
    let (tag, mut key) = key.split_first()?;
    if *tag != REQUEST || key.len() != 2 * NUMBER {
        return None;
    }
    let request = RequestId { client: ClientId::new(take(&mut key)?), sequence: take(&mut key)? };
    let mut value = value;
    let (floor, index) = (take(&mut value)?, LogIndex::new(take(&mut value)?));
    let mut version = index.as_version();
    if let Some(rest) = value.strip_prefix(&[HAS_VERSION]) {
        value = rest;
        // Replicas compare bytes, so a row has only one encoding.
        version = take(&mut value).map(Version::new).filter(|&stated| stated != version)?;
    }
    let (tag, actual) = value.split_first()?;
    let outcome = match (*tag, actual.try_into().map(u64::from_be_bytes)) {
        (0, Ok(0)) => Outcome::Applied,
        (1, Ok(0)) => Outcome::NotFound,
        (2, Ok(actual)) => Outcome::Mismatch { actual: Version::new(actual) },
        (3.., _) => frame::decode(value).ok().filter(|outcome: &Outcome| outcome.plain().is_none())?,
        _ => return None,
    };
    Some(Row { request, floor, index, version, outcome })
}

pub(crate) fn request_key(request: RequestId) -> Bytes {
    let mut key = Vec::with_capacity(1 + 2 * NUMBER);
    key.push(REQUEST);
    key.extend(request.client.get().to_be_bytes());
    key.extend(request.sequence.to_be_bytes());
    key.into()
}

pub(crate) fn row_value(row: &Row) -> Bytes {
    let mut value = BytesMut::with_capacity(ROW_LENGTH + 1 + NUMBER);
    value.put_u64(row.floor);
    value.put_u64(row.index.get());
    if row.version != row.index.as_version() {
        value.put_u8(HAS_VERSION);
        value.put_u64(row.version.get());
    }
    let mut put_plain = |tag, actual: Version| {
        value.put_u8(tag);
        value.put_u64(actual.get());
    };
    match row.outcome {
        Outcome::Applied => put_plain(0, Version::ZERO),
        Outcome::NotFound => put_plain(1, Version::ZERO),
        Outcome::Mismatch { actual } => put_plain(2, actual),
        // The encoding begins with the index of the variant, which continues the tags above.
        Outcome::Executed { .. } | Outcome::Rejected(_) => frame::encode_body(&row.outcome, &mut value),
    }
    value.freeze()
}

pub(crate) fn configuration_value(configuration: &Configuration) -> Bytes {
    let mut value = BytesMut::new();
    frame::encode_body(configuration, &mut value);
    value.freeze()
}

/// Decodes the id of an entry.
///
/// # Errors
/// The bytes are not exactly one id.
pub fn decode_id(value: &[u8]) -> Result<EntryId, Malformed> {
    split_id(value).filter(|(_, rest)| rest.is_empty()).map(|(id, _)| id).ok_or(Malformed("an entry's id"))
}

/// An epoch with an index or a version.
pub(crate) fn id_bytes(epoch: Epoch, number: u64) -> [u8; ID_LENGTH] {
    let numbers = [epoch.counter(), epoch.node().get(), number];
    let mut bytes = [0; ID_LENGTH];
    for (bytes, number) in bytes.chunks_exact_mut(NUMBER).zip(numbers) {
        bytes.copy_from_slice(&number.to_be_bytes());
    }
    bytes
}

fn split_id(bytes: &[u8]) -> Option<(EntryId, &[u8])> {
    split_numbers(bytes).map(|(epoch, index, rest)| (EntryId::new(epoch, LogIndex::new(index)), rest))
}

/// The inverse of [`id_bytes`], with the bytes that follow.
fn split_numbers(mut bytes: &[u8]) -> Option<(Epoch, u64, &[u8])> {
    let epoch = Epoch::new(take(&mut bytes)?, NodeId::new(take(&mut bytes)?));
    Some((epoch, take(&mut bytes)?, bytes))
}

/// Takes a number from the front; `None` if there are too few bytes.
pub(crate) fn take(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk::<NUMBER>()?;
    *bytes = rest;
    Some(u64::from_be_bytes(*number))
}
