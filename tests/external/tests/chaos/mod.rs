//! The chaos test, and its disk, network and clocks.

mod clock;
mod disk;
mod ensemble;
mod identity;
mod network;
mod short;
