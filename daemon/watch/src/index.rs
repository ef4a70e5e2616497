//! An index from keys to the spans that contain them: an AVL tree of intervals, in which each node knows the
//! furthest end in its subtree. It is balanced whatever spans the clients choose.

use std::cmp::Ordering;
use std::sync::Arc;

use quorumkv_protocol::range::Span;

use crate::slab::{Slab, Slot, Slots};

/// No node.
const NIL: Slot = Slot::MAX;

/// The sides of a node.
const LEFT: usize = 0;
const RIGHT: usize = 1;

/// A span that is not empty, as a half-open interval in one allocation. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Interval {
    /// The start, and then the end. A single key is stored once: its end is the key followed by a zero byte.
    bytes: Arc<[u8]>,
    start_length: u32,
    end_offset: u32,
}

/// The exclusive end of an interval.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End<'a> {
    Before(&'a [u8]),
    Unbounded,
}

impl Interval {
    /// `None` if the span is empty. Its keys must have been validated.
    pub(crate) fn of(span: &Span) -> Option<Self> {
        let start_length = u32::try_from(span.start().len()).expect("a key is short");
        let (end, end_offset) = match span {
            _ if span.is_empty() => return None,
            Span::Key(_) => (&[0][..], 0),
            Span::Range { to, .. } => (to.as_deref().unwrap_or_default(), start_length),
        };
        Some(Self { bytes: [span.start(), end].concat().into(), start_length, end_offset })
    }

    fn start(&self) -> &[u8] {
        &self.bytes[..self.start_length as usize]
    }

    fn end(&self) -> End<'_> {
        match &self.bytes[self.end_offset as usize..] {
            [] => End::Unbounded,
            end => End::Before(end),
        }
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        End::Before(key) < self.end()
    }

    fn compare(&self, other: &Self) -> Ordering {
        (self.start(), self.end()).cmp(&(other.start(), other.end()))
    }
}

/// Distinct intervals, each with its members. An interval keeps its slot until its last member leaves.
#[derive(Debug)]
pub(crate) struct SpanIndex {
    nodes: Slab<Node>,
    root: Slot,
}

#[derive(Debug)]
struct Node {
    interval: Interval,
    members: Slots,
    children: [Slot; 2],
    /// The node of this subtree whose interval ends last.
    furthest: Slot,
    height: u8,
}

impl Default for SpanIndex {
    fn default() -> Self {
        Self { nodes: Slab::default(), root: NIL }
    }
}

impl SpanIndex {
    pub(crate) const fn is_empty(&self) -> bool {
        self.root == NIL
    }

    /// Adds a member to an interval, and returns the interval's slot.
    pub(crate) fn join(&mut self, interval: &Interval, member: Slot) -> Slot {
        let slot = self.find(interval).unwrap_or_else(|| {
            let (interval, members) = (interval.clone(), Slots::Empty);
            let slot =
                self.nodes.insert(Node { interval, members, children: [NIL; 2], furthest: NIL, height: 0 });
            self.root = self.link(self.root, slot);
            slot
        });
        self.nodes[slot].members.insert(member);
        slot
    }

    /// Removes a member from an interval. Returns the interval if that was its last member.
    pub(crate) fn leave(&mut self, slot: Slot, member: Slot) -> Option<Interval> {
        self.nodes[slot].members.remove(member);
        (self.nodes[slot].members.len() == 0).then(|| {
            self.root = self.unlink(self.root, slot);
            self.nodes.remove(slot).interval
        })
    }

    pub(crate) fn find(&self, interval: &Interval) -> Option<Slot> {
        let mut slot = self.root;
        while slot != NIL {
            let node = &self.nodes[slot];
            slot = match interval.compare(&node.interval) {
                Ordering::Less => node.children[LEFT],
                Ordering::Equal => return Some(slot),
                Ordering::Greater => node.children[RIGHT],
            };
        }
        None
    }

    pub(crate) fn members(&self, slot: Slot) -> &Slots {
        &self.nodes[slot].members
    }

    /// Visits the slot of each interval that contains the key.
    pub(crate) fn containing(&self, key: &[u8], visit: &mut impl FnMut(Slot)) {
        self.search(self.root, key, visit);
    }

    fn search(&self, mut slot: Slot, key: &[u8], visit: &mut impl FnMut(Slot)) {
        while slot != NIL {
            let node = &self.nodes[slot];
            if key < node.interval.start() {
                slot = node.children[LEFT];
            } else if self.nodes[node.furthest].interval.ends_after(key) {
                self.search(node.children[LEFT], key, visit);
                if node.furthest == slot || node.interval.ends_after(key) {
                    visit(slot);
                }
                slot = node.children[RIGHT];
            } else {
                return;
            }
        }
    }

    /// Adds a node to a subtree. This and the following functions return the subtree's new root.
    fn link(&mut self, root: Slot, new: Slot) -> Slot {
        if root == NIL {
            return self.update(new);
        }
        let side = self.side_of(new, root);
        self.nodes[root].children[side] = self.link(self.nodes[root].children[side], new);
        self.balance(root)
    }

    fn unlink(&mut self, root: Slot, old: Slot) -> Slot {
        if root != old {
            let side = self.side_of(old, root);
            self.nodes[root].children[side] = self.unlink(self.nodes[root].children[side], old);
            return self.balance(root);
        }
        let [left, right] = self.nodes[old].children;
        if right == NIL {
            return left;
        }
        let mut successor = right;
        while self.nodes[successor].children[LEFT] != NIL {
            successor = self.nodes[successor].children[LEFT];
        }
        self.nodes[successor].children = [left, self.unlink(right, successor)];
        self.balance(successor)
    }

    fn balance(&mut self, root: Slot) -> Slot {
        let [left, right] = self.heights(root);
        if left.abs_diff(right) < 2 {
            return self.update(root);
        }
        let (heavy, light) = if left > right { (LEFT, RIGHT) } else { (RIGHT, LEFT) };
        let child = self.nodes[root].children[heavy];
        let below = self.heights(child);
        if below[light] > below[heavy] {
            self.nodes[root].children[heavy] = self.rotate(child, light);
        }
        self.rotate(root, heavy)
    }

    /// Lifts the child on one side above its parent.
    fn rotate(&mut self, root: Slot, side: usize) -> Slot {
        let child = self.nodes[root].children[side];
        self.nodes[root].children[side] = self.nodes[child].children[1 - side];
        self.nodes[child].children[1 - side] = self.update(root);
        self.update(child)
    }

    /// Derives a node's height and furthest end from its children.
    fn update(&mut self, root: Slot) -> Slot {
        let [left, right] = self.heights(root);
        let children = self.nodes[root].children.into_iter().filter(|&child| child != NIL);
        let candidates = children.map(|child| self.nodes[child].furthest);
        let furthest = candidates.chain([root]).max_by_key(|&slot| self.nodes[slot].interval.end());
        let node = &mut self.nodes[root];
        (node.height, node.furthest) = (1 + left.max(right), furthest.unwrap_or(root));
        root
    }

    fn heights(&self, root: Slot) -> [u8; 2] {
        self.nodes[root].children.map(|child| if child == NIL { 0 } else { self.nodes[child].height })
    }

    fn side_of(&self, slot: Slot, root: Slot) -> usize {
        if self.nodes[slot].interval.compare(&self.nodes[root].interval).is_lt() { LEFT } else { RIGHT }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::node::{random_key, random_span};

    #[test]
    fn a_search_finds_exactly_the_spans_that_contain_the_key() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut index, mut spans) = (SpanIndex::default(), Vec::new());
        for member in 0..3000 {
            if random.bool() && !spans.is_empty() {
                let (_, slot, member) = spans.swap_remove(random.usize(..spans.len()));
                index.leave(slot, member);
            }
            let span = random_span(&mut random);
            spans.extend(Interval::of(&span).map(|interval| (span, index.join(&interval, member), member)));
            let (key, mut found) = (random_key(&mut random), Vec::new());
            index.containing(&key, &mut |slot| found.extend(index.members(slot).iter()));
            let mut expected: Vec<_> =
                spans.iter().filter(|(span, ..)| span.contains(&key)).map(|(.., member)| *member).collect();
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "{key:?}");
        }
        for (_, slot, member) in spans {
            index.leave(slot, member);
        }
        assert!(index.is_empty());
    }

    #[test]
    fn sorted_keys_leave_the_tree_balanced() {
        let mut index = SpanIndex::default();
        let key = |number: u32| Interval::of(&Span::key(number.to_be_bytes().to_vec())).expect("a key");
        let slots: Vec<_> = (0..4095).map(|number| index.join(&key(number), 0)).collect();
        assert_eq!(index.nodes[index.root].height, 12);
        for &slot in &slots[..4095 - 15] {
            index.leave(slot, 0);
        }
        assert!(index.nodes[index.root].height <= 5);
    }
}
