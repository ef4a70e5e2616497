//! Where etcd is no oracle.
//!
//! The oracle is etcd 3.5. Where 3.7 answers differently, kvd follows 3.7, and the request is not generated:
//!
//! | Request | 3.5 | 3.7 and kvd |
//! |---|---|---|
//! | an unknown `sort_order` or `sort_target` | ignored, or a crash | `invalid sort option` |
//! | a transaction with a failing range before a failing put | the put's error | the range's |
//!
//! In one case kvd differs from every etcd: it changes an [overlooked duplicate] at most once in a revision.
//!
//! [overlooked duplicate]: has_overlooked_duplicate

use serde_json::Value;

/// Earlier gateways repeat the message of an error in the field `error`, and kvd keeps that for their clients.
pub(super) fn remove_older_error_field(answer: &mut Value) {
    if let Some(fields) = answer.as_object_mut()
        && fields.get("error") == fields.get("message")
    {
        fields.remove("error");
    }
}

/// Whether one path of a transaction puts and deletes a key in a way that etcd's check for duplicates misses:
/// the deleted range has no end, or both are in nested transactions and the delete is in the later one.
pub(super) fn has_overlooked_duplicate(transaction: &Value) -> bool {
    branches(transaction).any(|operations| {
        operations.iter().enumerate().any(|(i, putting)| {
            let is_overlooked = |(j, deleting): (usize, &Value)| {
                let is_later =
                    i < j && [putting, deleting].iter().all(|both| both["request_txn"].is_object());
                let deletes = all_of("request_delete_range", deleting);
                let mut missed = deletes.iter().filter(|delete| is_later || delete["range_end"] == "\0");
                i != j
                    && missed.any(|delete| {
                        all_of("request_put", putting).iter().any(|put| deletes_key(delete, put))
                    })
            };
            has_overlooked_duplicate(&putting["request_txn"])
                || operations.iter().enumerate().any(is_overlooked)
        })
    })
}

fn branches(transaction: &Value) -> impl Iterator<Item = &Vec<Value>> {
    ["success", "failure"].into_iter().filter_map(|branch| transaction[branch].as_array())
}

/// The requests of one kind in an operation, at any depth.
fn all_of<'a>(kind: &str, operation: &'a Value) -> Vec<&'a Value> {
    let nested = branches(&operation["request_txn"]).flatten().flat_map(|nested| all_of(kind, nested));
    nested.chain(operation.get(kind)).collect()
}

fn deletes_key(delete: &Value, put: &Value) -> bool {
    let [key, start, end] =
        [&put["key"], &delete["key"], &delete["range_end"]].map(|text| text.as_str().unwrap_or_default());
    match end {
        "" => key == start,
        "\0" => key >= start,
        _ => (start..end).contains(&key),
    }
}
