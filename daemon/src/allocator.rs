//! Tunes mimalloc, whose crate has no safe interface for that.

#![allow(unsafe_code, reason = "declares functions of mimalloc")]

use std::cell::Cell;
use std::ffi::{c_int, c_long, c_ulonglong, c_void};
use std::fs::File;
use std::io::Read;
use std::ptr;
use std::time::{Duration, Instant};

use mimalloc as _;

/// `mi_option_purge_delay`: how long free memory stays with the process.
const PURGE_DELAY: c_int = 15;

/// Each flush frees a write buffer, and the next one is filled at once. With the default of 10 ms, its pages return to
/// the kernel in between, and faulting them in again takes a fifth of the time of a large put.
const PURGE_DELAY_MS: c_long = 250;

/// The interval between the collections of a thread.
const INTERVAL: Duration = Duration::from_secs(5);

/// A larger process does not collect: that would pause a thread for 20 ms per GiB of small objects, for little gain.
const MAX_RESIDENT_KIB: u64 = 512 << 10;

thread_local! {
    // Constant and without a destructor, so an access does not allocate, and works while the thread exits.
    static NEXT_COLLECTION: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// mimalloc calls this in every hundredth allocation on its slow path, where it also runs its own collections.
type Hook = extern "C" fn(force: bool, heartbeat: c_ulonglong, argument: *mut c_void);

// SAFETY: the signatures are those of `mimalloc.h`. mimalloc checks an option's range, only passes the argument on to
// the hook, and does not call the hook recursively.
unsafe extern "C" {
    safe fn mi_register_deferred_free(hook: Hook, argument: *mut c_void);
    safe fn mi_collect(force: bool);
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Call this before any thread is started. `MIMALLOC_PURGE_DELAY` overrides the delay, but not the collections.
pub fn tune() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
    mi_register_deferred_free(collect_if_due, ptr::null_mut());
}

/// Returns the free memory of this thread and of the shared arenas. The purge delay restarts for a whole segment of
/// 32 MiB whenever a part of that is reused, so it never ends under a steady load.
extern "C" fn collect_if_due(force: bool, _: c_ulonglong, _: *mut c_void) {
    let (now, due) = (Instant::now(), NEXT_COLLECTION.get());
    // With `force`, mimalloc is about to collect by itself, as when the thread exits.
    if force || due.is_some_and(|due| now < due) {
        return;
    }
    NEXT_COLLECTION.set(Some(now + INTERVAL));
    if due.is_some() && resident_kib().is_some_and(|kib| kib <= MAX_RESIDENT_KIB) {
        mi_collect(true);
    }
}

/// Does not allocate, because it runs inside the allocator.
fn resident_kib() -> Option<u64> {
    let mut status = [0; 4096];
    let length = File::open("/proc/self/status").ok()?.read(&mut status).ok()?;
    let (_, rest) = str::from_utf8(&status[..length]).ok()?.split_once("VmRSS:")?;
    rest.split_whitespace().next()?.parse().ok()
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
