//! Bounds on what decoding may allocate.
//!
//! postcard trusts its input: a frame of tiny elements can become a structure many times its size. Each
//! sequence on the wire therefore has a bound on its length, and all the sequences of one frame share a
//! budget of bytes for their elements (docs/kvd/protocol.md#limits).

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::{Deserializer, Error, SeqAccess, Visitor};
use smallvec::{Array, SmallVec};

/// The bound on sequences while they are decoded. It is well above each [`Limit`](crate::Limit) on their length,
/// so that a request beyond a limit gets a rejection that names it.
pub const MAX_DECODED_ELEMENTS: usize = 1 << 16;

/// The bytes that the elements of a frame's sequences may take beyond a multiple of the frame's size.
const BASE: usize = 8 << 20;

/// The multiple of the frame's size that the elements of its sequences may take.
const FACTOR: usize = 4;

/// The maximum number of elements to preallocate, whatever length the sequence claims.
const RESERVE: usize = 64;

/// The most effects in one large entry of kvd, and in all those of a frame. A delete takes many times its encoding
/// in memory, so they are counted instead of being charged to the budget.
pub(crate) const MAX_FRAME_EFFECTS: usize = 1 << 20;

thread_local! {
    /// The budget that is left for the frame that this thread is decoding. serde offers no way to pass a
    /// context to `deserialize_with`; decoding is synchronous, so a thread holds at most one frame's budget.
    static LEFT: Cell<usize> = const { Cell::new(0) };
    /// The number of effects that the frame's large entries may still have.
    static EFFECTS_LEFT: Cell<usize> = const { Cell::new(0) };
}

/// Sets the budget for the frame that is about to be decoded on this thread.
pub(crate) fn grant(frame_length: usize) {
    LEFT.set(BASE + FACTOR * frame_length);
    EFFECTS_LEFT.set(MAX_FRAME_EFFECTS);
}

/// A collection into which a sequence is decoded.
pub(crate) trait Sequence {
    type Element;

    /// An empty collection with this capacity.
    fn with_capacity_for(elements: usize) -> Self;
    fn add(&mut self, element: Self::Element);
    fn count(&self) -> usize;
}

impl<E> Sequence for Vec<E> {
    type Element = E;

    fn with_capacity_for(elements: usize) -> Self {
        Self::with_capacity(elements)
    }

    fn add(&mut self, element: E) {
        self.push(element);
    }

    fn count(&self) -> usize {
        self.len()
    }
}

impl<A: Array> Sequence for SmallVec<A> {
    type Element = A::Item;

    fn with_capacity_for(elements: usize) -> Self {
        Self::with_capacity(elements)
    }

    fn add(&mut self, element: A::Item) {
        self.push(element);
    }

    fn count(&self) -> usize {
        self.len()
    }
}

/// Decodes a sequence of at most `MAX` elements, charging their memory to the frame's budget before it is
/// allocated.
pub(crate) fn bounded<'de, D, S, const MAX: usize>(deserializer: D) -> Result<S, D::Error>
where
    D: Deserializer<'de>,
    S: Sequence<Element: Deserialize<'de>>,
{
    // A file in JSON is no frame, and must not depend on what the thread's last frame has left.
    let cost = if deserializer.is_human_readable() { 0 } else { size_of::<S::Element>() };
    deserializer.deserialize_seq(Bounded::<S::Element, S, MAX> { cost, usual: MAX, sequence: PhantomData })
}

/// As [`bounded`], for elements that are shared: each costs its pointer, two counters and itself.
pub(crate) fn bounded_shared<'de, D, T, const MAX: usize>(deserializer: D) -> Result<Vec<Arc<T>>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let cost = size_of::<Arc<T>>() + 2 * size_of::<usize>() + size_of::<T>();
    deserializer.deserialize_seq(Bounded::<T, Vec<Arc<T>>, MAX> { cost, usual: MAX, sequence: PhantomData })
}

/// As [`bounded`], for the effects of an entry, which is large if it has more than `USUAL`.
pub(crate) fn bounded_effects<'de, D, S, const USUAL: usize>(deserializer: D) -> Result<S, D::Error>
where
    D: Deserializer<'de>,
    S: Sequence<Element: Deserialize<'de>>,
{
    deserializer.deserialize_seq(Bounded::<S::Element, S, MAX_FRAME_EFFECTS> {
        cost: size_of::<S::Element>(),
        usual: USUAL,
        sequence: PhantomData,
    })
}

/// Decodes each element as a `T` and keeps it as an element of `S`, which takes `cost` bytes.
struct Bounded<T, S, const MAX: usize> {
    cost: usize,
    /// A longer sequence counts against [`MAX_FRAME_EFFECTS`] instead of the budget.
    usual: usize,
    sequence: PhantomData<(T, S)>,
}

impl<'de, T, S, const MAX: usize> Visitor<'de> for Bounded<T, S, MAX>
where
    T: Deserialize<'de>,
    S: Sequence<Element: From<T>>,
{
    type Value = S;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<S, A::Error> {
        const { assert!(size_of::<T>() > 0, "a sequence of zero-sized elements has no bound in bytes") };
        let claimed = seq.size_hint().unwrap_or(0);
        if claimed > MAX {
            return Err(A::Error::invalid_length(claimed, &self));
        }
        let (pool, cost) = if claimed > self.usual { (&EFFECTS_LEFT, 1) } else { (&LEFT, self.cost) };
        let mut elements = S::with_capacity_for(claimed.min(RESERVE));
        while let Some(element) = seq.next_element::<T>()? {
            let left = pool.get().checked_sub(cost).ok_or_else(|| A::Error::custom("over budget"))?;
            pool.set(left);
            if elements.count() == MAX {
                return Err(A::Error::invalid_length(MAX + 1, &self));
            }
            elements.add(S::Element::from(element));
        }
        Ok(elements)
    }
}
