//! The history of keys: its settings, and the changes of one key.

use bytes::Bytes;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::history::{HistoryPage, HistoryRequest, HistoryStatus, Retention};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::{Request, Response, Version};

use crate::client::Client;
use crate::client::request::RequestError;

impl Client {
    /// Turns history on for the whole cluster, or changes its retention. Returns a version from which on it is kept.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn enable_history(&self, retention: Retention) -> Result<Version, RequestError> {
        Ok(self.command(Command::SetHistory(Some(retention))).await?.version)
    }

    /// Turns history off for the whole cluster, and discards it. Returns the cluster's version.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn disable_history(&self) -> Result<Version, RequestError> {
        Ok(self.command(Command::SetHistory(None)).await?.version)
    }

    /// Discards the history before `version`. Returns the cluster's version.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if history is off, or if the version is compacted or in the future.
    pub async fn compact(&self, version: Version) -> Result<Version, RequestError> {
        Ok(self.command(Command::Compact { version }).await?.version)
    }

    /// Reads the settings and the size of the history, and the newest version.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn history_status(&self) -> Result<HistoryStatus, RequestError> {
        match self.request(Request::HistoryStatus).await? {
            (_, Response::HistoryStatus(status)) => Ok(status),
            (endpoint, _) => Err(RequestError::unexpected_answer(endpoint)),
        }
    }

    /// Reads one page of the changes of a key, newest first: at most `limit`, unless that is zero. For the next
    /// page, pass the version of the last change as `before`.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if history is off.
    pub async fn key_history(
        &self,
        key: impl Into<Bytes>,
        before: Option<Version>,
        limit: u32,
    ) -> Result<HistoryPage, RequestError> {
        let key = key.into();
        Span::key(key.clone()).validate()?;
        match self.request(Request::History(HistoryRequest { key, before, limit })).await? {
            // An empty page with `more` set has no version to continue from.
            (_, Response::History(page)) if !page.more || !page.events.is_empty() => Ok(page),
            (endpoint, _) => Err(RequestError::unexpected_answer(endpoint)),
        }
    }
}
