//! The versions of one key.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorumkv_protocol::history::CommitTime;
use quorumkv_protocol::range::{KeyValue, Projection, ReadPoint, Span};
use quorumkv_protocol::transaction::{LeaseUpdate, Step};
use quorumkv_protocol::{LeaseId, Rejection, Version};

use crate::store::{Store, StoreError, StoreResult, commit_if, has_version, page};

/// The last millisecond that RFC 3339 can represent.
const LAST_DATE_MS: u64 = 253_402_300_799_999;

/// A key as it was at a version, or with `None` as it is.
pub async fn value_at<S: Store>(
    store: &S,
    key: &Bytes,
    version: Option<Version>,
) -> StoreResult<Option<KeyValue>, S> {
    let read = |at| page(store, Span::Key(key.clone()), 1, Projection::Values, at);
    let oldest = match read(version.map_or(ReadPoint::Quorum, ReadPoint::At)).await {
        Err(StoreError::Rejected(Rejection::Compacted { oldest })) => oldest,
        read => return Ok(read?.1.items.pop()),
    };
    // The history keeps the value that was current at its start, however old that is.
    let item = read(ReadPoint::At(oldest)).await?.1.items.pop().filter(|item| Some(item.version) <= version);
    item.map(Some).ok_or(StoreError::Rejected(Rejection::Compacted { oldest }))
}

/// Sets a key if it has the `expected` version, or with zero if it is absent. The key keeps its lease.
pub async fn replace<S: Store>(
    store: &S,
    key: &Bytes,
    expected: Version,
    value: Bytes,
) -> StoreResult<Version, S> {
    let step = if expected == Version::ZERO {
        Step::Put { key: key.clone(), value, lease: None }
    } else {
        Step::Update { key: key.clone(), value: Some(value), lease: LeaseUpdate::Keep }
    };
    commit_if(store, vec![has_version(key, expected)], vec![step]).await
}

/// The lease that [`put_back`] would give a key which has the lease `now`.
pub async fn lease_after_put_back<S: Store>(
    store: &S,
    old: &KeyValue,
    now: Option<LeaseId>,
) -> StoreResult<Option<LeaseId>, S> {
    let Some(lease) = old.lease else { return Ok(None) };
    Ok(store.ttl(lease).await?.map(|_| lease).or(now))
}

/// Gives a key the value and the lease of an `old` version, if it has the `expected` one. Also returns whether that
/// lease has ended; the key then keeps its own, if it has one.
pub async fn put_back<S: Store>(
    store: &S,
    old: KeyValue,
    expected: Version,
) -> StoreResult<(Version, bool), S> {
    let KeyValue { key, value, lease, .. } = old;
    let put = Step::Put { key: key.clone(), value: value.clone(), lease };
    match commit_if(store, vec![has_version(&key, expected)], vec![put]).await {
        Err(StoreError::Rejected(Rejection::LeaseNotFound(_))) => {
            Ok((replace(store, &key, expected, value).await?, true))
        }
        written => Ok((written?, false)),
    }
}

/// Deletes a key if it has the `expected` version.
pub async fn remove<S: Store>(store: &S, key: &Bytes, expected: Version) -> StoreResult<Version, S> {
    commit_if(store, vec![has_version(key, expected)], vec![Step::Delete { span: Span::Key(key.clone()) }])
        .await
}

/// A time in UTC, or its bounds if they are wide.
pub fn time_text(time: CommitTime) -> String {
    let second =
        |ms: u64| humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_DATE_MS)));
    let rounded_up = |ms: u64| second(ms.saturating_add(999));
    match (time.earliest_ms, time.latest_ms) {
        (Some(earliest), Some(latest)) if time.is_precise() => second(earliest.midpoint(latest)).to_string(),
        (Some(earliest), Some(latest)) => format!("between {} and {}", second(earliest), rounded_up(latest)),
        (None, Some(latest)) => format!("before {}", rounded_up(latest)),
        (_, None) => "unknown".to_owned(),
    }
}
