//! The fencing versions of a lock.
//!
//! Two clients may both believe that they hold a lock, since a lease can end while its holder is paused. The
//! guarantee is that only the later one can write.

use super::anomaly::{Anomaly, Evidence, Guarantee};
use super::record::{Call, History, Reply, Request};

/// The requests that have acquired the lock, with their fencing versions.
pub(super) fn acquisitions(history: &History) -> impl Iterator<Item = (u64, &Request)> {
    history.requests.iter().filter_map(|request| match request.reply {
        Reply::Locked { token } => Some((token, request)),
        _ => None,
    })
}

pub(super) fn check(history: &History) -> Result<(), Box<Anomaly>> {
    let violated = |reason: String, requests: [&Request; 2]| {
        Guarantee::Fencing.violated(reason, requests.map(Evidence::Request))
    };
    let mut holders: Vec<(u64, &Request)> = acquisitions(history).collect();
    holders.sort_by_key(|(token, _)| *token);
    if let Some(pair) = holders.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return violated(
            format!("Two holders got the fencing version {}.", pair[0].0),
            [pair[0].1, pair[1].1],
        );
    }
    let mut writes: Vec<(u64, u64, &Request)> = (history.requests.iter())
        .filter_map(|request| match (&request.call, &request.reply) {
            (Call::FencedWrite { token }, Reply::Done { version, held: true, .. }) => {
                Some((*version, *token, request))
            }
            _ => None,
        })
        .collect();
    writes.sort_by_key(|(version, ..)| *version);
    if let Some(pair) = writes.windows(2).find(|pair| pair[0].1 > pair[1].1) {
        let reason = format!("A write with fencing version {} followed one with {}.", pair[1].1, pair[0].1);
        return violated(reason, [pair[0].2, pair[1].2]);
    }
    // For each holder, the acquisition that was answered first among its own and those with higher versions.
    let mut first_from = holders.clone();
    for index in (1..first_from.len()).rev() {
        if first_from[index].1.returned < first_from[index - 1].1.returned {
            first_from[index - 1] = first_from[index];
        }
    }
    for (token, request) in
        writes.iter().map(|(_, token, request)| (*token, *request)).chain(holders.iter().copied())
    {
        if let Some(&(later, successor)) =
            first_from.get(holders.partition_point(|(other, _)| *other <= token))
            && successor.returned.is_some_and(|returned| returned < request.called)
        {
            let reason =
                format!("Fencing version {token} was valid after the lock had been acquired with {later}.");
            return violated(reason, [successor, request]);
        }
    }
    Ok(())
}
