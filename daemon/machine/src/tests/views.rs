use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use proptest::collection::{btree_map, btree_set};
use proptest::prelude::*;
use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeOptions, RangeResult, Span};

use super::{State, item};
use crate::{KeyView, ResponseBudget, Visitor, read_range, scan_layered};

proptest! {
    #[test]
    fn a_layered_scan_is_a_scan_of_the_changed_keys_and_stops_when_told(
        below in btree_set(0..12u8, 0..8),
        changes in btree_map(0..12u8, any::<bool>(), 0..8),
        is_descending: bool,
        wanted in 1..14usize,
    ) {
        let below: State = below.into_iter().map(|key| item(vec![key], "old")).collect();
        let change = |(key, is_put): (u8, bool)| (Bytes::from(vec![key]), is_put.then(|| item(vec![key], "new")));
        let mut changes: Vec<_> = changes.into_iter().map(change).collect();
        let mut merged: BTreeMap<_, _> = below.keys.iter().map(|(key, item)| (key.clone(), Some(item.clone()))).collect();
        merged.extend(changes.clone());
        let mut expected: Vec<KeyValue> = merged.into_values().flatten().collect();
        if is_descending {
            expected.reverse();
            changes.reverse();
        }
        expected.truncate(wanted);

        let (order, mut found) = (if is_descending { Order::Descending } else { Order::Ascending }, Vec::new());
        let scan = |visit: Visitor| below.scan(&Span::ALL, order, Projection::Values, visit);
        scan_layered(order, changes.into_iter(), scan, &mut |item| {
            found.push(item);
            if found.len() == wanted { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .expect("the state is readable");
        prop_assert_eq!(found, expected);
    }
}

/// Reads the keys `a`, `b` and `c`, each with the value `v`.
fn read(options: RangeOptions, budget: &mut ResponseBudget) -> RangeResult {
    let state: State = ["a", "b", "c"].into_iter().map(|key| item(key, "v")).collect();
    read_range(&state, &Span::ALL, options, budget).expect("the state is readable")
}

fn result(keys: &[&'static str], value: &'static str, more: bool) -> RangeResult {
    RangeResult { items: keys.iter().map(|&key| item(key, value)).collect(), count: keys.len() as u64, more }
}

#[test]
fn a_range_has_more_only_if_its_limit_cuts_it() {
    let mut budget = ResponseBudget::PAGE;
    let limited = |limit| RangeOptions { limit, ..RangeOptions::default() };
    assert_eq!(read(limited(2), &mut budget), result(&["a", "b"], "v", true));
    assert_eq!(read(limited(3), &mut budget), result(&["a", "b", "c"], "v", false));
    let last_key = RangeOptions { limit: 1, order: Order::Descending, projection: Projection::Keys };
    assert_eq!(read(last_key, &mut budget), result(&["c"], "", true));
}

#[test]
fn a_count_ignores_the_limit_and_the_budget() {
    let count = RangeOptions { limit: 1, order: Order::Ascending, projection: Projection::Count };
    assert_eq!(
        read(count, &mut ResponseBudget::new(0, 0)),
        RangeResult { count: 3, ..RangeResult::default() }
    );
}

#[test]
fn ranges_share_a_budget_in_which_the_first_key_always_fits() {
    let (all, mut no_bytes, mut four_keys) =
        (RangeOptions::default(), ResponseBudget::new(0, 10), ResponseBudget::new(1000, 4));
    assert_eq!(read(all, &mut no_bytes), result(&["a"], "v", true));
    assert_eq!(read(all, &mut no_bytes), result(&[], "v", true));
    assert_eq!(read(all, &mut four_keys), result(&["a", "b", "c"], "v", false));
    assert_eq!(read(all, &mut four_keys), result(&["a"], "v", true));
}
