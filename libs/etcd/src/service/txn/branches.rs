//! The branches that a logged transaction has taken.
//!
//! Its entry has room for 64 conditions. All comparisons see the keys before the transaction, so the node that responds
//! can decide those of a longer one again, from its history.

use quorumkv_protocol::transaction::Path;

use super::plan::{is_condition, requests};
use crate::messages::TxnRequest;
use crate::messages::request_op::Request;
use crate::status::Status;

/// Whether each condition that was reached has held.
#[derive(Clone, Debug)]
pub(super) enum Branches {
    Logged(Path),
    Replayed(Vec<bool>),
}

impl Branches {
    /// `holds` decides each condition that is reached.
    pub(super) fn replayed(
        request: &TxnRequest,
        holds: impl Fn(&TxnRequest) -> Result<bool, Status>,
    ) -> Result<Self, Status> {
        let mut decided = Vec::new();
        walk(request, &mut |condition| holds(condition).inspect(|&held| decided.push(held)))?;
        Ok(Self::Replayed(decided))
    }

    /// Decides the transactions that are reached, in order, as the leader did.
    pub(super) fn follow(&self) -> impl FnMut(&TxnRequest) -> bool {
        let mut conditions = (0..).map(move |condition: u32| match self {
            Self::Logged(path) => path.held(condition),
            Self::Replayed(decided) => decided[condition as usize],
        });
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
