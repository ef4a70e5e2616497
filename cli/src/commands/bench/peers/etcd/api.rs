//! Transactions, watches and leases of etcd, for `kvctl bench api`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_etcd::messages::{
    Compare, LeaseGrantRequest, PutRequest, ResponseHeader, TxnRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use quorumkv_etcd::status::{Code, Status};

use super::{Kv, failure};
use crate::commands::bench::api::{Store, Watchers};
use crate::exit::Failure;

impl Kv {
    async fn stream(
        &self,
        prefixes: Vec<Bytes>,
        first: usize,
        watchers: &Watchers,
    ) -> Result<Infallible, Status> {
        // The sender stays open, since etcd cancels the watches when the requests end.
        let (mut sender, mut responses) = self.client.stream::<WatchRequest>().await?;
        let create = async {
            for prefix in prefixes {
                sender.send(WatchCreateRequest::prefix(prefix).into()).await?;
            }
            Ok(())
        };
        let receive = async {
            while let Some(response) = responses.next().await? {
                let WatchResponse { watch_id, created, canceled, cancel_reason, events, .. } = response;
                if canceled {
                    return Err(Status::new(Code::Canceled, cancel_reason));
                }
                if created {
                    watchers.confirm();
                }
                // etcd numbers the watches of a stream from 0.
                if let Ok(index) = usize::try_from(watch_id) {
                    let keys = events.iter().filter_map(|event| event.kv.as_ref());
                    watchers.deliver(
                        first + index,
                        keys.map(|kv| (kv.mod_revision.cast_unsigned(), &kv.value[..])),
                    );
                }
            }
            Err(Status::new(Code::Unavailable, "the watch stream was closed"))
        };
        tokio::try_join!(biased; receive, create).map(|(never, ())| never)
    }
}

impl Store for Kv {
    async fn put(&self, key: Bytes, value: Bytes) -> Result<u64, Failure> {
        Ok(revision(self.request(PutRequest::new(key, value)).await?.header.as_ref()))
    }

    async fn compare_and_put(&self, key: Bytes, expected: u64, value: Bytes) -> Result<Option<u64>, Failure> {
        let compare = vec![Compare::mod_revision(key.clone(), expected.cast_signed())];
        let request =
            TxnRequest { compare, success: vec![PutRequest::new(key, value).into()], failure: Vec::new() };
        let response = self.request(request).await?;
        Ok(response.succeeded.then(|| revision(response.header.as_ref())))
    }

    async fn grant(&self, ttl: Duration) -> Result<(), Failure> {
        self.request(LeaseGrantRequest::new(ttl.as_secs().cast_signed())).await.map(drop)
    }

    async fn watch(
        &self,
        prefixes: Vec<Bytes>,
        first: usize,
        watchers: Arc<Watchers>,
    ) -> Result<Infallible, Failure> {
        self.stream(prefixes, first, &watchers).await.map_err(|status| failure(&self.endpoint, &status))
    }
}

fn revision(header: Option<&ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.revision.cast_unsigned())
}
