//! The client as the store of `quorumkv_keys`.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_client::{
    Client, LeaseId, RangeResult, ReadPoint, Rejection, RequestError, Span, Transaction, Version,
};
use quorumkv_keys::rights::WriteRights;
use quorumkv_keys::store::{Conflict, Store, StoreError, StoreResult};

use crate::exit::{Code, Failure};

pub(super) struct ClientStore(pub(super) Client);

impl ClientStore {
    /// Fails unless the user may write the key.
    pub(super) async fn require_write(&self, key: &Bytes) -> Result<(), Failure> {
        check_write(&self.0.whoami().await?.into(), &Span::Key(key.clone()))
    }
}

impl Store for ClientStore {
    type Failure = Failure;

    async fn query(
        &self,
        gets: Transaction,
        at: ReadPoint,
    ) -> StoreResult<(Version, Vec<RangeResult>), Self> {
        let response = self.0.query(gets, at).await.map_err(store_error)?;
        Ok((response.version, response.reads))
    }

    async fn commit(&self, transaction: Transaction) -> StoreResult<Option<Version>, Self> {
        let response = self.0.txn(transaction).await.map_err(store_error)?;
        Ok(response.succeeded.then_some(response.version))
    }

    async fn ttl(&self, lease: LeaseId) -> StoreResult<Option<u64>, Self> {
        Ok(self.0.time_to_live(lease).await.map_err(store_error)?.map(|status| status.ttl_ms))
    }

    async fn grant(&self, ttl_ms: u64) -> StoreResult<LeaseId, Self> {
        self.0.grant(Duration::from_millis(ttl_ms)).await.map_err(store_error)
    }
}

impl From<StoreError<Self>> for Failure {
    fn from(error: StoreError<Self>) -> Self {
        match error {
            StoreError::Rejected(reason) => Self::rejected(reason, reason.to_string()),
            StoreError::Conflict(conflict) => conflict.into(),
            StoreError::Failed(failure) => failure,
        }
    }
}

impl From<Conflict> for Failure {
    fn from(conflict: Conflict) -> Self {
        Self::new(Code::PreconditionFailed, conflict.to_string()).advise(match conflict {
            Conflict::Exists(_) => "nothing changed; --overwrite replaces existing keys",
            Conflict::Leased(_) => "nothing changed; if it may, add --keep-leases",
            Conflict::Changed => "nothing was written; check the keys, and retry",
        })
    }
}

/// Fails as a write of these keys would.
pub(crate) fn check_write(rights: &WriteRights, span: &Span) -> Result<(), Failure> {
    rights.check(span).map_err(|denial| Failure::rejected(Rejection::NotPermitted, denial.to_string()))
}

fn store_error(error: RequestError) -> StoreError<Failure> {
    error.rejection().map_or_else(|| StoreError::Failed(error.into()), StoreError::Rejected)
}
