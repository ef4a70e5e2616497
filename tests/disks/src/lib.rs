//! File systems for tests, which lose power, stall and run out of space. Mounting one needs root.

pub mod faulty;
pub mod volume;
