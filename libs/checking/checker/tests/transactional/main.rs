//! Correct transactional histories pass, and each kind of corruption is reported as the guarantee that it breaks.

mod generate;

use generate::{TICK, TTL, good};
use quorumkv_checker::transactional::{
    Batch, Call, Coverage, Event, Guarantee, History, Item, ReadPoint, Reply, Request, Tolerance, check,
};

const TOLERANCE: Tolerance = Tolerance { clock_drift_percent: 0, expiry_delay: 10 * TICK };

/// Applies a corruption to many histories, and expects the guarantee to be reported in each.
#[track_caller]
fn is_caught(guarantee: Guarantee, corrupt: impl Fn(&mut History) -> Option<()>) {
    for seed in 0..12 {
        let mut history = good(seed, 600, true);
        corrupt(&mut history).expect("the history has a place for the corruption");
        let anomaly = check(&history, TOLERANCE).expect_err("the history is corrupt");
        assert_eq!(anomaly.guarantee, guarantee, "seed {seed}: {anomaly}");
        assert!((1..=4).contains(&anomaly.operations.len()), "seed {seed}: {anomaly}");
    }
}

/// The last answered request that matches.
fn last(history: &mut History, matches: impl Fn(&Request) -> bool) -> Option<&mut Request> {
    history.requests.iter_mut().rfind(|request| request.version().is_some() && matches(request))
}

fn is_write(request: &Request) -> bool {
    matches!(request.call, Call::Transaction(_))
}

/// The keys that the read at the end of the history has returned.
fn final_keys(history: &mut History) -> Option<&mut Vec<Item>> {
    let Reply::Done { reads, .. } = &mut history.requests.last_mut()?.reply else { return None };
    reads.as_mut()?.first_mut()
}

/// Two consecutive batches of a watch, the first of which matches.
fn batches(history: &mut History, matches: impl Fn(&Batch) -> bool) -> Option<&mut [Batch; 2]> {
    history.watches.iter_mut().find_map(|watch| {
        let index = watch.batches.iter().position(&matches)?;
        watch.batches[index..].first_chunk_mut()
    })
}

/// Whether the batch has events of several versions, and several events of the last.
fn is_rich(batch: &Batch) -> bool {
    matches!(&batch.events[..], [first, .., one, other] if first.version < one.version && one.version == other.version)
}

fn is_expiry(event: &Event) -> bool {
    event.item.is_none() && event.key.starts_with("leased/")
}

#[test]
fn correct_histories_pass_and_cover_everything() {
    for seed in 0..100 {
        let history = good(seed, 800, seed % 2 == 0);
        let coverage = check(&history, TOLERANCE).unwrap_or_else(|anomaly| panic!("seed {seed}: {anomaly}"));
        let Coverage {
            transactions,
            recovered,
            reads,
            old_reads,
            watches,
            events,
            leases,
            expiries,
            locks,
            fenced,
        } = coverage;
        let counts =
            [transactions, recovered, reads, old_reads, watches, events, leases, expiries, locks, fenced];
        assert!(!counts.contains(&0), "seed {seed}: {coverage:?}");
    }
}

#[test]
fn a_history_is_checked_in_any_order_and_after_a_round_trip_through_json() {
    let mut history = good(1, 5000, false);
    let coverage = check(&history, TOLERANCE);
    fastrand::Rng::with_seed(1).shuffle(&mut history.requests);
    let json = serde_json::to_string(&history).expect("it can be written");
    assert!(coverage.is_ok());
    assert_eq!(check(&serde_json::from_str(&json).expect("it can be read"), TOLERANCE), coverage);
}

#[test]
fn a_stale_read_or_a_write_in_the_past_breaks_real_time() {
    let is_read = |request: &Request| matches!(request.call, Call::Read { at: ReadPoint::Linearizable, .. });
    for matches in [is_write, is_read] {
        is_caught(Guarantee::RealTime, |history| {
            let request = history
                .requests
                .iter_mut()
                .find(|request| request.version().is_some() && matches(request))?;
            (request.called, request.returned) = (500 * TICK, Some(501 * TICK));
            Some(())
        });
    }
    is_caught(Guarantee::RealTime, |history| {
        history.watches.first_mut()?.called = 500 * TICK;
        Some(())
    });
}

#[test]
fn a_request_takes_effect_once_and_a_refused_one_never() {
    is_caught(Guarantee::ExactlyOnce, |history| {
        let item = final_keys(history)?.last_mut()?;
        item.version += 1000;
        Some(())
    });
    is_caught(Guarantee::ExactlyOnce, |history| {
        last(history, is_write)?.reply = Reply::Failed;
        Some(())
    });
    is_caught(Guarantee::ExactlyOnce, |history| {
        let taken = last(history, is_write)?.reply.clone();
        last(history, |request| is_write(request) && request.reply != taken)?.reply = taken.clone();
        Some(())
    });
}

#[test]
fn a_test_that_is_decided_wrongly_is_caught() {
    is_caught(Guarantee::Tests, |history| {
        let has_one_test =
            |request: &Request| matches!(&request.call, Call::Transaction(it) if it.tests.len() == 1);
        let Reply::Done { held, .. } = &mut last(history, has_one_test)?.reply else { return None };
        *held = !*held;
        Some(())
    });
}

#[test]
fn a_read_that_differs_from_the_state_is_caught() {
    let changes: [fn(&mut Vec<Item>); 4] = [
        |items| items[0].value.push('?'),
        |items| items[0].count += 1,
        |items| items.reverse(),
        |items| drop(items.pop()),
    ];
    for change in changes {
        is_caught(Guarantee::Reads, |history| final_keys(history).map(change));
    }
    is_caught(Guarantee::Reads, |history| {
        let is_old = |request: &Request| matches!(request.call, Call::Read { at: ReadPoint::At(_), .. });
        let Reply::Done { version, .. } = &mut last(history, is_old)?.reply else { return None };
        *version -= 1;
        Some(())
    });
}

#[test]
fn the_keys_of_a_lease_go_together() {
    is_caught(Guarantee::Reads, |history| {
        history.requests.iter_mut().find_map(|request| {
            let Reply::Done { reads: Some(reads), .. } = &mut request.reply else { return None };
            let items =
                reads.first_mut().filter(|items| items.first().is_some_and(|item| item.lease.is_some()))?;
            items.pop().map(drop)
        })
    });
}

#[test]
fn each_guarantee_of_watches_is_checked() {
    type Change = fn(&mut [Batch; 2]);
    let changes: [(Guarantee, Change); 7] = [
        (Guarantee::WatchOrdered, |[batch, _]| batch.events.reverse()),
        (Guarantee::WatchUnique, |[batch, _]| batch.events.insert(0, batch.events[0].clone())),
        (Guarantee::WatchReliable, |[batch, _]| batch.events.retain(is_expiry)),
        (Guarantee::WatchAtomic, |[batch, _]| drop(batch.events.pop())),
        (Guarantee::WatchAtomic, |[batch, next]| {
            next.events.insert(0, batch.events.pop().expect("an event"));
        }),
        (Guarantee::WatchBookmarkable, |[batch, next]| {
            next.events.clear();
            next.upto = batch.upto - 1;
        }),
        (Guarantee::WatchBookmarkable, |[batch, next]| {
            batch.events.append(&mut next.events);
            next.events = std::mem::take(&mut batch.events);
        }),
    ];
    for (guarantee, change) in changes {
        is_caught(guarantee, |history| {
            batches(history, |batch| is_rich(batch) && !batch.events.iter().any(is_expiry)).map(change)
        });
    }
    is_caught(Guarantee::WatchResumable, |history| {
        history.watches.get_mut(1)?.after += 1;
        Some(())
    });
    is_caught(Guarantee::WatchPrevious, |history| {
        let events = history
            .watches
            .iter_mut()
            .flat_map(|watch| &mut watch.batches)
            .flat_map(|batch| &mut batch.events);
        events.into_iter().find_map(|event| event.previous.take()).map(drop)
    });
}

#[test]
fn a_watch_must_report_expiries() {
    is_caught(Guarantee::WatchReliable, |history| {
        let batches = history.watches.iter_mut().flat_map(|watch| &mut watch.batches);
        batches.for_each(|batch| batch.events.retain(|event| !is_expiry(event)));
        // Only an expiry is left to be missed.
        for request in
            history.requests.iter_mut().filter(|request| matches!(request.call, Call::Revoke { .. }))
        {
            request.reply = Reply::Unknown;
        }
        Some(())
    });
}

#[test]
fn a_lease_ends_neither_early_nor_late() {
    for (guarantee, promised) in [(Guarantee::LeaseDuration, 2 * TTL), (Guarantee::LeaseExpiry, TTL / 4)] {
        is_caught(guarantee, |history| {
            for request in &mut history.requests {
                if let Call::Grant { ttl, .. } = &mut request.call {
                    *ttl = promised;
                }
            }
            Some(())
        });
    }
}

#[test]
fn a_lease_may_end_late_without_a_healthy_cluster_and_early_by_the_drift() {
    for (promised, clock_drift_percent) in [(TTL / 4, 0), (2 * TTL, 100)] {
        let mut history = good(0, 600, true);
        history.healthy.clear();
        for request in &mut history.requests {
            if let Call::Grant { ttl, .. } = &mut request.call {
                *ttl = promised;
            }
        }
        assert_eq!(check(&history, Tolerance { clock_drift_percent, ..TOLERANCE }).err(), None);
    }
}

#[test]
fn a_lease_that_has_ended_cannot_be_renewed() {
    is_caught(Guarantee::LeaseFinality, |history| {
        let refused =
            history.requests.iter().find(|request| matches!(request.reply, Reply::LeaseNotFound { .. }))?;
        let Reply::LeaseNotFound { lease } = refused.reply else { return None };
        let called = refused.returned? + 1;
        let (call, reply) = (Call::Renew { lease }, Reply::Renewed);
        history.requests.push(Request { client: 0, called, returned: Some(called + 1), call, reply });
        Some(())
    });
}

#[test]
fn a_former_holder_of_the_lock_cannot_write() {
    is_caught(Guarantee::Fencing, |history| {
        let is_applied = |request: &Request| {
            matches!(
                (&request.call, &request.reply),
                (Call::FencedWrite { .. }, Reply::Done { held: true, .. })
            )
        };
        last(history, is_applied)?.call = Call::FencedWrite { token: 1 };
        Some(())
    });
    is_caught(Guarantee::Fencing, |history| {
        history.requests.iter_mut().rfind(|request| request.call == Call::Lock)?.reply =
            Reply::Locked { token: 1 };
        Some(())
    });
}

#[test]
fn an_anomaly_is_a_sentence_a_table_and_a_page() {
    let mut history = good(0, 100, true);
    last(&mut history, is_write).expect("a write").reply = Reply::Failed;
    let anomaly = check(&history, TOLERANCE).expect_err("the history is corrupt");
    let text = anomaly.to_string();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("A transaction was refused, but has put "), "{text}");
    assert!(lines[2].starts_with("CLIENT") && lines.len() == 5, "{text}");
    assert_eq!(anomaly.html().matches("class=\"op wrong\"").count(), 2);
}
