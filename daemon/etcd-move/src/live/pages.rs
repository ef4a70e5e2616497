//! Reads all of etcd's keys at one revision, in bounded memory.

use bytes::Bytes;
use quorumkv_etcd::messages::{RangeRequest, RangeResponse};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::KeyValue;

use super::source::Source;
use super::{EtcdError, item};
use crate::error::MoveError;

/// The keys of the first page. etcd limits only the number of keys, so later pages adapt it to their size.
const FIRST_KEYS: usize = 8;

/// The most keys of a page. etcd counts the rest of the range for each page, so small pages are slow.
const MAX_KEYS: usize = 10_000;

/// The size that a page should have.
const PAGE_BYTES: usize = 4 << 20;

/// The size at which a page is requested again, with fewer keys.
const MAX_PAGE_BYTES: usize = 32 << 20;

/// How a scan has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub(super) enum Scan {
    Complete,
    /// etcd no longer has the revision.
    Compacted,
}

/// Visits the keys at a revision, in order.
pub(super) async fn scan(
    source: &mut Source,
    revision: Version,
    mut visit: impl FnMut(KeyValue) -> Result<(), MoveError>,
) -> Result<Scan, MoveError> {
    let mut request = RangeRequest { revision: revision.get().cast_signed(), ..RangeRequest::all() };
    let (mut keys, mut previous) = (FIRST_KEYS, Vec::new());
    let mut consume = |page: Vec<_>| page.into_iter().try_for_each(|kv| visit(item::convert(kv, revision)?));
    loop {
        // The request is sent first, so that etcd works while the previous page is consumed.
        let (page, consumed) = futures::join!(fetch(source, &mut request, keys), async {
            consume(std::mem::take(&mut previous))
        });
        consumed?;
        let Some(RangeResponse { kvs, more, .. }) = page? else { return Ok(Scan::Compacted) };
        let is_ordered = kvs.first().map_or(!more, |first| first.key >= request.key)
            && kvs.is_sorted_by(|a, b| a.key < b.key);
        if !is_ordered {
            let from = item::name(&request.key);
            return Err(
                EtcdError::Inconsistent(format!("the page from {from} is empty or out of order")).into()
            );
        }
        let Some(last) = kvs.last().filter(|_| more) else { return consume(kvs).map(|()| Scan::Complete) };
        request.key = Bytes::from([&last.key[..], b"\0"].concat());
        let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        keys = (kvs.len() * PAGE_BYTES / bytes.max(1)).clamp(1, MAX_KEYS.min(4 * kvs.len()));
        previous = kvs;
    }
}

/// A page of at most so many keys; `None` if the revision is compacted.
async fn fetch(
    source: &mut Source,
    request: &mut RangeRequest,
    mut keys: usize,
) -> Result<Option<RangeResponse>, EtcdError> {
    loop {
        request.limit = i64::try_from(keys).expect("a page has few keys");
        match source.range(request, if keys > 1 { MAX_PAGE_BYTES } else { usize::MAX }).await? {
            Ok(page) => return Ok(Some(page)),
            Err(status) if status == Status::COMPACTED => return Ok(None),
            Err(status) if status.code == Code::ResourceExhausted && keys > 1 => keys = keys.div_ceil(16),
            Err(status) => return Err(status.into()),
        }
    }
}
