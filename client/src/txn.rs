//! Builds transactions.

use bytes::Bytes;
use quorumkv_protocol::range::{RangeOptions, Span};
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, Version};

/// A transaction: if all tests hold, the operations of one branch are executed, otherwise those of the other.
/// [`Client::txn`](crate::Client::txn) executes it.
///
/// All tests see the state before the transaction, including those of nested transactions. A get sees the writes
/// before it.
///
/// ```
/// use quorumkv_client::{Compare, Op, Span, Txn};
///
/// let txn = Txn::new()
///     .when([Compare::value("job/state").equals("running"), Compare::absent("job/cancelled")])
///     .then([Op::put("job/state", "done"), Op::delete(Span::prefix("job/tasks/"))])
///     .otherwise([Op::put("job/conflict", "1")]);
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use = "a transaction does nothing until it is passed to `Client::txn`"]
pub struct Txn {
    tests: Vec<Test>,
    then: Vec<Step>,
    otherwise: Vec<Step>,
}

impl Txn {
    /// An empty transaction. Without tests, its condition holds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds tests, all of which must hold. [`Compare`] builds them.
    pub fn when(mut self, tests: impl IntoIterator<Item = Test>) -> Self {
        self.tests.extend(tests);
        self
    }

    /// Adds operations that are executed if the tests hold.
    pub fn then(mut self, operations: impl IntoIterator<Item = Op>) -> Self {
        self.then.extend(operations.into_iter().flat_map(|operation| operation.steps));
        self
    }

    /// Adds operations that are executed if a test fails.
    pub fn otherwise(mut self, operations: impl IntoIterator<Item = Op>) -> Self {
        self.otherwise.extend(operations.into_iter().flat_map(|operation| operation.steps));
        self
    }
}

impl From<Txn> for Transaction {
    fn from(txn: Txn) -> Self {
        // A leading condition decides `succeeded`, so that of a nested transaction must not take its place.
        let is_plain = txn.tests.is_empty()
            && txn.otherwise.is_empty()
            && !matches!(txn.then.first(), Some(Step::If { .. }));
        Self { steps: if is_plain { txn.then } else { Op::from(txn).steps } }
    }
}

/// An operation in a branch of a [`Txn`]. `Op::from` nests a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct Op {
    steps: Vec<Step>,
}

impl Op {
    /// Sets a key, and detaches it from any lease.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Step::Put { key: key.into(), value: value.into(), lease: None }.into()
    }

    /// Sets a key that is deleted when the lease ends.
    pub fn put_with_lease(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: LeaseId) -> Self {
        Step::Put { key: key.into(), value: value.into(), lease: Some(lease) }.into()
    }

    /// Deletes a key, or all keys of a span.
    pub fn delete(keys: impl IntoSpan) -> Self {
        Step::Delete { span: keys.into_span() }.into()
    }

    /// Reads a key, or the keys of a span. In a transaction that also writes, this needs history.
    pub fn get(keys: impl IntoSpan) -> Self {
        Self::get_with(keys, RangeOptions::default())
    }

    /// As [`get`](Self::get), with a limit, an order or a projection.
    pub fn get_with(keys: impl IntoSpan, options: RangeOptions) -> Self {
        Step::Get { span: keys.into_span(), options }.into()
    }
}

impl From<Step> for Op {
    fn from(step: Step) -> Self {
        Self { steps: vec![step] }
    }
}

impl From<Txn> for Op {
    fn from(Txn { tests, then, otherwise }: Txn) -> Self {
        // Validation rejects far shorter branches.
        let length = |branch: &[Step]| u32::try_from(branch.len()).unwrap_or(u32::MAX);
        let condition = Step::If { tests, then: length(&then), otherwise: length(&otherwise) };
        Self { steps: [condition].into_iter().chain(then).chain(otherwise).collect() }
    }
}

/// Builds the tests of a [`Txn`].
///
/// A test of a span must hold for each of its keys. An absent key, or an empty span, has version, creation and
/// count zero, and no lease. A test of its value never holds.
#[derive(Clone, Copy, Debug)]
pub enum Compare {}

impl Compare {
    /// Holds if the key exists, or if the span has a key.
    pub fn exists(keys: impl IntoSpan) -> Test {
        Self::version(keys).greater_than(Version::ZERO)
    }

    /// Holds if the key does not exist, or if the span has no key.
    pub fn absent(keys: impl IntoSpan) -> Test {
        Self::version(keys).equals(Version::ZERO)
    }

    /// The version of the last put: etcd's `mod_revision`.
    pub fn version(keys: impl IntoSpan) -> Field<Version> {
        Field { span: keys.into_span(), operand: Operand::Version }
    }

    /// The version of the creation: etcd's `create_revision`. Unless it is compared with zero, this needs history.
    pub fn created(keys: impl IntoSpan) -> Field<Version> {
        Field { span: keys.into_span(), operand: Operand::Created }
    }

    /// The number of puts since the creation: etcd's `version`. Unless it is compared with zero, this needs
    /// history.
    pub fn count(keys: impl IntoSpan) -> Field<u64> {
        Field { span: keys.into_span(), operand: Operand::Count }
    }

    /// The lease.
    pub fn lease(keys: impl IntoSpan) -> Field<Option<LeaseId>> {
        Field { span: keys.into_span(), operand: Operand::Lease }
    }

    /// The value, compared by bytes.
    pub fn value(keys: impl IntoSpan) -> Field<Bytes> {
        Field { span: keys.into_span(), operand: Operand::Value }
    }
}

/// A field of some keys, which a comparison turns into a [`Test`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Field<T> {
    span: Span,
    operand: fn(T) -> Operand,
}

impl<T> Field<T> {
    /// `field == operand`
    pub fn equals(self, operand: impl Into<T>) -> Test {
        self.compare(Comparison::Equal, operand)
    }

    /// `field != operand`
    pub fn differs_from(self, operand: impl Into<T>) -> Test {
        self.compare(Comparison::NotEqual, operand)
    }

    /// `field < operand`
    pub fn less_than(self, operand: impl Into<T>) -> Test {
        self.compare(Comparison::Less, operand)
    }

    /// `field > operand`
    pub fn greater_than(self, operand: impl Into<T>) -> Test {
        self.compare(Comparison::Greater, operand)
    }

    fn compare(self, comparison: Comparison, operand: impl Into<T>) -> Test {
        Test { span: self.span, comparison, operand: (self.operand)(operand.into()) }
    }
}

/// A [`Span`], or one key.
pub trait IntoSpan {
    /// The span.
    fn into_span(self) -> Span;
}

impl IntoSpan for Span {
    fn into_span(self) -> Span {
        self
    }
}

impl<K: AsRef<[u8]> + ?Sized> IntoSpan for &K {
    fn into_span(self) -> Span {
        Span::key(Bytes::copy_from_slice(self.as_ref()))
    }
}

impl IntoSpan for Bytes {
    fn into_span(self) -> Span {
        Span::key(self)
    }
}

impl IntoSpan for String {
    fn into_span(self) -> Span {
        Span::key(self)
    }
}

impl IntoSpan for Vec<u8> {
    fn into_span(self) -> Span {
        Span::key(self)
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::transaction::Path;

    use super::*;

    fn keys_put(transaction: &Transaction, path: u64) -> Vec<Bytes> {
        let key = |step: &Step| if let Step::Put { key, .. } = step { Some(key.clone()) } else { None };
        transaction.steps_on(Path(path)).into_iter().filter_map(key).collect()
    }

    #[test]
    fn nested_transactions_keep_their_branches() {
        let inner =
            Txn::new().when([Compare::exists("i")]).then([Op::put("a", "")]).otherwise([Op::put("b", "")]);
        let outer = Txn::new().when([Compare::absent("o")]).then([inner.into(), Op::put("c", "")]);
        let transaction = Transaction::from(outer.otherwise([Op::put("d", "")]));
        assert_eq!(transaction.validate(), Ok(()));
        assert_eq!(keys_put(&transaction, 0b11), ["a", "c"]);
        assert_eq!(keys_put(&transaction, 0b01), ["b", "c"]);
        assert_eq!(keys_put(&transaction, 0b00), ["d"]);
    }

    #[test]
    fn a_transaction_without_tests_has_a_condition_only_before_a_nested_one() {
        assert_eq!(Transaction::from(Txn::new().then([Op::put("a", "")])).steps.len(), 1);
        let nested = Txn::new().when([Compare::exists("a")]);
        let steps = Transaction::from(Txn::new().then([nested.into()])).steps;
        assert_eq!(steps[0], Step::If { tests: Vec::new(), then: 1, otherwise: 0 });
    }
}
