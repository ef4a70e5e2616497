//! The flat form of a transaction behaves as the tree that it encodes, and its limits are exact.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use quorumkv_protocol::range::{RangeOptions, Span};
use quorumkv_protocol::transaction::{Comparison, Operand, Path, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, Limit, Rejection};

/// The naive model of a transaction's step.
#[derive(Clone, Debug)]
enum Tree {
    Leaf(Step),
    If { then: Vec<Self>, otherwise: Vec<Self> },
}

fn flatten(block: &[Tree]) -> Vec<Step> {
    let steps = |tree: &Tree| match tree {
        Tree::Leaf(step) => vec![step.clone()],
        Tree::If { then, otherwise } => {
            let (then, otherwise) = (flatten(then), flatten(otherwise));
            [vec![condition(then.len(), otherwise.len())], then, otherwise].concat()
        }
    };
    block.iter().flat_map(steps).collect()
}

/// Every path through a block: the decision of each condition that it reaches, and its other steps.
fn paths(block: &[Tree]) -> Vec<(Vec<bool>, Vec<Step>)> {
    match block.split_first() {
        None => vec![(Vec::new(), Vec::new())],
        Some((Tree::Leaf(step), rest)) => {
            let prepend = |(decisions, steps)| (decisions, [vec![step.clone()], steps].concat());
            paths(rest).into_iter().map(prepend).collect()
        }
        Some((Tree::If { then, otherwise }, rest)) => {
            let taking = |(holds, branch): (bool, &[Tree])| {
                let prepend = move |(decisions, steps)| ([vec![holds], decisions].concat(), steps);
                paths(&[branch, rest].concat()).into_iter().map(prepend)
            };
            [(true, &**then), (false, &**otherwise)].into_iter().flat_map(taking).collect()
        }
    }
}

fn writes_a_put_key_twice(steps: &[Step]) -> bool {
    let writers = |put: &Bytes| {
        let writes = |step: &&Step| match step {
            Step::Put { key, .. } => key == put,
            Step::Delete { span } => span.contains(put),
            _ => false,
        };
        steps.iter().filter(writes).count()
    };
    steps.iter().any(|step| matches!(step, Step::Put { key, .. } if writers(key) > 1))
}

/// Small trees over so few keys that many of them write one twice.
fn trees() -> impl Strategy<Value = Vec<Tree>> {
    let key = || select(vec!["a", "b", "ba", "c", "d", "e", "f", "g"]);
    let span =
        prop_oneof![key().prop_map(Span::key), (key(), key()).prop_map(|(from, to)| Span::range(from, to))];
    let leaf = prop_oneof![
        3 => key().prop_map(|key| put(key, 0)),
        1 => span.prop_map(|span| Step::Delete { span }),
        2 => key().prop_map(get),
    ];
    let tree = leaf.prop_map(Tree::Leaf).prop_recursive(3, 12, 2, |tree| {
        (vec(tree.clone(), 0..3), vec(tree, 0..3)).prop_map(|(then, otherwise)| Tree::If { then, otherwise })
    });
    vec(tree, 0..4)
}

fn condition(then: usize, otherwise: usize) -> Step {
    Step::If { tests: Vec::new(), then: then.try_into().unwrap(), otherwise: otherwise.try_into().unwrap() }
}

fn put(key: impl Into<Bytes>, value_bytes: usize) -> Step {
    Step::Put { key: key.into(), value: vec![0; value_bytes].into(), lease: None }
}

fn get(key: &'static str) -> Step {
    Step::Get { span: Span::key(key), options: RangeOptions::default() }
}

fn validate(steps: Vec<Step>) -> Result<(), Rejection> {
    Transaction { steps }.validate()
}

proptest! {
    #[test]
    fn a_transaction_is_valid_unless_one_of_its_paths_writes_a_key_twice(block in trees()) {
        let transaction = Transaction { steps: flatten(&block) };
        let has_duplicate = paths(&block).iter().any(|(_, steps)| writes_a_put_key_twice(steps));
        match transaction.validate() {
            Ok(()) => prop_assert!(!has_duplicate),
            Err(Rejection::DuplicateKey { step }) => {
                let names_a_put = matches!(transaction.steps[usize::from(step)], Step::Put { .. });
                prop_assert!(has_duplicate && names_a_put);
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
    }

    #[test]
    fn each_path_has_the_steps_of_the_tree(block in trees()) {
        let transaction = Transaction { steps: flatten(&block) };
        for (decisions, expected) in paths(&block) {
            let mut remaining = decisions.iter().copied();
            let (path, steps) = transaction.resolve(|_| remaining.next().ok_or("a condition too many")).unwrap();
            prop_assert_eq!(remaining.next(), None);
            prop_assert_eq!(path, Path(decisions.iter().rev().fold(0, |bits, &holds| bits << 1 | u64::from(holds))));
            prop_assert!(steps.iter().copied().eq(&expected));
            prop_assert_eq!(transaction.steps_on(path), steps);
        }
    }
}

#[test]
fn a_branch_must_fit_in_the_block_around_it() {
    for steps in [
        vec![condition(1, 0)],
        vec![condition(1, 1), get("a")],
        vec![condition(1, 1), condition(1, 0), get("a")],
        vec![Step::If { tests: Vec::new(), then: u32::MAX, otherwise: u32::MAX }, get("a")],
    ] {
        assert_eq!(validate(steps), Err(Rejection::MalformedTransaction));
    }
}

#[test]
fn each_limit_is_permitted_and_one_more_is_not() {
    let check = |limit: Limit, steps: &dyn Fn(usize) -> Vec<Step>| {
        let bound = usize::try_from(limit.value()).unwrap();
        assert_eq!(validate(steps(bound)), Ok(()), "{limit}");
        assert_eq!(validate(steps(bound + 1)), Err(Rejection::LimitExceeded(limit)));
    };
    let test = Test { span: Span::key("a"), comparison: Comparison::Equal, operand: Operand::Count(0) };
    let leased = |n| Step::Put { key: vec![1; n].into(), value: Bytes::new(), lease: Some(LeaseId::new(1)) };
    check(Limit::Steps, &|n| vec![get("a"); n]);
    check(Limit::Tests, &|n| vec![Step::If { tests: vec![test.clone(); n], then: 0, otherwise: 0 }]);
    check(Limit::Nesting, &|n| (0..n).rev().map(|inner| condition(inner, 0)).collect());
    check(Limit::Conditions, &|n| vec![condition(0, 0); n]);
    check(Limit::KeyBytes, &|n| vec![put(vec![1; n], 0)]);
    check(Limit::TrackedKeyBytes, &|n| vec![leased(n)]);
    check(Limit::ValueBytes, &|n| vec![put("a", n)]);
    check(Limit::TransactionBytes, &|n| vec![put("a", n / 2 - 1), put("b", n - n / 2 - 1)]);
}

#[test]
fn the_last_condition_of_the_longest_path_is_remembered() {
    let mut steps = vec![condition(0, 0); 63];
    steps.extend([condition(1, 1), get("then"), get("otherwise")]);
    let transaction = Transaction { steps };
    assert_eq!(transaction.steps_on(Path(1 << 63)), [&get("then")]);
    assert_eq!(transaction.steps_on(Path(u64::MAX >> 1)), [&get("otherwise")]);
}
