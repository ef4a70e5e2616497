//! Ranks the keys below a prefix, and the folders of its next level, in bounded memory.

use std::cmp::Reverse;
use std::collections::HashMap;

use bytes::Bytes;
use quorumkv_protocol::range::{Projection, ReadPoint, Span};

use crate::store::{Store, StoreResult, page, remainder};
use crate::tree::folder_of;

const PAGE_KEYS: u32 = 5_000;

/// The memory for the counters of one ranking by changes.
const MAX_COUNTER_BYTES: usize = if cfg!(test) { 10_000 } else { 16 << 20 };

/// The memory that a counter takes besides its name.
const COUNTER_OVERHEAD: usize = 64;

/// A key or a prefix in a ranking.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ranked {
    /// The key or the prefix.
    pub name: Vec<u8>,
    /// The bytes of its keys and values, or the number of its changes.
    pub amount: u64,
    /// The number of its keys; zero in a ranking by changes.
    pub keys: u64,
}

/// The leaders, in descending order.
#[derive(Clone, Debug, Default)]
pub struct Ranking {
    /// The whole prefix.
    pub total: Ranked,
    /// The folders directly below it.
    pub folders: Vec<Ranked>,
    /// Keys at any depth.
    pub keys: Vec<Ranked>,
    /// By how much the amount of a key or folder may be too low.
    pub max_error: u64,
}

/// Reads all keys with a prefix, page by page, and ranks them by size.
#[derive(Debug)]
pub struct SizeSurvey {
    separator: u8,
    limit: usize,
    rest: Option<Span>,
    /// Keys come in order, so only the last folder is incomplete.
    folder: Ranked,
    ranking: Ranking,
}

impl SizeSurvey {
    /// Keeps `limit` keys, and as many folders.
    pub fn new(prefix: Bytes, separator: u8, limit: usize) -> Self {
        let ranking =
            Ranking { total: Ranked { name: prefix.to_vec(), ..Ranked::default() }, ..Ranking::default() };
        Self { separator, limit, rest: Some(Span::prefix(prefix)), folder: Ranked::default(), ranking }
    }

    /// Whether all keys were read.
    pub const fn is_finished(&self) -> bool {
        self.rest.is_none()
    }

    /// Reads the next page, and returns the number of its keys. Cancel safe.
    pub async fn advance<S: Store>(&mut self, store: &S) -> StoreResult<u64, S> {
        let Some(span) = &self.rest else { return Ok(0) };
        let (_, page) = page(store, span.clone(), PAGE_KEYS, Projection::Values, ReadPoint::Quorum).await?;
        self.rest = remainder(span, &page);
        let Ranking { total, folders, keys, .. } = &mut self.ranking;
        for item in page.items {
            let amount = (item.key.len() + item.value.len()) as u64;
            (total.amount, total.keys) = (total.amount + amount, total.keys + 1);
            rank(keys, &item.key, amount, 1, self.limit);
            let Some(name) = folder_of(&item.key, total.name.len(), self.separator) else { continue };
            let folder = &mut self.folder;
            if folder.name != name {
                rank(folders, &folder.name, folder.amount, folder.keys, self.limit);
                *folder = Ranked { name: name.to_vec(), ..Ranked::default() };
            }
            (folder.amount, folder.keys) = (folder.amount + amount, folder.keys + 1);
        }
        Ok(page.count)
    }

    /// The ranking of the keys so far.
    pub fn ranking(&self) -> Ranking {
        let mut ranking = self.ranking.clone();
        rank(&mut ranking.folders, &self.folder.name, self.folder.amount, self.folder.keys, self.limit);
        ranking
    }
}

/// Counts the changes below a prefix.
#[derive(Debug)]
pub struct ChangeSurvey {
    separator: u8,
    total: Ranked,
    folders: Counters,
    keys: Counters,
}

impl ChangeSurvey {
    /// Begins without changes.
    pub fn new(prefix: &[u8], separator: u8) -> Self {
        let total = Ranked { name: prefix.to_vec(), ..Ranked::default() };
        Self { separator, total, folders: Counters::default(), keys: Counters::default() }
    }

    /// Counts a put or a delete.
    pub fn add(&mut self, key: &Bytes) {
        self.total.amount += 1;
        self.keys.add(key);
        if let Some(folder) = folder_of(key, self.total.name.len(), self.separator) {
            self.folders.add(&folder);
        }
    }

    /// The first `limit` keys, and as many folders.
    pub fn ranking(&self, limit: usize) -> Ranking {
        let max_error = self.keys.floor.max(self.folders.floor);
        Ranking {
            total: self.total.clone(),
            folders: self.folders.leaders(limit),
            keys: self.keys.leaders(limit),
            max_error,
        }
    }
}

/// Lossy counting (Manku and Motwani): when the memory is full, the rarer half of the names is forgotten.
#[derive(Debug, Default)]
struct Counters {
    /// For each name, its count and the `floor` at which counting began.
    counts: HashMap<Box<[u8]>, (u64, u64)>,
    bytes: usize,
    /// No forgotten name had more changes.
    floor: u64,
}

impl Counters {
    fn add(&mut self, name: &[u8]) {
        if let Some((count, _)) = self.counts.get_mut(name) {
            *count += 1;
            return;
        }
        if self.bytes > MAX_COUNTER_BYTES {
            let mut bounds: Vec<u64> = self.counts.values().map(|(count, missed)| count + missed).collect();
            self.floor = *bounds.select_nth_unstable(self.counts.len() / 2).1;
            self.counts.retain(|_, (count, missed)| *count + *missed > self.floor);
            self.bytes = self.counts.keys().map(|name| name.len() + COUNTER_OVERHEAD).sum();
        }
        self.bytes += name.len() + COUNTER_OVERHEAD;
        self.counts.insert(name.into(), (1, self.floor));
    }

    fn leaders(&self, limit: usize) -> Vec<Ranked> {
        let mut leaders = Vec::new();
        for (name, (count, _)) in &self.counts {
            rank(&mut leaders, name, *count, 0, limit);
        }
        leaders
    }
}

fn rank(leaders: &mut Vec<Ranked>, name: &[u8], amount: u64, keys: u64, limit: usize) {
    let place = leaders
        .partition_point(|leader| (Reverse(leader.amount), &leader.name[..]) < (Reverse(amount), name));
    if place < limit && amount > 0 {
        leaders.insert(place, Ranked { name: name.to_vec(), amount, keys });
        leaders.truncate(limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_key_is_found_among_more_keys_than_fit() {
        let mut survey = ChangeSurvey::new(b"", b'/');
        for number in 0..10_000 {
            survey.add(&format!("once/{number}").into());
            if number == 0 || (number >= 5_000 && number % 10 == 0) {
                survey.add(&"busy".into());
            }
            assert!(survey.keys.counts.len() <= MAX_COUNTER_BYTES / COUNTER_OVERHEAD);
        }
        let Ranking { total, folders, keys, max_error } = survey.ranking(1);
        assert_eq!((total.amount, folders[0].amount, &keys[0].name[..]), (10_501, 10_000, &b"busy"[..]));
        assert!((keys[0].amount..=keys[0].amount + max_error).contains(&501) && max_error < 100);
    }
}
