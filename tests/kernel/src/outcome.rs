//! The outcome of a system call, and what its thread may wait for.

use std::time::Duration;

use nix::errno::Errno;

use crate::handles::ObjectId;

/// What ends the wait of a thread, besides its timeout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    Time,
    /// The address of a futex, and the value that it had.
    Futex(u64, u32),
    Events(ObjectId),
    /// A change of the faults of its disk.
    Disk,
}

/// Why a call is being handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attempt {
    First,
    Woken,
    TimedOut,
}

/// What becomes of a call.
pub(crate) enum Outcome {
    /// It is not made, and has this result.
    Return(i64),
    /// Linux has made it, or makes it when the thread continues.
    Continue,
    /// It is handled again after the wait, or at the latest after that time.
    Wait(Wait, Option<Duration>),
    ThreadExit,
    ProcessExit(i32),
}

pub(crate) const DONE: Outcome = Outcome::Return(0);

pub(crate) const fn fail(error: Errno) -> Outcome {
    Outcome::Return(-(error as i64))
}

pub(crate) fn count(number: usize) -> Outcome {
    Outcome::Return(number.try_into().expect("it fits in memory"))
}
