//! Counts the znodes and bytes in a range of paths, without visiting each znode.
//!
//! The ordered paths are partitioned into segments of bounded length, each with its sum. A range consists of
//! a few whole segments, and a partial one at either end.

use std::ops::{AddAssign, Bound, SubAssign};
use std::sync::Arc;

use imbl::OrdMap;

use super::Tree;
use super::node::Node;

/// A longer segment is split in two. A large tree has about as many segments as this.
pub(super) const MAX_SEGMENT: usize = if cfg!(test) { 8 } else { 1024 };

/// The sum of some znodes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Sum {
    pub(super) znodes: usize,
    /// The bytes of their data.
    pub(super) bytes: usize,
}

impl Sum {
    pub(super) fn of(node: &Node) -> Self {
        Self { znodes: 1, bytes: node.data_len() }
    }
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Self) {
        self.znodes += other.znodes;
        self.bytes += other.bytes;
    }
}

impl SubAssign for Sum {
    fn sub_assign(&mut self, other: Self) {
        self.znodes -= other.znodes;
        self.bytes -= other.bytes;
    }
}

/// The start of each segment, and its sum. The first one starts before all paths.
#[derive(Clone, Debug)]
pub(super) struct Sums(OrdMap<Arc<str>, Sum>);

/// The partition depends on the tree's history, and carries no information of its own.
impl PartialEq for Sums {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Sums {}

impl Sums {
    pub(super) fn new() -> Self {
        Self(OrdMap::unit(Arc::from(""), Sum::default()))
    }

    /// The segment of a path.
    fn segment(&mut self, path: &str) -> (&Arc<str>, &mut Sum) {
        self.0.get_prev_mut(path).expect("the first segment begins before all paths")
    }

    #[cfg(test)]
    pub(super) fn segments(&self) -> impl Iterator<Item = (&Arc<str>, &Sum)> {
        self.0.iter()
    }
}

impl Tree {
    /// Adds a znode, which must be in the tree already.
    pub(super) fn add_to_sums(&mut self, path: &str, sum: Sum) {
        let (start, segment) = self.sums.segment(path);
        *segment += sum;
        if segment.znodes > MAX_SEGMENT {
            let start = Arc::clone(start);
            self.split(&start);
        }
    }

    /// Removes a znode.
    pub(super) fn remove_from_sums(&mut self, path: &str, sum: Sum) {
        let (start, segment) = self.sums.segment(path);
        *segment -= sum;
        if segment.znodes == 0 && !start.is_empty() {
            let start = Arc::clone(start);
            self.sums.0.remove(&start);
        }
    }

    /// Changes the number of bytes of a znode.
    pub(super) fn change_sums(&mut self, path: &str, before: usize, bytes: usize) {
        if before != bytes {
            let (_, segment) = self.sums.segment(path);
            segment.bytes = segment.bytes - before + bytes;
        }
    }

    /// Splits a segment in two.
    fn split(&mut self, start: &Arc<str>) {
        let (mut middle, mut rest) = (None, Sum::default());
        let segment = self.sums.0.get(start).expect("it exists").znodes;
        let range = (Bound::Included(&**start), Bound::Unbounded);
        for (path, node) in self.nodes.range::<_, str>(range).take(segment).skip(segment / 2) {
            middle.get_or_insert_with(|| Arc::clone(path));
            rest += Sum::of(node);
        }
        let middle = middle.expect("a long segment has two halves");
        *self.sums.0.get_mut(start).expect("it exists") -= rest;
        self.sums.0.insert(middle, rest);
    }

    /// The sum of everything below a path (other than the root), at any depth.
    pub(super) fn sum_below(&self, path: &str) -> Sum {
        // '0' is the character after '/'.
        let (from, to) = (format!("{path}/"), format!("{path}0"));
        let range = (Bound::Included(from.as_str()), Bound::Excluded(to.as_str()));
        let (mut sum, mut last) = (Sum::default(), None);
        for (start, segment) in self.sums.0.range::<_, str>(range) {
            // All segments but the last one end within the range.
            sum +=
                last.replace((start, *segment)).map_or_else(|| self.walk(&from, start), |(_, whole)| whole);
        }
        sum += self.walk(last.map_or(&from, |(start, _)| start), &to);
        sum
    }

    /// The sum of a part of a segment.
    fn walk(&self, from: &str, to: &str) -> Sum {
        let range = (Bound::Included(from), Bound::Excluded(to));
        let mut sum = Sum::default();
        self.nodes.range::<_, str>(range).for_each(|(_, node)| sum += Sum::of(node));
        sum
    }
}
