//! The branches that a logged transaction has taken.
//!
//! Its entry records the first 64 conditions. All comparisons see the keys before the transaction, so the node that
//! responds decides any further ones again, from its history.

use quorumkv_protocol::transaction::Path;

use super::plan::{is_condition, requests};
use crate::messages::TxnRequest;
use crate::messages::request_op::Request;
use crate::status::Status;

/// The conditions that a [`Path`] records.
const LOGGED: u32 = u64::BITS;

/// Whether each condition that was reached has held.
#[derive(Clone, Debug)]
pub(super) struct Branches {
    logged: Path,
    further: Vec<bool>,
}

impl Branches {
    /// `None` if the transaction has reached more conditions than its path records.
    pub(super) fn logged(request: &TxnRequest, path: Path) -> Option<Self> {
        Self::replayed(request, path, |_| Err(Status::OUTCOME_UNKNOWN)).ok()
    }

    /// `holds` decides the conditions that the path does not record.
    pub(super) fn replayed(
        request: &TxnRequest,
        path: Path,
        holds: impl Fn(&TxnRequest) -> Result<bool, Status>,
    ) -> Result<Self, Status> {
        let (mut reached, mut further) = (0, Vec::new());
        walk(request, &mut |condition| {
            reached += 1;
            if reached <= LOGGED {
                return Ok(path.held(reached - 1));
            }
            holds(condition).inspect(|&held| further.push(held))
        })?;
        Ok(Self { logged: path, further })
    }

    /// Decides the transactions that are reached, in order, as the leader did.
    pub(super) fn follow(&self) -> impl FnMut(&TxnRequest) -> bool {
        let logged = (0..LOGGED).map(|condition| self.logged.held(condition));
        let mut conditions = logged.chain(self.further.iter().copied());
        move |request| !is_condition(request) || conditions.next() == Some(true)
    }
}

fn walk(
    request: &TxnRequest,
    holds: &mut impl FnMut(&TxnRequest) -> Result<bool, Status>,
) -> Result<(), Status> {
    let succeeds = !is_condition(request) || holds(request)?;
    requests(if succeeds { &request.success } else { &request.failure }).try_for_each(|request| match request
    {
        Request::RequestTxn(nested) => walk(nested, holds),
        Request::RequestRange(_) | Request::RequestPut(_) | Request::RequestDeleteRange(_) => Ok(()),
    })
}
