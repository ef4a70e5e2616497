//! The smaller variants of a step, for shortening a sequence.

use super::ops::{Request, Step};

/// The step with one request, or one part of a request, less.
pub(super) fn smaller(step: &Step) -> Vec<Step> {
    let Step::Requests { session, requests } = step else { return Vec::new() };
    let rebuilt = |requests| Step::Requests { session: *session, requests };
    let mut out = Vec::new();
    for at in 0..requests.len() {
        if requests.len() > 1 {
            let mut fewer = requests.clone();
            fewer.remove(at);
            out.push(rebuilt(fewer));
        }
        for request in smaller_request(&requests[at].1) {
            let mut other = requests.clone();
            other[at].1 = request;
            out.push(rebuilt(other));
        }
    }
    out
}

fn smaller_request(request: &Request) -> Vec<Request> {
    match request {
        Request::Multi { op, requests } => (0..requests.len())
            .map(|at| {
                let mut fewer = requests.clone();
                fewer.remove(at);
                Request::Multi { op: *op, requests: fewer }
            })
            .collect(),
        Request::SetWatches { op, since, lists } => (0..lists.len())
            .filter(|&at| !lists[at].is_empty())
            .map(|at| {
                let mut fewer = lists.clone();
                fewer[at].pop();
                Request::SetWatches { op: *op, since: *since, lists: fewer }
            })
            .collect(),
        _ => Vec::new(),
    }
}
