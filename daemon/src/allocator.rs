//! Tunes mimalloc, whose crate has no safe interface for that.

#![allow(unsafe_code, reason = "declares functions of mimalloc")]

use std::ffi::{c_int, c_long};

use mimalloc as _;

/// `mi_option_purge_delay`: how long free memory stays with the process.
const PURGE_DELAY: c_int = 15;

/// Each flush frees a write buffer, and the next one is filled at once. With the default of 10 ms, its pages return to
/// the kernel in between, and faulting them in again takes a fifth of the time of a large put.
const PURGE_DELAY_MS: c_long = 250;

// SAFETY: the signatures are those of `mimalloc.h`. Both functions take numbers, and check the option's range.
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Call this before any thread is started. `MIMALLOC_PURGE_DELAY` takes precedence.
pub fn tune() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_has_the_default_of_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY), 10, "mimalloc may have renumbered its options");
        tune();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
