//! Finds PL/pgSQL loops that wait for the clock, which is constant during a write.

use std::collections::BTreeSet;

use super::{Tokens, name};

pub(super) const CLOCKS: &[&str] = &["clock_timestamp", "timeofday"];

/// The functions that a condition in a `WHILE` or a bare `LOOP` calls, or from which the loop sets a variable of
/// that condition.
pub(super) fn awaited_functions(tokens: &Tokens<'_>) -> BTreeSet<String> {
    let mut awaited = BTreeSet::new();
    if !tokens.have(&["loop"]) {
        return awaited;
    }
    // For each open loop, whether it or one around it has no bound. A `FOR` ends by itself.
    let mut loops: Vec<bool> = Vec::new();
    let (mut first, mut assigned, mut tested) = (0, Vec::new(), BTreeSet::new());
    // The functions that the current statement calls, and the token of the variable that it sets.
    let (mut calls, mut variable) = (Vec::new(), 0);
    for at in 0..tokens.len() {
        let has_label = at >= 2 && (tokens.text(at - 2), tokens.text(at - 1)) == (">", ">");
        if tokens.begins_statement(at) || has_label && tokens.is_one_of(at, &["for", "loop", "while"]) {
            assigned.extend(calls.drain(..).map(|function| (name(tokens.text(variable)), function)));
            (first, variable) = (at, at);
        }
        let is_unbounded = loops.last() == Some(&true) || tokens.is(first, "while");
        if tokens.is(at, "loop") && tokens.follows(at, &["end"]) {
            loops.pop();
        } else if tokens.is(at, "loop") {
            loops.push(is_unbounded || first == at);
        } else if is_unbounded && tokens.is_name(at) {
            let is_condition = tokens.is_one_of(first, &["continue", "elsif", "exit", "if", "while"]);
            match (is_condition, tokens.text(at + 1) == "(") {
                (true, true) => drop(awaited.insert(name(tokens.text(at)))),
                (true, false) => drop(tested.insert(name(tokens.text(at)))),
                (false, true) => calls.push(name(tokens.text(at))),
                (false, false) if tokens.follows(at, &["into", "strict"]) && tokens.is(first, "select") => {
                    variable = at;
                }
                (false, false) => {}
            }
        }
    }
    assigned.retain(|(variable, _)| variable != "select" && tested.contains(variable));
    awaited.extend(assigned.into_iter().map(|(_, function)| function));
    awaited
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loop_that_tests_the_clock_waits_for_it() {
        for (body, waits) in [
            ("WHILE clock_timestamp() < deadline LOOP NULL; END LOOP;", true),
            ("<<again>> LOOP EXIT WHEN sequel.clock_timestamp() > deadline; END LOOP;", true),
            ("LOOP spent := clock_timestamp() - start; IF spent > most THEN EXIT; END IF; END LOOP;", true),
            ("LOOP SELECT clock_timestamp() INTO t; EXIT WHEN t > deadline; END LOOP;", true),
            ("LOOP UPDATE t SET at = clock_timestamp(); EXIT WHEN NOT found; END LOOP;", false),
            ("FOR i IN 1 .. 9 LOOP EXIT WHEN clock_timestamp() > deadline; END LOOP;", false),
            ("LOOP EXIT; END LOOP; IF clock_timestamp() > deadline THEN NULL; END IF;", false),
        ] {
            assert_eq!(awaited_functions(&Tokens::of(body)).contains(CLOCKS[0]), waits, "{body}");
        }
    }
}
