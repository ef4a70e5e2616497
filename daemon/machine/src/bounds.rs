//! The limits on what one transaction examines and changes.

use quorumkv_protocol::{Limit, Rejection};

/// The limits that apply to a transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bounds {
    Usual,
    /// The [widened](Limit::widened) ones, with a bound of its own on the changed keys.
    Large {
        max_keys: u32,
    },
}

impl Bounds {
    /// Checks an amount against a usual limit, or against the one that takes its place.
    pub(crate) fn check(self, limit: Limit, amount: usize) -> Result<(), Rejection> {
        match self {
            Self::Usual => limit.check(amount),
            Self::Large { max_keys } if limit == Limit::ChangedKeys && amount > max_keys as usize => {
                Err(Rejection::LimitExceeded(Limit::LargeKeys))
            }
            Self::Large { .. } => limit.widened().check(amount),
        }
    }
}
