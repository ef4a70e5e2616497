//! Transactions: conditions, writes and reads over many keys, executed atomically (docs/design/transactions.md).
//!
//! All tests see the state before the transaction, including the tests of nested conditions. A get sees the
//! writes of the steps before it.

mod validate;

use std::cmp::Ordering;
use std::convert::Infallible;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::ids::{LeaseId, Version};
use crate::range::{KeyValue, Projection, RangeOptions, RangeResult, Span};

pub use crate::outcome::Path;

/// A sequence of steps. It is a flat list in pre-order, so that decoding and evaluating it need no recursion.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Transaction {
    /// The steps.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub steps: Vec<Step>,
}

/// One step of a transaction. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step {
    /// A condition. The steps of its two branches follow it.
    If {
        /// The tests, all of which must hold. With none, the condition holds.
        #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
        tests: Vec<Test>,
        /// The number of steps that are executed if it holds, including those of nested conditions.
        then: u32,
        /// The number of steps after those, which are executed otherwise.
        otherwise: u32,
    },
    /// Set a key.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// Its new lease. `None` detaches it from the lease that it had.
        lease: Option<LeaseId>,
    },
    /// Delete keys.
    Delete {
        /// The keys.
        span: Span,
    },
    /// Read keys. In a transaction that writes, it needs history.
    Get {
        /// The keys.
        span: Span,
        /// The options.
        options: RangeOptions,
    },
    /// Put a key that exists, and keep its value, its lease, or both. If it is absent, the transaction is rejected.
    Update {
        /// The key.
        key: Bytes,
        /// Its new value. `None` keeps the value that it has.
        value: Option<Bytes>,
        /// Its new lease.
        lease: LeaseUpdate,
    },
    /// Reject the transaction unless the history has this version. Like a write, it is decided by the leader.
    RequireVersion {
        /// A version from the compaction mark up to the one before the transaction.
        version: Version,
    },
}

/// What a [`Step::Update`] does to the lease of its key. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaseUpdate {
    /// The key keeps the lease that it has, if any.
    Keep,
    /// The key gets this lease, or with `None` is detached.
    Set(Option<LeaseId>),
}

/// A comparison that must hold for every key in a span.
///
/// If the span has no keys, the comparison is made once with an absent key, whose version, creation and count are
/// zero and which has no lease. A test of the value of an absent key never holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Test {
    /// The keys.
    pub span: Span,
    /// How the field of a key must compare with the operand.
    pub comparison: Comparison,
    /// The field, and the value to compare it with.
    pub operand: Operand,
}

/// How a field must compare with an operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Comparison {
    /// `field == operand`
    Equal,
    /// `field != operand`
    NotEqual,
    /// `field < operand`
    Less,
    /// `field > operand`
    Greater,
}

/// A field of [`KeyValue`], and a value for it. Variants are stable: their order is the
/// wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operand {
    /// The version of the last put.
    Version(Version),
    /// The version of the creation. Unless the operand is zero, it needs history.
    Created(Version),
    /// The number of puts since the creation. Unless the operand is zero, it needs history.
    Count(u64),
    /// The lease. Ids are ordered as signed numbers, and no lease as zero.
    Lease(Option<LeaseId>),
    /// The value, compared by bytes.
    Value(Bytes),
}

/// The result of a transaction that only reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TransactionResult {
    /// The version that was read.
    pub at: Version,
    /// The branches that it took.
    pub path: Path,
    /// The results of the gets on that path, in order. They share the size of one response: those that do not fit
    /// have [`more`](RangeResult::more) set.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub reads: Vec<RangeResult>,
}

impl Transaction {
    /// Whether it has only conditions and gets, and so needs no leader.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.steps.iter().all(|step| matches!(step, Step::If { .. } | Step::Get { .. }))
    }

    /// Whether any branch reads.
    #[must_use]
    pub fn has_gets(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Get { .. }))
    }

    /// The tests of all conditions.
    pub fn tests(&self) -> impl Iterator<Item = &Test> {
        self.steps.iter().flat_map(|step| match step {
            Step::If { tests, .. } => tests.as_slice(),
            _ => &[],
        })
    }

    /// Follows one path through a [valid](Self::validate) transaction: `holds` decides each condition that is
    /// reached. Returns the path, and its other steps in order.
    ///
    /// # Errors
    /// The first error of `holds`.
    pub fn resolve<E>(
        &self,
        mut holds: impl FnMut(&[Test]) -> Result<bool, E>,
    ) -> Result<(Path, Vec<&Step>), E> {
        let (mut path, mut conditions, mut taken) = (Path::default(), 0, Vec::new());
        // The second branches of the conditions that held, innermost last.
        let mut skipped: Vec<Range<usize>> = Vec::new();
        let mut next = 0;
        loop {
            while let Some(branch) = skipped.pop_if(|branch| branch.start == next) {
                next = branch.end;
            }
            let Some(step) = self.steps.get(next) else { return Ok((path, taken)) };
            next += 1;
            let Step::If { tests, then, otherwise } = step else {
                taken.push(step);
                continue;
            };
            let second = next + *then as usize;
            if holds(tests)? {
                path.0 |= 1_u64.checked_shl(conditions).unwrap_or(0);
                skipped.push(second..second + *otherwise as usize);
            } else {
                next = second;
            }
            conditions += 1;
        }
    }

    /// The steps besides conditions on a path through a [valid](Self::validate) transaction, in order.
    #[must_use]
    pub fn steps_on(&self, path: Path) -> Vec<&Step> {
        let mut conditions = 0;
        let Ok((_, steps)) = self.resolve::<Infallible>(|_| {
            conditions += 1;
            Ok(path.held(conditions - 1))
        });
        steps
    }

    /// The lengths of its longest key and of its longest value.
    #[must_use]
    pub fn lengths(&self) -> (usize, usize) {
        let steps = self.steps.iter().map(|step| match step {
            Step::Put { key, value, .. } => (key.len(), value.len()),
            Step::Delete { span } | Step::Get { span, .. } => (span.key_length(), 0),
            Step::Update { key, value, .. } => (key.len(), value.as_ref().map_or(0, Bytes::len)),
            Step::If { .. } | Step::RequireVersion { .. } => (0, 0),
        });
        let tests = self.tests().map(|test| (test.span.key_length(), test.operand.bytes()));
        steps.chain(tests).fold((0, 0), |longest, (key, value)| (longest.0.max(key), longest.1.max(value)))
    }

    /// The bytes of all keys and values that it carries.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let steps = self.steps.iter().map(|step| match step {
            Step::Put { key, value, .. } => key.len() + value.len(),
            Step::Delete { span } | Step::Get { span, .. } => span.bytes(),
            Step::Update { key, value, .. } => key.len() + value.as_ref().map_or(0, Bytes::len),
            Step::If { .. } | Step::RequireVersion { .. } => 0,
        });
        steps.chain(self.tests().map(|test| test.span.bytes() + test.operand.bytes())).sum()
    }
}

impl Step {
    /// The key that this step puts or updates.
    #[must_use]
    pub const fn put_key(&self) -> Option<&Bytes> {
        match self {
            Self::Put { key, .. } | Self::Update { key, .. } => Some(key),
            Self::If { .. } | Self::Delete { .. } | Self::Get { .. } | Self::RequireVersion { .. } => None,
        }
    }
}

impl LeaseUpdate {
    /// The new lease of a key that has this one.
    #[must_use]
    pub const fn apply(self, previous: Option<LeaseId>) -> Option<LeaseId> {
        match self {
            Self::Keep => previous,
            Self::Set(lease) => lease,
        }
    }
}

impl Test {
    /// The part of each key that it examines.
    #[must_use]
    pub const fn projection(&self) -> Projection {
        if matches!(self.operand, Operand::Value(_)) { Projection::Values } else { Projection::Keys }
    }

    /// Whether it holds for one key of its span, or for an absent key.
    #[must_use]
    pub fn holds_for(&self, item: Option<&KeyValue>) -> bool {
        let rank = |lease: Option<LeaseId>| (lease.map_or(0, |id| id.get().cast_signed()), lease.is_some());
        let ordering = match (&self.operand, item) {
            (Operand::Version(version), _) => item.map_or(Version::ZERO, |item| item.version).cmp(version),
            (Operand::Created(version), _) => item.map_or(Version::ZERO, |item| item.created).cmp(version),
            (Operand::Count(count), _) => item.map_or(0, |item| item.count).cmp(count),
            (Operand::Lease(lease), _) => rank(item.and_then(|item| item.lease)).cmp(&rank(*lease)),
            (Operand::Value(value), Some(item)) => item.value.cmp(value),
            (Operand::Value(_), None) => return false,
        };
        match self.comparison {
            Comparison::Equal => ordering == Ordering::Equal,
            Comparison::NotEqual => ordering != Ordering::Equal,
            Comparison::Less => ordering == Ordering::Less,
            Comparison::Greater => ordering == Ordering::Greater,
        }
    }
}

impl Operand {
    const fn bytes(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Version(_) | Self::Created(_) | Self::Count(_) | Self::Lease(_) => 0,
        }
    }
}
