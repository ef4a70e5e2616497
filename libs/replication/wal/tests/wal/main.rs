//! The log through its public interface: writes, recovery, and faults of the disk.

mod common;
mod faults;
mod log;
mod model;
mod recovery;
mod seals;
mod verify;
