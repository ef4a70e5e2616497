//! Values with small, stable indices.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

/// The index of a value in a [`Slab`]. It is used again after the value is removed.
pub(crate) type Slot = u32;

#[derive(Debug)]
pub(crate) struct Slab<T> {
    values: Vec<Option<T>>,
    free: Vec<Slot>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { values: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slab<T> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.values.len() == self.free.len()
    }

    pub(crate) fn insert(&mut self, value: T) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.values.push(None);
            Slot::try_from(self.values.len() - 1).expect("the limits on watches are far lower")
        });
        self.values[slot as usize] = Some(value);
        slot
    }

    pub(crate) fn remove(&mut self, slot: Slot) -> T {
        let value = self.values[slot as usize].take().expect("the slot is in use");
        self.free.push(slot);
        if self.is_empty() {
            *self = Self::default();
        }
        value
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        (0..).zip(&self.values).filter_map(|(slot, value)| value.as_ref().map(|_| slot))
    }
}

impl<T> Index<Slot> for Slab<T> {
    type Output = T;

    fn index(&self, slot: Slot) -> &T {
        self.values[slot as usize].as_ref().expect("the slot is in use")
    }
}

impl<T> IndexMut<Slot> for Slab<T> {
    fn index_mut(&mut self, slot: Slot) -> &mut T {
        self.values[slot as usize].as_mut().expect("the slot is in use")
    }
}

/// A set of slots. Most have one element, which takes no allocation.
#[derive(Debug, Default)]
pub(crate) enum Slots {
    #[default]
    Empty,
    One(Slot),
    #[expect(clippy::box_collection, reason = "it halves the size of the common case")]
    Many(Box<BTreeSet<Slot>>),
}

impl Slots {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(_) => 1,
            Self::Many(slots) => slots.len(),
        }
    }

    pub(crate) fn insert(&mut self, slot: Slot) {
        match self {
            Self::Empty => *self = Self::One(slot),
            Self::One(only) if *only == slot => {}
            Self::One(only) => *self = Self::Many(Box::new([*only, slot].into())),
            Self::Many(slots) => _ = slots.insert(slot),
        }
    }

    pub(crate) fn remove(&mut self, slot: Slot) {
        match self {
            Self::One(only) if *only == slot => *self = Self::Empty,
            Self::Many(slots) => _ = slots.remove(&slot),
            Self::Empty | Self::One(_) => {}
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Slot> {
        let (one, many) = match self {
            Self::Empty => (None, None),
            Self::One(only) => (Some(*only), None),
            Self::Many(slots) => (None, Some(slots.iter().copied())),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }
}
