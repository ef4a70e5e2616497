//! Operations on single keys. A key's `mod_revision` is its native version, so both ports share one history.

use quorumkv_checker::transactional::Reply;
use quorumkv_checker::{Action, Outcome};
use quorumkv_etcd::messages::response_op::Response;
use quorumkv_etcd::messages::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest,
};

use super::{EtcdApi, translate};
use crate::padding::{padded, without_padding};

impl EtcdApi {
    pub(crate) async fn execute(&self, key: &str, action: &Action) -> Outcome {
        match self.try_execute(key.to_owned(), action).await {
            Ok(outcome) => outcome,
            Err(Reply::Unknown) if *action != Action::Get => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        }
    }

    async fn try_execute(&self, key: String, action: &Action) -> Result<Outcome, Reply> {
        Ok(match action {
            Action::Get => match self.call(RangeRequest::key(key), None).await?.kvs.first() {
                Some(found) => Outcome::Found {
                    value: without_padding(&found.value),
                    version: found.mod_revision.cast_unsigned(),
                },
                None => Outcome::Absent,
            },
            Action::Put { value } => {
                applied(self.call(PutRequest::new(key, padded(value)), None).await?.header.as_ref())
            }
            Action::Delete => {
                let response = self.call(DeleteRangeRequest::key(key), None).await?;
                if response.deleted == 0 { Outcome::Absent } else { applied(response.header.as_ref()) }
            }
            Action::CompareAndSet { expected, value } => self.update(key, *expected, value).await?,
        })
    }

    /// The transaction with which Kubernetes updates an object.
    async fn update(&self, key: String, expected: u64, value: &str) -> Result<Outcome, Reply> {
        let request = TxnRequest {
            compare: vec![Compare::mod_revision(key.clone(), expected.cast_signed())],
            success: vec![PutRequest::new(key.clone(), padded(value)).into()],
            failure: vec![RangeRequest::key(key).into()],
        };
        let response = self.call(request, None).await?;
        match (response.succeeded, response.responses.first().and_then(|first| first.response.as_ref())) {
            (true, Some(Response::ResponsePut(_))) => Ok(applied(response.header.as_ref())),
            (false, Some(Response::ResponseRange(range))) => Ok(Outcome::Mismatch {
                actual: range.kvs.first().map_or(0, |kv| kv.mod_revision.cast_unsigned()),
            }),
            _ => panic!("the response fits neither branch: {response:?}"),
        }
    }
}

fn applied(header: Option<&ResponseHeader>) -> Outcome {
    Outcome::Applied { version: translate::version(header) }
}
