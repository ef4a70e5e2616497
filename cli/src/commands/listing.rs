//! The pages of a range, all of one version, however long their reader takes and whichever node is lost.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_client::{RangePages, RangeQuery, RangeResponse, RequestError, Version};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::commands::transfer::{Retries, Transient};
use crate::exit::{Code, Failure};

/// A node keeps a snapshot for a minute after its last use.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// How often a listing continues from a new snapshot.
const MAX_RESTARTS: u32 = 10;

/// The keys that a listing has returned.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) keys: u64,
    pub(crate) last: Option<Bytes>,
    /// The version that they show.
    pub(crate) at: Version,
}

pub(crate) enum ListingError {
    Request(RequestError),
    /// The version can no longer be read, and the keys so far are not those of the present.
    Changed,
}

pub(crate) struct Listing {
    query: RangeQuery,
    timeout: Duration,
    pages: RangePages,
    pub(crate) progress: Progress,
    /// The keys of `pages` that were returned before, and are only compared.
    known: u64,
    restarts: u32,
    keep_alive: Option<AbortOnDropHandle<()>>,
}

impl Listing {
    /// Continues after `progress`. If its caller blocks on a slow reader, the runtime needs a further thread.
    pub(crate) fn new(query: RangeQuery, progress: Progress, timeout: Duration) -> Self {
        let (pages, known) = (query.clone().pages(), progress.keys);
        Self { query, timeout, pages, progress, known, restarts: 0, keep_alive: None }
    }

    /// The next page. After the loss of its snapshot, a listing reads the newest version from the first key. If that
    /// begins with exactly the keys so far, all pages show it.
    pub(crate) async fn next(&mut self) -> Result<Option<RangeResponse>, ListingError> {
        loop {
            let Some(mut page) = self.fetch().await? else { return Ok(None) };
            let known = page.items.len().min(self.known.try_into().unwrap_or(usize::MAX));
            let (was_known, old) = (self.known > 0, &page.items[..known]);
            self.known -= known as u64;
            let is_aligned = match self.known {
                0 => old.last().is_none_or(|last| Some(&last.key) == self.progress.last.as_ref()),
                _ => page.more,
            };
            let at = self.progress.at;
            if was_known && (!is_aligned || page.at < at || old.iter().any(|item| item.version > at)) {
                return Err(ListingError::Changed);
            }
            page.items.drain(..known);
            if self.known == 0 {
                self.progress.at = page.at;
                self.progress.keys += page.items.len() as u64;
                self.progress.last =
                    page.items.last().map(|item| item.key.clone()).or(self.progress.last.take());
                return Ok(Some(page));
            }
        }
    }

    async fn fetch(&mut self) -> Result<Option<RangeResponse>, ListingError> {
        let mut retries = Retries::new(self.timeout);
        loop {
            match self.pages.next().await.transpose() {
                Ok(page) => {
                    self.keep_alive = self.pages.keeper().map(|keeper| {
                        AbortOnDropHandle::new(tokio::spawn(async move {
                            loop {
                                sleep(KEEP_ALIVE_INTERVAL).await;
                                keeper.touch().await;
                            }
                        }))
                    });
                    return Ok(page);
                }
                Err(error) if self.pages.is_version_lost(&error) && self.restarts < MAX_RESTARTS => {
                    (self.pages, self.known) = (self.query.clone().pages(), self.progress.keys);
                    self.restarts += 1;
                }
                Err(error) if error.is_transient() && retries.wait_for_next().await => {}
                Err(error) => return Err(ListingError::Request(error)),
            }
        }
    }
}

impl From<ListingError> for Failure {
    fn from(error: ListingError) -> Self {
        match error {
            ListingError::Request(error) => error.into(),
            ListingError::Changed => Self::new(
                Code::Other,
                "the version that was being read is gone, and its keys have changed since",
            )
            .advise("run the command again"),
        }
    }
}
