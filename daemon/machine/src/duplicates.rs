//! The check for duplicate keys on the path of a large transaction.
//!
//! etcd serves some transactions in which one key could be both put and deleted, so the branches of a large one are
//! not checked beforehand. An entry changes each key once. That can express a delete before a put, but not the reverse:
//! a new key would be left without any change.

use std::collections::BTreeMap;

use quorumkv_protocol::Rejection;
use quorumkv_protocol::transaction::{Step, Transaction};

/// Rejects a path through the transaction that puts a key, and then puts or deletes it.
pub(crate) fn check(transaction: &Transaction, path: &[&Step]) -> Result<(), Rejection> {
    let mut puts = BTreeMap::<&[u8], &Step>::new();
    for &step in path {
        let earlier = match step {
            Step::Put { key, .. } | Step::Update { key, .. } => puts.insert(key, step),
            Step::Delete { span } if !span.is_empty() => {
                puts.range::<[u8], _>(span.bounds()).next().map(|(_, put)| *put)
            }
            _ => None,
        };
        if let Some(put) = earlier {
            let index = transaction.steps.iter().take_while(|step| !std::ptr::eq(*step, put)).count();
            return Err(Rejection::DuplicateKey { step: u16::try_from(index).expect("steps are limited") });
        }
    }
    Ok(())
}
