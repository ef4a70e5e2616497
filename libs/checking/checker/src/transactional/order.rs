//! Orders everything that happened by version.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::anomaly::{Anomaly, Evidence, Guarantee};
use super::record::{Call, History, Item, Reply, Request, Step};

/// Something that happened at a version.
pub(super) struct Position<'a> {
    pub(super) version: u64,
    pub(super) occurrence: Occurrence<'a>,
}

pub(super) enum Occurrence<'a> {
    /// A request was committed. `held` tells the branch of a transaction.
    Write { request: &'a Request, held: bool },
    /// A lease ended without a response that says so, and a watch has reported that.
    Expiry { lease: u64, seen: Evidence<'a> },
    /// The state after the version was read, or a request has changed no key.
    Read { request: &'a Request, held: bool },
}

impl<'a> Position<'a> {
    pub(super) const fn request(&self) -> Option<&'a Request> {
        match self.occurrence {
            Occurrence::Write { request, .. } | Occurrence::Read { request, .. } => Some(request),
            Occurrence::Expiry { .. } => None,
        }
    }
}

/// The log entries whose content is known, by version: the request, and whether its tests held.
type Entries<'a> = BTreeMap<u64, (&'a Request, bool)>;

/// All writes, expiries and reads by version. A read follows the write at its version.
pub(super) fn by_version(history: &History) -> Result<Vec<Position<'_>>, Box<Anomaly>> {
    let (mut entries, mut reads) = (Entries::new(), Vec::new());
    let mut of_leases = Vec::new();
    for request in &history.requests {
        match (&request.call, &request.reply) {
            (Call::Read { .. }, &Reply::Done { version, held, .. })
            | (Call::FencedWrite { .. }, &Reply::Done { version, held: held @ false, .. }) => {
                reads.push(Position { version, occurrence: Occurrence::Read { request, held } });
            }
            (Call::Grant { .. } | Call::Revoke { .. }, &Reply::Done { version, .. }) => {
                of_leases.push((version, request));
            }
            (_, &Reply::Done { version, held, .. }) => occupy(&mut entries, version, request, held)?,
            _ => {}
        }
    }
    place_by_values(history, &mut entries)?;
    let with_keys = leases_with_keys(&entries);
    for (version, request) in of_leases {
        match request.call {
            Call::Revoke { lease } if with_keys.contains(&lease) => {
                occupy(&mut entries, version, request, true)?;
            }
            _ => reads.push(Position { version, occurrence: Occurrence::Read { request, held: true } }),
        }
    }
    let mut order = expiries(history, &entries);
    order.extend(entries.into_iter().map(|(version, (request, held))| Position {
        version,
        occurrence: Occurrence::Write { request, held },
    }));
    order.append(&mut reads);
    // The sort is stable, so reads stay last.
    order.sort_by_key(|position| position.version);
    Ok(order)
}

fn leases_with_keys(entries: &Entries<'_>) -> HashSet<u64> {
    let steps = entries.values().flat_map(|&(request, held)| match &request.call {
        Call::Transaction(transaction) => transaction.branch(held),
        _ => &[],
    });
    steps.filter_map(|step| if let Step::Put { lease, .. } = step { *lease } else { None }).collect()
}

fn occupy<'a>(
    entries: &mut Entries<'a>,
    version: u64,
    request: &'a Request,
    held: bool,
) -> Result<(), Box<Anomaly>> {
    let Some((other, _)) = entries.insert(version, (request, held)) else { return Ok(()) };
    let reason = format!("Two requests were committed at version {version}.");
    Guarantee::ExactlyOnce.violated(reason, [other, request].map(Evidence::Request))
}

/// Traces each value that was seen to its transaction, which places those with an unknown outcome.
fn place_by_values<'a>(history: &'a History, entries: &mut Entries<'a>) -> Result<(), Box<Anomaly>> {
    let writers: HashMap<&str, (usize, bool)> =
        puts(history).map(|put| (put.value, (put.request, put.held))).collect();
    let mut placed: HashMap<usize, (u64, Evidence<'a>)> = HashMap::new();
    for (item, seen) in sightings(history) {
        // The replay reports a value that nobody wrote.
        let Some(&(index, held)) = writers.get(item.value.as_str()) else { continue };
        let request = &history.requests[index];
        let writer = Evidence::Request(request);
        let (version, source) = match (&request.reply, placed.get(&index)) {
            (Reply::Done { version, .. }, _) => (*version, writer),
            (Reply::Unknown, Some(earlier)) => *earlier,
            (Reply::Unknown, None) => {
                occupy(entries, item.version, request, held)?;
                placed.insert(index, (item.version, seen));
                continue;
            }
            _ => {
                let reason = format!("A transaction was refused, but has put {item}.");
                return Guarantee::ExactlyOnce.violated(reason, [writer, seen]);
            }
        };
        if version != item.version {
            let reason =
                format!("A transaction was committed at version {version}, but has also put {item}.");
            return Guarantee::ExactlyOnce.violated(reason, [writer, source, seen]);
        }
    }
    Ok(())
}

/// The deletes of leased keys that watches have reported at versions without a known request.
fn expiries<'a>(history: &'a History, entries: &Entries<'a>) -> Vec<Position<'a>> {
    let leases: HashMap<&str, u64> = puts(history).filter_map(|put| Some((put.key, put.lease?))).collect();
    let mut expiries = BTreeMap::new();
    for (watch, batch) in history.batches() {
        for event in batch.events.iter().filter(|event| event.item.is_none()) {
            if let Some(&lease) = leases.get(event.key.as_str())
                && !entries.contains_key(&event.version)
            {
                expiries
                    .entry(event.version)
                    .or_insert(Occurrence::Expiry { lease, seen: Evidence::Batch(watch, batch) });
            }
        }
    }
    expiries.into_iter().map(|(version, occurrence)| Position { version, occurrence }).collect()
}

/// A put in a branch of a transaction.
struct Put<'a> {
    /// The index of the request.
    request: usize,
    held: bool,
    key: &'a str,
    value: &'a str,
    lease: Option<u64>,
}

fn puts(history: &History) -> impl Iterator<Item = Put<'_>> {
    let transactions =
        history.requests.iter().enumerate().filter_map(|(index, request)| match &request.call {
            Call::Transaction(transaction) => Some((index, transaction)),
            _ => None,
        });
    let branches = transactions
        .flat_map(|(index, transaction)| [true, false].map(|held| (index, held, transaction.branch(held))));
    branches.flat_map(|(request, held, steps)| {
        steps.iter().filter_map(move |step| match step {
            Step::Put { key, value, lease } => Some(Put { request, held, key, value, lease: *lease }),
            Step::Delete(_) | Step::Get { .. } => None,
        })
    })
}

/// Every key that a read or a watch has returned.
fn sightings(history: &History) -> impl Iterator<Item = (&Item, Evidence<'_>)> {
    let read = history.requests.iter().flat_map(|request| {
        request.reads().into_iter().flatten().flatten().map(move |item| (item, Evidence::Request(request)))
    });
    let watched = history.batches().flat_map(|(watch, batch)| {
        let items = batch.events.iter().flat_map(|event| event.item.iter().chain(&event.previous));
        items.map(move |item| (item, Evidence::Batch(watch, batch)))
    });
    read.chain(watched)
}
