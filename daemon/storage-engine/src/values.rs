//! Tracks the garbage of the value log, and cleans its segments.
//!
//! The layout counts the released values of each segment, and drops a segment with its last value. Which values those
//! are matters only for cleaning, so the lists are rows of a keyspace, and take no memory:
//!
//! | key, big-endian | value |
//! |---|---|
//! | the number of the segment's table u64, a released ordinal u64 | the distances to further ones, as a sequence in postcard |
//!
//! Merges drop the rows of segments that are gone.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::block::row_bytes;
use crate::builder::Builder;
use crate::context::Context;
use crate::cursor::{Cursor, Direction, Walk};
use crate::error::Result;
use crate::frame::narrow;
use crate::layout::{GARBAGE, Layout, Run, Segment};
use crate::options::Address;
use crate::rows::Rows;
use crate::scan::Scan;
use crate::table::Table;

/// Records that values are released.
pub(crate) fn release(
    context: &Arc<Context>,
    layout: &mut Layout,
    mut addresses: Vec<Address>,
) -> Result<()> {
    addresses.sort_unstable_by_key(|address| address.ordinal);
    let (mut rest, mut rows) = (&addresses[..], Rows::default());
    while let Some(first) = rest.first() {
        let missing =
            || context.inconsistent(&context.directory, format!("value {} is missing", first.ordinal));
        let index = layout.segment_of(first.ordinal).ok_or_else(missing)?;
        let segment = &mut layout.segments[index];
        let own;
        (own, rest) = rest.split_at(
            rest.partition_point(|address| address.ordinal.to_be_bytes()[..] <= *segment.table.last),
        );
        segment.released += narrow(own.len());
        segment.released_bytes +=
            own.iter().map(|address| row_bytes(&[0; 8], None) + u64::from(address.length)).sum::<u64>();
        if segment.released == segment.table.rows {
            replace(layout, index..index + 1, Vec::new());
        } else {
            let key = [segment.table.number, first.ordinal].map(u64::to_be_bytes).concat();
            let distances = Vec::from_iter(own.windows(2).map(|pair| pair[1].ordinal - pair[0].ordinal));
            let list = postcard::to_allocvec(&distances).expect("numbers have an encoding");
            segment.list_bytes += row_bytes(&key, Some(&list));
            rows.add(&key, Some(&list));
        }
    }
    let garbage = layout.garbage();
    rows.write(context, GARBAGE, &mut layout.trees[garbage])
}

/// Whether a row of the garbage belongs to a segment that is gone.
pub(crate) fn is_stale(layout: &Layout, key: &[u8]) -> bool {
    decode_key(key).is_some_and(|(table, ordinal)| {
        layout.segment_of(ordinal).is_none_or(|index| layout.segments[index].table.number != table)
    })
}

/// Whether a segment and the list of its garbage are free of known damage.
pub(crate) fn can_clean(layout: &Layout, segment: &Segment) -> bool {
    let number = segment.table.number;
    let lists_it = |table: &Table| {
        decode_key(&table.first)
            .zip(decode_key(&table.last))
            .is_none_or(|(first, last)| (first.0..=last.0).contains(&number))
    };
    !segment.table.is_avoided()
        && !layout.trees[layout.garbage()].tables().any(|table| table.is_avoided() && lists_it(table))
}

/// Rewrites consecutive segments without their garbage, in the same order. Returns the bytes that it copied.
pub(crate) fn clean(context: &Arc<Context>, layout: &mut Layout, segments: Range<usize>) -> Result<u64> {
    let (mut builder, mut bytes) = (Builder::of_values(context), 0);
    for segment in &layout.segments[segments.clone()] {
        let mut released = released(layout, segment)?.into_iter().peekable();
        let run = [Run::of(vec![Arc::clone(&segment.table)])];
        let mut cursor = Cursor::seek(&run, &[], None, Walk::ALL)?;
        while let Some((key, value)) = cursor.row() {
            if released.next_if(|ordinal| ordinal.to_be_bytes() == key).is_none() {
                builder.add(key, value)?;
            }
            cursor.advance()?;
        }
        if released.next().is_some() {
            return Err(segment.table.inconsistent("it lacks a value that was released"));
        }
        bytes += segment.live_bytes();
    }
    let tables = builder.finish(segments.end == layout.segments.len())?;
    replace(layout, segments, tables.into_iter().map(Segment::of).collect());
    Ok(bytes)
}

fn replace(layout: &mut Layout, old: Range<usize>, new: Vec<Segment>) {
    let garbage = layout.garbage();
    layout.trees[garbage].obsolete_bytes +=
        layout.segments.splice(old, new).map(|old| old.list_bytes).sum::<u64>();
}

/// The released ordinals of a segment, in order.
fn released(layout: &Layout, segment: &Segment) -> Result<Vec<u64>> {
    let prefix = |table: u64| Bytes::copy_from_slice(&table.to_be_bytes());
    let interval = (prefix(segment.table.number), Some(prefix(segment.table.number + 1)));
    let mut rows = Scan::new(&layout.trees[layout.garbage()], interval, Direction::Ascending);
    let (mut ordinals, malformed) =
        (Vec::new(), || segment.table.inconsistent("the list of its garbage is malformed"));
    while let Some((key, list)) = rows.next_row()? {
        ordinals.extend(decode_list(key, list).ok_or_else(malformed)?);
    }
    ordinals.sort_unstable();
    (ordinals.len() == segment.released as usize).then_some(ordinals).ok_or_else(malformed)
}

fn decode_key(key: &[u8]) -> Option<(u64, u64)> {
    let (table, ordinal) = key.split_first_chunk()?;
    Some((u64::from_be_bytes(*table), u64::from_be_bytes(ordinal.try_into().ok()?)))
}

/// The ordinals in a row of the garbage.
pub(crate) fn decode_list(key: &[u8], list: &[u8]) -> Option<Vec<u64>> {
    let mut ordinals = vec![decode_key(key)?.1];
    for distance in postcard::from_bytes::<Vec<u64>>(list).ok()? {
        ordinals.push(ordinals.last()?.checked_add(distance)?);
    }
    Some(ordinals)
}
