//! The changes of a turn, as the model's databases collect and apply them.

use bytes::BytesMut;
use quorumkv_sequel::core::changes::{Changes as Collected, ChangesBuilder};
use quorumkv_sequel::core::request::Request;
use quorumkv_sequel::core::{Moment, Named, Reply};
use quorumkv_sequel::sql::Statement;
use quorumkv_sequel::storage::{recall, remember};
use quorumkv_sequel::wire::command_complete;

use super::content::{Changes, Ran};

const TAG: &str = "SELECT 1";

/// What a holder proposes for these changes, after which the sequence has this value.
pub(super) fn collect(
    changes: &Changes,
    named: &[Named],
    sequence: i64,
    for_older_servers: bool,
) -> Collected {
    let mut builder = ChangesBuilder::new(for_older_servers);
    let mut push = |sql, values| builder.push(Statement { sql, values, ..Statement::default() }, TAG);
    for Ran { id, value, failed, .. } in &changes.ran {
        push(format!("row {id} {value} {}", u8::from(*failed)), Vec::new());
    }
    for (counter, amount) in &changes.added {
        push(format!("counter {counter} {amount}"), Vec::new());
    }
    for Named { name, position, reply } in named {
        push(format!("name {position} {name}"), vec![Some(remember(reply))]);
    }
    push(format!("sequence {sequence}"), Vec::new());
    builder.finish(Vec::new()).expect("they are small")
}

/// Adds the decision of a turn to a transaction.
pub(super) fn apply(request: &Request, moment: Moment, changes: &mut Changes, sequence: &mut i64) -> Reply {
    let mut frames = Vec::new();
    for Statement { sql, values, .. } in request.statements() {
        let words: Vec<&str> = sql.split(' ').collect();
        let number = |at: usize| words[at].parse::<i64>().expect("a number");
        match words[0] {
            "row" => {
                let (id, moment) = (number(1).cast_unsigned(), Moment { seed: 0, ..moment });
                changes.ran.push(Ran { id, moment, value: number(2), failed: number(3) == 1 });
            }
            "counter" => changes.added.push((usize::try_from(number(1)).expect("an index"), number(2))),
            "name" => changes.named.push(Named {
                name: words[2].to_owned(),
                position: number(1).cast_unsigned(),
                reply: recall(values[0].as_deref().expect("a result")).expect("a stored result"),
            }),
            _ => *sequence = number(1),
        }
        let mut out = BytesMut::new();
        command_complete(&mut out, TAG);
        frames.push(out.freeze());
    }
    Reply { failed: false, frames }
}

/// The ids of the writes in a decision, and the value of the sequence after it.
pub(super) fn inspect(request: &Request) -> (Vec<u64>, i64) {
    let (mut changes, mut sequence) = (Changes::default(), 0);
    apply(request, Moment { position: 0, time: 0, seed: 0 }, &mut changes, &mut sequence);
    (changes.ran.iter().map(|ran| ran.id).collect(), sequence)
}
