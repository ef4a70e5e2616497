//! Compares what each watch has delivered with the changes of the replay.

use super::anomaly::{Anomaly, Evidence, Guarantee, described};
use super::record::{Batch, Event, History, Watch};
use super::replay::Replayed;

pub(super) fn check<'a>(history: &'a History, replayed: &Replayed<'a>) -> Result<(), Box<Anomaly>> {
    for watch in &history.watches {
        check_sequence(watch)?;
        let mut cursor = watch.after;
        for batch in &watch.batches {
            check_content(watch, batch, cursor, replayed)?;
            cursor = batch.upto;
        }
        check_unreported_expiries(watch, replayed)?;
    }
    Ok(())
}

/// The guarantees that need no model: the start, the order, and the bookmarks.
fn check_sequence(watch: &Watch) -> Result<(), Box<Anomaly>> {
    let mut before = Evidence::Watch(watch);
    if let Some(asked) = watch.resumes.filter(|asked| *asked != watch.after) {
        let reason =
            format!("A watch asked to resume after version {asked}, but began after {}.", watch.after);
        return Guarantee::WatchResumable.violated(reason, [before]);
    }
    let (mut cursor, mut last) = (watch.after, None::<&Event>);
    for batch in &watch.batches {
        let evidence = [before, Evidence::Batch(watch, batch)];
        for event in &batch.events {
            let (guarantee, problem) = match last {
                Some(last) if last == event => (Guarantee::WatchUnique, "twice".to_owned()),
                Some(last) if event.version < last.version => {
                    (Guarantee::WatchOrdered, format!("after \"{last}\""))
                }
                Some(last) if event.version == last.version && event.version <= cursor => {
                    (Guarantee::WatchAtomic, "apart from the other events of its version".to_owned())
                }
                _ if event.version <= watch.after => {
                    (Guarantee::WatchResumable, format!("although it began after version {}", watch.after))
                }
                _ if event.version <= cursor => {
                    (Guarantee::WatchBookmarkable, format!("after the bookmark {cursor}"))
                }
                _ if event.version > batch.upto => {
                    (Guarantee::WatchBookmarkable, format!("with the earlier bookmark {}", batch.upto))
                }
                _ => {
                    last = Some(event);
                    continue;
                }
            };
            return guarantee.violated(format!("A watch delivered \"{event}\" {problem}."), evidence);
        }
        if batch.upto < cursor {
            let reason = format!("The bookmark of a watch went back from {cursor} to {}.", batch.upto);
            return Guarantee::WatchBookmarkable.violated(reason, evidence);
        }
        (cursor, before) = (batch.upto, Evidence::Batch(watch, batch));
    }
    Ok(())
}

/// A batch has exactly the changes of the watched keys after `cursor` and up to its bookmark.
fn check_content<'a>(
    watch: &'a Watch,
    batch: &'a Batch,
    cursor: u64,
    replayed: &Replayed<'a>,
) -> Result<(), Box<Anomaly>> {
    let index = |version| replayed.changes.partition_point(|(change, _)| change.version <= version);
    let changes = replayed.changes[index(cursor)..index(batch.upto)].iter();
    let (delivery, mut events) = (Evidence::Batch(watch, batch), batch.events.iter());
    let invented =
        |event: &Event| format!("A watch delivered \"{event}\", which is not the next change of its keys.");
    for (change, cause) in changes.filter(|(change, _)| watch.span.contains(&change.key)) {
        let is_change = |event: &Event| (&event.key, event.version) == (&change.key, change.version);
        let previous = change.previous.as_ref().filter(|_| watch.previous);
        let (guarantee, reason) = match events.next() {
            Some(event) if is_change(event) && event.item == change.item => {
                if event.previous.as_ref() == previous {
                    continue;
                }
                let (found, expected) = (described(event.previous.as_ref()), described(previous));
                (
                    Guarantee::WatchPrevious,
                    format!("The previous value of \"{event}\" is {found}, not {expected}."),
                )
            }
            Some(event) if is_change(event) => {
                let (found, expected) = (described(event.item.as_ref()), described(change.item.as_ref()));
                (Guarantee::WatchUnique, format!("A watch delivered {found} instead of {expected}."))
            }
            Some(event) if batch.events.iter().any(is_change) => (Guarantee::WatchUnique, invented(event)),
            _ if batch.events.iter().any(|event| event.version == change.version) => (
                Guarantee::WatchAtomic,
                format!("A watch delivered a part of a version, without \"{change}\"."),
            ),
            _ => (
                Guarantee::WatchReliable,
                format!("A watch reached version {} without \"{change}\".", batch.upto),
            ),
        };
        return guarantee.violated(reason, [*cause, delivery]);
    }
    events.next().map_or(Ok(()), |event| Guarantee::WatchUnique.violated(invented(event), [delivery]))
}

/// No watch has reported the end of a lease whose version is not exact, so none may have been in a position to.
fn check_unreported_expiries<'a>(watch: &'a Watch, replayed: &Replayed<'a>) -> Result<(), Box<Anomaly>> {
    for (lease, trace) in &replayed.leases {
        if let Some(end) = trace.end.filter(|end| !end.is_exact)
            && watch.after <= trace.alive_at
            && end.version <= watch.cursor()
            && trace.keys.iter().any(|key| watch.span.contains(key))
        {
            let reason = format!(
                "Lease {lease:x} ended between versions {} and {}, but a watch of its keys did not report that.",
                trace.alive_at, end.version
            );
            let passed = watch.batches.iter().find(|batch| batch.upto >= end.version);
            let delivery = passed.map(|batch| Evidence::Batch(watch, batch));
            return Guarantee::WatchReliable.violated(reason, delivery.into_iter().chain([end.seen]));
        }
    }
    Ok(())
}
